"""Reports a repository's new location to a client that uses its former name.

The notice reveals the current name, which may be private, so callers send it only after they have
authorized the request. An HTTP redirect is not used: git drops a URL's credentials when it follows
a redirect, and some clients do not follow redirects.
"""

from api.git.pkt import BadPktLine, packet_size, pkt
from node.protocol.model.names import RepositoryName
from node.records.catalog.repositories import Resolved

LINE_BYTES_MAX = 900
"""The original side-band (without 64k) limits a packet to 1,000 bytes."""

_PACK_BEGINS = (b"\x01PACK", b"\x02")


def notice(name: RepositoryName, base_url: str) -> str:
    """Returns the lines for the user, or an empty string if the client used the current name."""
    if not isinstance(name, Resolved) or name.asked.key == str(name).lower():
        return ""
    return (
        f"gitquorum: {name.asked} has moved to {name}. Update your remote:\n"
        f"  git remote set-url origin {base_url}/{name}.git"
    )


class NoticeInserter:
    """Inserts a notice into the response to a fetch, just before the side-band packets that carry
    the pack.

    The earlier rounds of a negotiation have no pack, so the user sees the notice once.
    """

    def __init__(self, text: str) -> None:
        self._packets = b"".join(
            pkt(b"\x02" + line.encode()[:LINE_BYTES_MAX] + b"\n") for line in text.splitlines()
        )
        self.held = b""
        """The start of an incomplete packet.
        If the response ends early, the caller must send these bytes."""

    @property
    def pending(self) -> bool:
        return bool(self._packets)

    def feed(self, piece: bytes) -> bytes:
        """Returns the output to send for this piece of the answer."""
        data = self.held + piece
        at = 0
        while len(data) >= at + 4:
            try:
                end = at + max(packet_size(data[at : at + 4]), 4)
            except BadPktLine:  # the client asked for a pack without side-bands
                self._packets = self.held = b""
                return data
            if data.startswith(_PACK_BEGINS, at + 4, end):
                packets = self._packets
                self._packets = b""
                self.held = b""
                return data[:at] + packets + data[at:]
            if end > len(data):
                break
            at = end
        self.held = data[at:]
        return data[:at]
