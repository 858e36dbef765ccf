"""Reads a node's answer to a push: report-status lines inside side-band packets
(gitprotocol-pack(5)).

The format has a sentence for each refused ref, and no code. The patterns here cover the sentences
of every release. They are anchored, so that a user's text that a sentence quotes cannot match.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from io import BytesIO

from api.git.pkt import BadPktLine, packet_size
from node.cli.client.errors import CommandError, Exit
from node.protocol.model.reasons import Reason, received

REMARKS = 2
"""The side band for progress messages."""
FATAL = 3
"""The side band for the error that ends an answer."""

_UNKNOWN = re.compile(
    r"outcome unknown(: |, transaction \S+ .*?see \S*?(?P<path>/transactions/\S+)|, )"
)
_TXN = re.compile(r"\b(?:tx|transaction) ([0-9A-Za-z][0-9A-Za-z._-]*)")
_LACKS_OBJECTS = re.compile(
    r"(^|; )(missing necessary objects|did not receive expected object)| \(.*has now caught up"
)


class PushFailed(CommandError):
    """A ref was refused, or its outcome is unknown. ``unpack`` is the status of the pack."""

    def __init__(self, ref: str, reason: str, unpack: str = "ok") -> None:
        if unknown := _UNKNOWN.match(reason):
            super().__init__(reason, Exit.UNKNOWN)
        elif received(None, reason) in (Reason.NO_QUORUM, Reason.WAITED_TOO_LONG):
            super().__init__(reason, Exit.UNAVAILABLE)
        else:
            super().__init__(f"{ref}: {reason}" if unpack == "ok" else unpack)
        self.reason = reason
        self.transaction_path = unknown and unknown["path"]
        """Where an unknown outcome can be looked up, if the node has named a transaction."""
        self.lacks_objects = bool(_LACKS_OBJECTS.search(reason if unpack == "ok" else unpack))


def read_report(read: Callable[[int], bytes], hear: Callable[[int, bytes], object]) -> bool:
    """Returns whether the refs were written, or false if the report was cut short. Passes the other
    bands' packets to ``hear``.

    Raises:
        PushFailed: for the first ref that has a reason of its own.
    """
    report = b""
    for packet in _packets(read):
        if packet[0] == 1:
            report += packet[1:]
        else:
            hear(packet[0], packet[1:])
    lines = [
        packet.decode("utf-8", "replace").rstrip() for packet in _packets(BytesIO(report).read)
    ]
    refused = [line.removeprefix("ng ").partition(" ") for line in lines if line.startswith("ng ")]
    for ref, _, reason in refused:
        if reason != "atomic push failure":
            raise PushFailed(ref, reason or "no reason given", lines[0].removeprefix("unpack "))
    return not refused and any(line.startswith("ok ") for line in lines)


def transaction_in(said: str) -> str:
    """Returns the ID of the transaction that a remark or a reason names, or an empty string."""
    found = _TXN.search(said)
    return found[1] if found else ""


def _packets(read: Callable[[int], bytes]) -> Iterator[bytes]:
    """Yields the payloads of pkt-lines, up to a flush packet or the first incomplete line."""
    with suppress(BadPktLine):
        while (length := packet_size(read(4)) - 4) > 0:
            payload = read(length)
            if len(payload) == length:
                yield payload
