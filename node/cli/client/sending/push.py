"""Sends one atomic push that writes many refs.

``git push`` would first compare the tags with each other, which takes minutes for 25,000 tags. This
module only lists the refs, and sends a prebuilt pack.
Reference: gitprotocol-pack(5).
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.repeats import Repeats
from node.cli.client.rest import (
    GATEWAY_ERRORS,
    Connection,
    NodeSilent,
    Response,
    authorization,
    has_quorum,
)
from node.cli.client.sending.push_report import read_report
from node.protocol.model.metadata_refs import RESTORE_OPTION, is_metadata
from node.protocol.model.names import IMPORTED_REFS_OPTION, RESTORE_HEADER, RESTORED_REFS_OPTION
from node.protocol.model.object_format import ObjectFormat, is_zero

CAPABILITIES = "report-status side-band-64k atomic agent=gitquorum-import"
SILENCE_S = 60.0
"""A node that is processing a push sends a keepalive every five seconds."""
PIECE_BYTES = 256 * 1024
MEGABYTE = 1024**2
PROGRESS_BYTES = 64 * MEGABYTE


@dataclass(frozen=True, slots=True)
class PushOptions:
    old: Mapping[str, str]
    """The current values of the existing refs."""
    missing_files: bool = False
    """Acts like ``git push -o missing-files``."""
    restores: bool = False
    """Tells the node that the refs are not new, so that neither webhooks nor the policy for pushes
    apply. Otherwise the node is told that others have written them on another server."""


def push(
    url: str,
    name: str,
    refs: Mapping[str, str],
    pack: Path | None,
    reporter: Reporter,
    *,
    options: PushOptions,
) -> None:
    """Pushes the refs, and returns once a quorum has stored the push. ``pack`` is ``None`` if no
    new objects are needed. An all-zero new value deletes a ref.

    Raises:
        CommandError: code UNKNOWN if the refs may still be written. Any other code means that they
            will never be written.
    """
    connection = Connection(url, SILENCE_S)
    object_format = ObjectFormat.of(next(iter(refs.values())))
    head = _commands(refs, object_format, options)
    head += b"" if pack or all(map(is_zero, refs.values())) else object_format.empty_pack
    size = len(head) + (pack.stat().st_size if pack else 0)
    headers = {
        "Content-Type": "application/x-git-receive-pack-request",
        "Accept": "application/x-git-receive-pack-result",
        "Content-Length": str(size),
        **authorization(url),
    }
    if options.restores:
        headers[RESTORE_HEADER] = "1"
    repeats = Repeats(lambda: has_quorum(url))
    try:
        while True:
            body = _Body(head, pack, reporter)
            with connection.request(
                "POST", f"/{name}.git/git-receive-pack", headers, body
            ) as answer:
                is_foreign = answer.status == 503 and answer.retry_after_s is None
                if answer.status in GATEWAY_ERRORS or is_foreign:
                    raise NodeSilent(f"a proxy returned HTTP {answer.status}", sent=True)
                if answer.status == 200:
                    return _finish(answer, reporter)
                said = (
                    answer.read(1000).decode("utf-8", "replace").strip()
                    or f"the node returned HTTP {answer.status}"
                )
            if (
                answer.status not in (429, 503)
                or answer.retry_after_s is None
                or not repeats.again(said, answer.retry_after_s)
            ):
                raise CommandError(said)
    except NodeSilent as error:
        reason = str(error)
        if body.sent < size:
            raise CommandError(
                f"the node received {body.sent} of {size} bytes: {reason}", Exit.UNAVAILABLE
            ) from error
        raise CommandError(
            f"outcome unknown: {reason}; check with: gitquorum repo show {name}", Exit.UNKNOWN
        ) from error
    finally:
        connection.close()


class _Body:
    """Yields the request body in chunks, and counts the bytes sent."""

    def __init__(self, head: bytes, pack: Path | None, reporter: Reporter) -> None:
        self.sent = 0
        self._head = head
        self._pack = pack
        self._reporter = reporter

    def __iter__(self) -> Iterator[bytes]:
        yield self._head
        self.sent = len(self._head)
        if self._pack is None:
            return
        total = self._pack.stat().st_size
        with self._pack.open("rb") as file:
            while piece := file.read(PIECE_BYTES):
                yield piece
                before = self.sent
                self.sent = self.sent + len(piece)
                if self.sent // PROGRESS_BYTES > before // PROGRESS_BYTES:
                    self._reporter.progress(
                        f"sent {self.sent // MEGABYTE} of {total // MEGABYTE} MB"
                    )


def _commands(refs: Mapping[str, str], object_format: ObjectFormat, options: PushOptions) -> bytes:
    zero = object_format.zero
    lines = [f"{options.old.get(ref, zero)} {oid} {ref}".encode() for ref, oid in refs.items()]
    lines[0] += f"\0{CAPABILITIES} object-format={object_format.value} push-options".encode()
    words = [b"missing-files"] if options.missing_files else []
    words.append(RESTORED_REFS_OPTION if options.restores else IMPORTED_REFS_OPTION)
    if all(map(is_metadata, refs)):
        words.append(RESTORE_OPTION)
    return b"".join((*map(pkt, lines), FLUSH_PKT, *map(pkt, words), FLUSH_PKT))


def _finish(answer: Response, reporter: Reporter) -> None:
    """Reads the node's report to its end, and shows its progress messages.
    Raises ``CommandError`` if the push was refused."""

    def show(_: int, said: bytes) -> None:
        for line in said.decode("utf-8", "replace").splitlines():
            reporter.progress(f"  remote: {line.strip()}")

    if not read_report(answer.read, show):
        raise CommandError("outcome unknown: the node's report was cut short", Exit.UNKNOWN)
