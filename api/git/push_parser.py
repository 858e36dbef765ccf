"""Parses the part of a push before its pack: shallow lines, ref commands with the client's capabilities, and push options.

It is sans-IO, like ``pkt.py``: feed bytes until it returns a ``PushRequest``; ``rest()`` is then the start of the pack. Only
the syntax is validated here; ``node/service/write/push.py`` decides which refs may be written.
Reference: gitprotocol-pack(5), "Reference Update Request".
"""

import re
from dataclasses import dataclass

from api.git.pkt import BadPktLine, PktParser, Special
from node.protocol.model.ids import Oid
from node.service.write.command import Command

PUSH_OPTIONS_MAX = 256
PUSH_OPTION_BYTES_MAX = 4096
SHALLOW_LINES_MAX = 20_000
"""Far more than any real shallow clone sends. Each line names a commit at which the client's history is cut off."""

_COMMAND = re.compile(rb"([0-9a-f]{40}) ([0-9a-f]{40}) ([^\x00\n]+)(?:\x00(.*))?", re.DOTALL)
_SHALLOW = re.compile(rb"shallow ([0-9a-f]{40})")


class BadPushRequest(ValueError):
    """The push request is malformed; no git client would send it."""


@dataclass(frozen=True, slots=True)
class PushRequest:
    """A push's ref updates and options, and the client's capabilities."""

    commands: tuple[Command, ...]
    capabilities: frozenset[bytes] = frozenset()
    shallow: tuple[Oid, ...] = ()
    options: tuple[bytes, ...] = ()
    refusal: str = ""
    """Describes the exceeded limit, if any. It is sent in the report, because git shows only the status of an HTTP error."""

    @property
    def atomic(self) -> bool:
        return b"atomic" in self.capabilities

    @property
    def quiet(self) -> bool:
        return b"quiet" in self.capabilities

    @property
    def side_band(self) -> bool:
        return b"side-band-64k" in self.capabilities

    @property
    def wants_report(self) -> bool:
        return b"report-status" in self.capabilities or b"report-status-v2" in self.capabilities

    @property
    def sends_pack(self) -> bool:
        """git sends a pack, perhaps an empty one, unless every command deletes a ref."""
        return not all(command.deletes for command in self.commands)


class PushRequestParser:
    """An incremental parser: call ``feed`` until it returns the request."""

    def __init__(self, bytes_max: int) -> None:
        self._packets = PktParser(bytes_max)
        self._commands: list[Command] = []
        self._capabilities: frozenset[bytes] = frozenset()
        self._shallow: list[Oid] = []
        self._options: list[bytes] = []
        self._in_options = False
        self._refusal = ""

    def feed(self, data: bytes) -> PushRequest | None:
        """Adds bytes. Returns the request once its last flush packet has arrived.

        Raises:
            BadPktLine: the input is not framed as pkt-lines, or is too long.
            BadPushRequest: the lines are not a valid push request.
        """
        self._packets.feed(data)
        while (packet := self._packets.next_packet()) is not None:
            if packet is Special.FLUSH:
                if self._in_options or not self._commands or b"push-options" not in self._capabilities:
                    return self._request()
                self._in_options = True
            elif isinstance(packet, Special):
                raise BadPktLine("a push must not contain delimiter packets")
            elif self._in_options:
                self._on_option(packet)
            else:
                self._on_line(packet)
        return None

    def rest(self) -> bytes:
        """Returns the bytes after the request, which are the start of the pack."""
        return self._packets.rest()

    def _on_line(self, line: bytes) -> None:
        if match := _COMMAND.fullmatch(line):
            old, new, ref, capabilities = match.groups()
            self._commands.append(Command(ref.decode("utf-8", "surrogateescape"), Oid(old.decode()), Oid(new.decode())))
            if capabilities is not None:
                self._on_capabilities(capabilities)
        elif match := _SHALLOW.fullmatch(line):
            if len(self._shallow) >= SHALLOW_LINES_MAX:
                self._refusal = f"at most {SHALLOW_LINES_MAX} shallow commits: run git fetch --unshallow"
            else:
                self._shallow.append(Oid(match[1].decode()))
        elif line.startswith(b"push-cert"):
            raise BadPushRequest("signed pushes are not supported")
        else:
            raise BadPushRequest(f"protocol error: expected old/new/ref, got {line[:100]!r}")

    def _on_capabilities(self, text: bytes) -> None:
        if self._capabilities:
            raise BadPushRequest("capabilities must be sent only once, with the first command")
        self._capabilities = frozenset(text.split())
        for capability in self._capabilities:
            if capability.startswith(b"object-format=") and capability != b"object-format=sha1":
                raise BadPushRequest("unsupported object format: this repository's object format is sha1")

    def _on_option(self, option: bytes) -> None:
        if len(self._options) >= PUSH_OPTIONS_MAX or len(option) > PUSH_OPTION_BYTES_MAX:
            self._refusal = f"at most {PUSH_OPTIONS_MAX} push options of {PUSH_OPTION_BYTES_MAX} bytes each"
        else:
            self._options.append(option)

    def _request(self) -> PushRequest:
        return PushRequest(tuple(self._commands), self._capabilities, tuple(self._shallow), tuple(self._options), self._refusal)
