"""Parses the part of a push before its pack: shallow lines, ref commands with the client's
capabilities, and push options.

It is sans-IO, like ``pkt.py``: feed bytes until it returns a ``CommandList``; ``rest()`` is then
the start of the pack. Only the syntax is validated here; ``node/service/write/push.py`` decides
which refs may be written. Reference: gitprotocol-pack(5), "Reference Update Request".
"""

import re
from dataclasses import dataclass

from api.git.pkt import BadPktLine, PktParser, Special
from node.protocol.model.ids import Oid
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat, from_spelling
from node.service.write.command import Command

PUSH_OPTIONS_MAX = 256
PUSH_OPTION_BYTES_MAX = 4096
SHALLOW_LINES_MAX = 20_000
"""Far more than any real shallow clone sends.
Each line names a commit at which the client's history is cut off."""

_COMMAND = re.compile(
    rf"({OID_PATTERN}) ({OID_PATTERN}) ([^\x00\n]+)(?:\x00(.*))?".encode(), re.DOTALL
)
_SHALLOW = re.compile(f"shallow ({OID_PATTERN})".encode())
_GIT_AGENT = re.compile(rb"agent=git/(\d{1,4})\.(\d{1,4})\.")


class BadPushRequest(ValueError):
    """The push request is malformed; no git client would send it."""


@dataclass(frozen=True, slots=True)
class CommandList:
    """A push's ref updates and options, and the client's capabilities."""

    commands: tuple[Command, ...]
    capabilities: frozenset[bytes] = frozenset()
    shallow: tuple[Oid, ...] = ()
    options: tuple[bytes, ...] = ()
    refusal: str = ""
    """Describes the exceeded limit, if any.
    The text goes into the push report, because git hides the text of HTTP errors."""
    object_format: ObjectFormat = ObjectFormat.SHA1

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
    def shows_missing_status(self) -> bool:
        """Whether the client reports a ref without a status as a remote failure. git does so over
        HTTP from version 2.34. Some libraries take such a ref for written."""
        versions = filter(None, map(_GIT_AGENT.match, self.capabilities))
        return any((int(version[1]), int(version[2])) >= (2, 34) for version in versions)

    @property
    def sends_pack(self) -> bool:
        """Whether a pack follows. git sends one, possibly empty, unless it only deletes refs."""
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
        self._format: ObjectFormat | None = None

    def feed(self, data: bytes) -> CommandList | None:
        """Adds bytes. Returns the request once its last flush packet has arrived.

        Raises:
            BadPktLine: the input is not framed as pkt-lines, or is too long.
            BadPushRequest: the lines are not a valid push request.
        """
        self._packets.feed(data)
        while (packet := self._packets.next_packet()) is not None:
            if packet is Special.FLUSH:
                has_options = self._commands and b"push-options" in self._capabilities
                if self._in_options or not has_options:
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
            name = ref.decode("utf-8", "surrogateescape")
            self._commands.append(Command(name, self._oid(old), self._oid(new)))
            if capabilities is not None:
                self._on_capabilities(capabilities)
        elif match := _SHALLOW.fullmatch(line):
            if len(self._shallow) >= SHALLOW_LINES_MAX:
                self._refusal = (
                    f"at most {SHALLOW_LINES_MAX} shallow commits: run git fetch --unshallow"
                )
            else:
                self._shallow.append(self._oid(match[1]))
        elif line.startswith(b"push-cert"):
            raise BadPushRequest("signed pushes are not supported")
        else:
            raise BadPushRequest(f"protocol error: expected old/new/ref, got {line[:100]!r}")

    def _on_capabilities(self, text: bytes) -> None:
        if self._capabilities:
            raise BadPushRequest("capabilities must be sent only once, with the first command")
        self._capabilities = frozenset(text.split())
        for capability in self._capabilities:
            key, _, value = capability.partition(b"=")
            if key == b"object-format":
                try:
                    named = ObjectFormat.parse(value.decode(errors="replace"))
                except ValueError as error:
                    raise BadPushRequest(str(error)) from error
                self._require(named)

    def _oid(self, digits: bytes) -> Oid:
        text = digits.decode()
        self._require(ObjectFormat.of(text))
        return from_spelling(text)

    def _require(self, object_format: ObjectFormat) -> None:
        if self._format not in (None, object_format):
            raise BadPushRequest("a push must use only one object format")
        self._format = object_format

    def _on_option(self, option: bytes) -> None:
        if len(self._options) >= PUSH_OPTIONS_MAX or len(option) > PUSH_OPTION_BYTES_MAX:
            self._refusal = (
                f"at most {PUSH_OPTIONS_MAX} push options of {PUSH_OPTION_BYTES_MAX} bytes each"
            )
        else:
            self._options.append(option)

    def _request(self) -> CommandList:
        return CommandList(
            commands=tuple(self._commands),
            capabilities=self._capabilities,
            shallow=tuple(self._shallow),
            options=tuple(self._options),
            refusal=self._refusal,
            object_format=self._format or ObjectFormat.SHA1,
        )
