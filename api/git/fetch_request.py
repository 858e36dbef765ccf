"""Validates a fetch's request body before any process is spawned: v0's want/have list, or one
protocol v2 command.

Only the syntax is validated, so that garbage is cheap to reject; ``git upload-pack`` checks whether
the wanted objects exist. ``ls-refs`` is parsed in full, because it is answered in process
(``advertise.py``). Reference: gitprotocol-v2(5), gitprotocol-http(5).
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING

from api.git.pkt import BadPktLine, Run, Special, framed, packets, pkt
from api.request_log import ReadKind
from node.protocol.model.ids import RefName
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.protocol.model.proposal_refs import PULL_REF_PREFIX

if TYPE_CHECKING:
    from hashlib import _Hash

REF_PREFIXES_MAX = 65_536
"""As in git, a request with this many prefixes or more matches all refs."""

_V0_WORDS = (
    b"want ",
    b"have ",
    b"shallow ",
    b"deepen ",
    b"deepen-since ",
    b"deepen-not ",
    b"deepen-relative",
    b"filter ",
)
_MALFORMED = re.compile(rf"shallow (?!{OID_PATTERN}\Z)|deepen(-since)? (?![0-9]+\Z)".encode())
"""Matches malformed lines. git would echo such a line in its error output, so a client could use it
to forge git errors."""
_WANTS = re.compile(rb"(?:0032want [0-9a-f]{40}\n|004awant [0-9a-f]{64}\n){2,1000}")
"""Matches consecutive wants. The checkout of a partial clone sends one for each file."""
_V2_CAPABILITIES = (b"agent", b"object-format", b"server-option")
_WHO_ASKS = re.compile(rb"(agent|session-id)=[!-~]*")
"""Matches the client's agent or session ID. It must be printable, because git stops parsing at a
NUL and splits at a tab."""
_PACK_AT_ONCE = {
    b"want",
    b"have",
    b"done",
    b"thin-pack",
    b"no-progress",
    b"include-tag",
    b"ofs-delta",
    b"filter",
}
"""If a v2 fetch has only these arguments, the pack is the only section of the response."""


class BadFetchRequest(ValueError):
    """The fetch request is malformed; no git client would send it."""


@dataclass(frozen=True, slots=True)
class Nothing:
    """A lone flush packet. Clients send it to test whether they may POST (git's ``probe_rpc``)."""


@dataclass(frozen=True, slots=True)
class BundleUri:
    """The v2 command that lists bundle URLs."""


@dataclass(frozen=True, slots=True)
class LsRefs:
    """The v2 command for a ref advertisement."""

    peel: bool = False
    symrefs: bool = False
    unborn: bool = False
    prefixes: tuple[str, ...] = ()
    """The ref prefixes to list; empty means all refs.
    Invariant: they are sorted, and no prefix starts with another prefix."""
    object_format: ObjectFormat = ObjectFormat.SHA1
    pull_prefixes: tuple[str, ...] = ()
    """The prefixes in ``refs/pull/``, including those that a shorter prefix covers."""

    def wanted(self, names: Sequence[RefName]) -> Sequence[RefName]:
        """Filters the sorted ``names`` by the requested prefixes.
        Uses binary search, because there may be 65,000 prefixes."""
        found: list[RefName] = []
        for prefix in self.prefixes:
            at = bisect_left(names, prefix)
            if at < len(names) and names[at].startswith(prefix):
                start_of_name = itemgetter(slice(len(prefix)))
                end = bisect_right(names, prefix, at, key=start_of_name)
                found += names[at:end]
        return found if self.prefixes else names


@dataclass(frozen=True, slots=True)
class Objects:
    """A well-formed request for ``git upload-pack``."""

    same: bytes
    """A digest of the request.
    It ignores the client's identity, so equal requests from different clients match."""
    opening: bytes | None
    """The exact bytes that must precede any progress message in git's response, or ``None`` if they
    are unknown."""
    quiet: bool
    """Whether the client has disabled progress messages."""
    kind: ReadKind
    limited: bool
    """Whether the client has set a depth or a filter."""
    object_format: ObjectFormat | None = None
    """The object format that the client expects, or ``None`` for a v0 request."""


FetchRequest = Nothing | BundleUri | LsRefs | Objects


def read_request(body: bytes, version: int) -> FetchRequest:
    """Parses the body of a fetch request.

    Raises:
        BadPktLine: it is not framed as pkt-lines.
        BadFetchRequest: the lines are not a valid fetch request.
    """
    lines = packets(body, _WANTS)
    first = next(lines, None)
    if first is None:
        raise BadFetchRequest("the request is empty")
    if first is Special.FLUSH:
        return Nothing()
    return _v2(first, lines) if version == 2 else _v0(first, lines)


def _v0(first: bytes | Special, lines: Iterator[bytes | Special]) -> Objects:
    """Parses a v0 request. After ``done`` without haves, git sends a NAK, then side-band packets if
    the client allows it."""
    if not (isinstance(first, bytes) and first.startswith(b"want ")):
        raise BadFetchRequest("a fetch must begin with a want line")
    want, oid, *capabilities = first.split(b" ")
    without_identity = [word for word in capabilities if not _WHO_ASKS.fullmatch(word)]
    asked = sha256()
    _add(asked, b" ".join((want, oid, *without_identity)))

    words = set[bytes]()
    last = b""
    for line in lines:
        if isinstance(line, bytes):
            is_known = line.startswith(_V0_WORDS) or line == b"done"
            if not is_known or _MALFORMED.match(line):
                raise BadFetchRequest(f"unexpected line: {line[:100]!r}")
            last = line
            words.add(line.partition(b" ")[0])
        elif line is not Special.FLUSH:
            raise BadPktLine("a v0 fetch must not contain delimiter packets")
        _add(asked, line)

    plain = (
        last == b"done"
        and words <= {b"want", b"done", b"filter"}
        and b"side-band-64k" in capabilities
    )
    return Objects(
        same=asked.digest(),
        opening=pkt(b"NAK\n") if plain else None,
        quiet=b"no-progress" in capabilities,
        kind=_kind(words, complete=b"done" in words),
        limited=_is_limited(words),
    )


def _v2(first: bytes | Special, lines: Iterator[bytes | Special]) -> BundleUri | LsRefs | Objects:
    command, object_format, end = _v2_head(chain((first,), lines))
    arguments: list[bytes] = []
    if end is Special.DELIM:
        end = None
        for line in lines:
            if not isinstance(line, bytes):
                end = line
                break
            arguments.append(line)
    if end is not Special.FLUSH or next(lines, None) is not None:
        raise BadFetchRequest("a command must end with exactly one flush packet")

    if command == b"bundle-uri":
        if arguments:
            raise BadFetchRequest(f"unexpected line: {arguments[0][:100]!r}")
        return BundleUri()
    request = _ls_refs(arguments) if command == b"ls-refs" else _fetch(arguments)
    return replace(request, object_format=object_format)


def _fetch(arguments: list[bytes]) -> Objects:
    """Parses a v2 fetch. With ``sideband-all``, progress may be sent at any time. Otherwise
    progress must follow the ``packfile`` line. That line opens the response if no other section is
    needed (gitprotocol-v2(5), "output = …")."""
    asked = sha256()
    words = set[bytes]()
    for line in arguments:
        if _MALFORMED.match(line):
            raise BadFetchRequest(f"unexpected line: {line[:100]!r}")
        _add(asked, line)
        words.add(line.partition(b" ")[0])
    return Objects(
        same=asked.digest(),
        opening=_v2_opening(words),
        quiet=b"no-progress" in words,
        kind=_kind(words, complete=True),
        limited=_is_limited(words),
    )


def _v2_opening(words: set[bytes]) -> bytes | None:
    if b"sideband-all" in words:
        return b""
    negotiates = b"have" in words and b"done" not in words
    if b"want" in words and words <= _PACK_AT_ONCE and not negotiates:
        return pkt(b"packfile\n")
    return None


def _kind(words: set[bytes], *, complete: bool) -> ReadKind:
    """Classifies a request by the first words of its lines.
    A shallow v0 clone begins with an incomplete request."""
    if b"have" in words:
        return "fetch"
    return "clone" if complete else "negotiation"


def _is_limited(words: set[bytes]) -> bool:
    return not words.isdisjoint((b"filter", b"deepen", b"deepen-since", b"deepen-not"))


def _add(asked: _Hash, line: bytes | Special) -> None:
    """Hashes the line with its framing, so that different lists of lines hash differently."""
    asked.update(b"run %d %b" % (len(line), line) if isinstance(line, Run) else framed(line))


def _v2_head(lines: Iterator[bytes | Special]) -> tuple[bytes, ObjectFormat, Special | None]:
    """Returns the command, the client's object format, and the packet that ends the capabilities.
    Like git's own server (``serve.c``), it accepts the lines in any order, because git 2.30 sends
    the object format before the command."""
    command = b""
    object_format = ObjectFormat.SHA1
    end: Special | None = None
    for line in lines:
        if isinstance(line, Special):
            end = line
            break
        key, _, value = line.partition(b"=")
        if key == b"command":
            if command or value not in (b"ls-refs", b"fetch", b"bundle-uri"):
                raise BadFetchRequest(f"invalid command {value[:100]!r}")
            command = value
        elif key not in _V2_CAPABILITIES:
            raise BadFetchRequest(f"unknown capability {line[:100]!r}")
        elif key == b"object-format":
            try:
                object_format = ObjectFormat.parse(value.decode(errors="replace"))
            except ValueError as error:
                raise BadFetchRequest(str(error)) from error
    if not command:
        raise BadFetchRequest("no command requested")
    return command, object_format, end


def _ls_refs(arguments: list[bytes]) -> LsRefs:
    prefixes: list[str] = []
    flags = set()
    for argument in arguments:
        if argument.startswith(b"ref-prefix "):
            prefix = argument.removeprefix(b"ref-prefix ")
            prefixes.append(prefix.decode("utf-8", "surrogateescape"))
        elif argument in (b"peel", b"symrefs", b"unborn"):
            flags.add(argument)
        else:
            raise BadFetchRequest(f"unexpected line: {argument[:100]!r}")
    wanted = _shortest(prefixes) if len(prefixes) < REF_PREFIXES_MAX else ()
    return LsRefs(
        peel=b"peel" in flags,
        symrefs=b"symrefs" in flags,
        unborn=b"unborn" in flags,
        prefixes=wanted,
        pull_prefixes=tuple(each for each in prefixes if each.startswith(PULL_REF_PREFIX)),
    )


def _shortest(prefixes: list[str]) -> tuple[str, ...]:
    """Sorts the prefixes, and drops each one that starts with a shorter prefix in the list."""
    kept: list[str] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return tuple(kept)
