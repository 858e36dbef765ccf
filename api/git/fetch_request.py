"""A fetch's request body, looked at before anything is spawned: v0's want/have list, or one protocol v2 command.

Only the shape is validated, so that garbage costs nothing: what is wanted and whether it is there is git's own business, in
``git upload-pack``. ``ls-refs`` is read in full, since it is answered in process (``advertise.py``).
Reference: gitprotocol-v2(5), gitprotocol-http(5).
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from itertools import chain
from operator import itemgetter
from typing import TYPE_CHECKING

from api.git.pkt import BadPktLine, Special, framed, packets, pkt
from node.protocol.ids import RefName

if TYPE_CHECKING:
    from hashlib import _Hash

REF_PREFIXES_MAX = 65_536
"""As git: with more of them a client means "all"."""

_V0_WORDS = (b"want ", b"have ", b"shallow ", b"deepen ", b"deepen-since ", b"deepen-not ", b"deepen-relative", b"filter ")
_MALFORMED = re.compile(rb"shallow (?![0-9a-f]{40}\Z)|deepen(-since)? (?![0-9]+\Z)")
"""git repeats such a line in its error, where a client's words would look like git's own."""
_V2_CAPABILITIES = (b"agent", b"object-format", b"server-option")
_WHO_ASKS = re.compile(rb"(agent|session-id)=[!-~]*")
"""Without other bytes: after a NUL git sees no more capabilities, and after a tab it sees another one."""
_PACK_AT_ONCE = {b"want", b"have", b"done", b"thin-pack", b"no-progress", b"include-tag", b"ofs-delta", b"filter"}
"""Arguments of a v2 fetch after which the pack is the only section of the answer."""


class BadFetchRequest(ValueError):
    """No git client sends this."""


@dataclass(frozen=True, slots=True)
class Nothing:
    """A lone flush packet, by which a client tries out whether it may post (git's ``probe_rpc``)."""


@dataclass(frozen=True, slots=True)
class BundleUri:
    """The v2 command for the addresses of bundles."""


@dataclass(frozen=True, slots=True)
class LsRefs:
    """The v2 command for a ref advertisement."""

    peel: bool = False
    symrefs: bool = False
    unborn: bool = False
    prefixes: tuple[str, ...] = ()
    """Only refs that begin with one of these; empty means all. Invariant: sorted, and none begins with another one."""

    def wanted(self, names: Sequence[RefName]) -> Sequence[RefName]:
        """Those of these sorted names that were asked for. By bisection: there may be 65,000 prefixes."""
        found: list[RefName] = []
        for prefix in self.prefixes:
            at = bisect_left(names, prefix)
            if at < len(names) and names[at].startswith(prefix):
                found += names[at : bisect_right(names, prefix, at, key=itemgetter(slice(len(prefix))))]
        return found if self.prefixes else names


@dataclass(frozen=True, slots=True)
class Objects:
    """A well-formed request for ``git upload-pack``."""

    same: bytes
    """Equal for requests that differ only in their sender."""
    opening: bytes | None
    """What git's answer begins with, for certain, before it may tell the person anything; ``None`` where that is not known."""
    quiet: bool
    """Whether the client asked for no progress."""


FetchRequest = Nothing | BundleUri | LsRefs | Objects


def read_request(body: bytes, version: int) -> FetchRequest:
    """What ``body`` asks for.

    Raises:
        BadPktLine: it is not framed as pkt-lines.
        BadFetchRequest: the lines are no fetch.
    """
    lines = packets(body)
    first = next(lines, None)
    if first is None:
        raise BadFetchRequest("the request is empty")
    if first is Special.FLUSH:
        return Nothing()
    return _v2(first, lines) if version == 2 else _v0(first, lines)


def _v0(first: bytes | Special, lines: Iterator[bytes | Special]) -> Objects:
    """After ``done`` without anything in common, git says NAK and goes on in side-bands, if the client knows them."""
    if not (isinstance(first, bytes) and first.startswith(b"want ")):
        raise BadFetchRequest("a fetch begins with what it wants")
    want, oid, *capabilities = first.split(b" ")
    asked, words, last = sha256(), set[bytes](), b""
    _add(asked, b" ".join((want, oid, *(word for word in capabilities if not _WHO_ASKS.fullmatch(word)))))
    for line in lines:
        if isinstance(line, bytes):
            if _MALFORMED.match(line) or (not line.startswith(_V0_WORDS) and line != b"done"):
                raise BadFetchRequest(f"unexpected line: {line[:100]!r}")
            last = line
            words.add(line.partition(b" ")[0])
        elif line is not Special.FLUSH:
            raise BadPktLine("a v0 fetch has no delimiter packets")
        _add(asked, line)
    plain = last == b"done" and words <= {b"want", b"done", b"filter"} and b"side-band-64k" in capabilities
    return Objects(asked.digest(), pkt(b"NAK\n") if plain else None, b"no-progress" in capabilities)


def _v2(first: bytes | Special, lines: Iterator[bytes | Special]) -> BundleUri | LsRefs | Objects:
    command, end = _v2_head(chain((first,), lines))
    arguments: list[bytes] = []
    if end is Special.DELIM:
        end = None
        for line in lines:
            if not isinstance(line, bytes):
                end = line
                break
            arguments.append(line)
    if end is not Special.FLUSH or next(lines, None) is not None:
        raise BadFetchRequest("a command ends with one flush packet")
    if command == b"bundle-uri":
        if arguments:
            raise BadFetchRequest(f"unexpected line: {arguments[0][:100]!r}")
        return BundleUri()
    return _ls_refs(arguments) if command == b"ls-refs" else _fetch(arguments)


def _fetch(arguments: list[bytes]) -> Objects:
    """With ``sideband-all`` the person may be told something at any time; else when the pack is announced, which comes first if
    the client needs to know nothing else (gitprotocol-v2(5), "output = …")."""
    asked, words = sha256(), set[bytes]()
    for line in arguments:
        if _MALFORMED.match(line):
            raise BadFetchRequest(f"unexpected line: {line[:100]!r}")
        _add(asked, line)
        words.add(line.partition(b" ")[0])
    plain = b"want" in words and words <= _PACK_AT_ONCE and (b"done" in words or b"have" not in words)
    opening = b"" if b"sideband-all" in words else pkt(b"packfile\n") if plain else None
    return Objects(asked.digest(), opening, b"no-progress" in words)


def _add(asked: "_Hash", line: bytes | Special) -> None:
    """Framed, so that no two lists of lines are the same bytes."""
    asked.update(framed(line))


def _v2_head(lines: Iterator[bytes | Special]) -> tuple[bytes, Special | None]:
    """The command among its capabilities, and the packet that ends them. The order is free: git 2.30 names the object
    format before the command, against gitprotocol-v2(5), and git's own server takes it (``serve.c``, ``process_request``)."""
    command = b""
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
        elif key == b"object-format" and value != b"sha1":
            raise BadFetchRequest("mismatched object format: server sha1")
    if not command:
        raise BadFetchRequest("no command requested")
    return command, end


def _ls_refs(arguments: list[bytes]) -> LsRefs:
    prefixes: list[str] = []
    flags = set()
    for argument in arguments:
        if argument.startswith(b"ref-prefix "):
            prefixes.append(argument[11:].decode("utf-8", "surrogateescape"))
        elif argument in (b"peel", b"symrefs", b"unborn"):
            flags.add(argument)
        else:
            raise BadFetchRequest(f"unexpected line: {argument[:100]!r}")
    wanted = _shortest(prefixes) if len(prefixes) < REF_PREFIXES_MAX else ()
    return LsRefs(b"peel" in flags, b"symrefs" in flags, b"unborn" in flags, wanted)


def _shortest(prefixes: list[str]) -> tuple[str, ...]:
    """Sorted, without those that a shorter one covers."""
    kept: list[str] = []
    for prefix in sorted(prefixes):
        if not kept or not prefix.startswith(kept[-1]):
            kept.append(prefix)
    return tuple(kept)
