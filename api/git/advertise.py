"""Builds ref advertisements from the register, without starting a process or reading the disk.

The fetch capabilities are byte for byte those of ``git upload-pack`` 2.39, except for the agent (a
test compares them). They assume that ``uploadpack`` sets ``allowFilter``,
``allowReachableSHA1InWant`` and ``allowSidebandAll``. ``object-info`` is omitted, because a node's
git version may not offer it by default. Large repositories also advertise ``bundle-uri``. The push
capabilities are those that ``receive_pack.py`` and the node implement. Advertisements are generated
in pieces, so that 100,000 refs never form one string. For speed, the loops make no function call
per ref. git orders refs by the bytes of their names; for UTF-8, ``sorted`` produces the same order.
"""

import asyncio
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from api.git.fetch_request import LsRefs
from api.git.pkt import FLUSH_PKT, pkt, pkt_lines
from node import __version__
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.outpost_refs import KEPT_PREFIXES, below, is_kept_ref, visible
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import without_candidates
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.rules import Credential
from node.service.facade import Service

AGENT = f"agent=gitquorum/{__version__}".encode()

UPLOAD_PACK = (
    b"multi_ack thin-pack side-band side-band-64k ofs-delta shallow deepen-since deepen-not "
    b"deepen-relative no-progress include-tag multi_ack_detailed "
    b"allow-reachable-sha1-in-want no-done"
)
"""The v0 capabilities that precede ``symref=``."""

UPLOAD_PACK_V2 = (
    b"ls-refs=unborn",
    b"fetch=shallow wait-for-done filter sideband-all",
    b"server-option",
)

RECEIVE_PACK = (
    b"report-status report-status-v2 delete-refs side-band-64k quiet atomic ofs-delta push-options"
)

_OLD_GIT = re.compile(rb"git/2\.(29|3[0-9]|40)\.")
"""These git versions cannot push from a SHA-256 clone if an empty SHA-1 repository advertises the
usual placeholder line."""

PIECE_BYTES = 64 * 1024
"""The size of one piece of an advertisement. Annotated tags can double it.
A stalled client ties up a few pieces of memory."""
_FRAMING_BYTES = 6
"""The length of a line without its object ID and ref name."""

Lines = Callable[[Mapping[RefName, Ref], Sequence[RefName]], list[str]]


async def prepared(
    advertise: Callable[[Register], Iterator[bytes]],
    service: Service,
    register: Register,
    by: Credential,
    prefixes: Sequence[str] = (),
) -> Iterator[bytes]:
    """Calls ``advertise`` to list and sort the refs for a fetch.
    The call runs in a thread if the refs must be read from disk (N7)."""
    if register.refs.resident is register.refs:
        unadvertised = await service.published.unadvertised_refs(register, by, prefixes)
        return advertise(ShownRefs(service.access.state, register).for_listing(unadvertised))
    return await asyncio.to_thread(advertise, register)


def upload_pack_v0(register: Register, before: bytes = b"") -> Iterator[bytes]:
    """Advertises refs for a v0 fetch. HEAD comes first if its branch exists. Each annotated tag is
    followed by its peeled value. ``before`` is the HTTP preamble, which precedes the refs."""
    head = register.refs.get(register.head)
    symref = b" symref=HEAD:" + register.head.encode() if head else b""
    offered = UPLOAD_PACK + symref + b" filter %b %b" % (_capability(register.object_format), AGENT)
    first = [f"{head.oid} HEAD"] if head else []
    names = visible(register.refs)
    # The client must learn the format, or it assumes SHA-1.
    if not names and register.object_format is not ObjectFormat.SHA1:
        first = [f"{register.object_format.zero} capabilities^{{}}"]
    return _pieces(first, register, names, _peeled_below, before, offered)


def upload_pack_v2(register: Register, *, bundles: bool = False) -> bytes:
    """Advertises the capabilities of protocol v2. The client requests the refs separately, with
    ``ls-refs``."""
    lines = [b"version 2", AGENT, *UPLOAD_PACK_V2, _capability(register.object_format)]
    if bundles:
        lines.append(b"bundle-uri")
    return b"".join(pkt(line + b"\n") for line in lines) + FLUSH_PKT


def receive_pack(
    register: Register,
    withheld: Collection[RefName] = (),
    before: bytes = b"",
    user_agent: bytes = b"",
) -> Iterator[bytes]:
    """Advertises refs for a push, without HEAD or peeled values. An empty repository sends one
    placeholder line.

    Kept refs (``unadvertised_refs.py``) appear as ``.have`` lines, so a mirror push neither deletes
    them nor resends their objects. So do the ``withheld`` refs, which a mirror clone lacks.
    A mirror push leaves candidates alone too, because they are omitted."""
    refs = without_candidates(register).refs
    first = [f"{refs[name].oid} .have" for name in withheld]
    if withheld:
        refs = refs.changed(dict.fromkeys(withheld))
    names = visible(refs)
    for prefix in KEPT_PREFIXES:
        part = below(names, prefix)
        kept = dict.fromkeys(name for name in names[part] if is_kept_ref(name, refs[name].oid))
        first += [f"{refs[name].oid} .have" for name in kept]
        names[part] = [name for name in names[part] if name not in kept]

    offered = b" ".join((RECEIVE_PACK, _capability(register.object_format), AGENT))
    if not (first or names):
        placeholder = ".have" if _OLD_GIT.match(user_agent) else "capabilities^{}"
        first = [f"{register.object_format.zero} {placeholder}"]
        offered = offered + _other_formats(register)
    return _pieces(first, register, names, _plain, before, offered)


def _other_formats(register: Register) -> bytes:
    """Advertises the other object formats, so that git sends the first push in any format. The node
    then either adopts the push's format or explains why it refuses the push.

    The separator is a tab, because go-git refuses a repeated capability. git splits capabilities at
    tabs, whereas other clients treat the text after a tab as part of the agent string."""
    return b"".join(
        b"\t" + _capability(each) for each in ObjectFormat if each is not register.object_format
    )


def _capability(object_format: ObjectFormat) -> bytes:
    return b"object-format=" + object_format.value.encode()


def ls_refs(
    register: Register, asked: LsRefs, computed: Mapping[RefName, Oid] = frozendict()
) -> Iterator[bytes]:
    """Answers the v2 command ``ls-refs``. ``computed`` has the wanted refs that are not stored."""
    head = register.refs.get(register.head)
    first = []
    can_show_head = head or (asked.unborn and asked.symrefs)
    if can_show_head and asked.wanted([RefName("HEAD")]):
        target = f" symref-target:{register.head}" if asked.symrefs else ""
        first.append(f"{head.oid if head else 'unborn'} HEAD{target}")
    first += [f"{oid} {name}" for name, oid in computed.items()]
    names = asked.wanted(visible(register.refs))
    return _pieces(first, register, names, _peeled_beside if asked.peel else _plain)


def _plain(refs: Mapping[RefName, Ref], names: Sequence[RefName]) -> list[str]:
    return [f"{refs[name].oid} {name}" for name in names]


def _peeled_beside(refs: Mapping[RefName, Ref], names: Sequence[RefName]) -> list[str]:
    lines = []
    for name in names:
        ref = refs[name]
        if ref.peeled:
            lines.append(f"{ref.oid} {name} peeled:{ref.peeled}")
        else:
            lines.append(f"{ref.oid} {name}")
    return lines


def _peeled_below(refs: Mapping[RefName, Ref], names: Sequence[RefName]) -> list[str]:
    lines = []
    for name in names:
        ref = refs[name]
        lines.append(f"{ref.oid} {name}")
        if ref.peeled:
            lines.append(f"{ref.peeled} {name}^{{}}")
    return lines


def _pieces(
    first: list[str],
    register: Register,
    names: Sequence[RefName],
    lines_of: Lines,
    head: bytes = b"",
    offered: bytes = b"",
) -> Iterator[bytes]:
    """Yields the advertisement. Its first line carries the capabilities.
    An empty advertisement is just a flush packet."""
    longest_name = max(map(len, names), default=0)
    line_bytes = _FRAMING_BYTES + register.object_format.oid_digits + longest_name
    page = PIECE_BYTES // line_bytes

    lines = first + lines_of(register.refs, names[:page])
    if lines and offered:
        lines[0] += f"\0{offered.decode()}"
    piece = head + pkt_lines(lines)
    del lines
    for at in range(page, len(names), page):
        yield piece
        piece = pkt_lines(lines_of(register.refs, names[at : at + page]))
    yield piece + FLUSH_PKT
