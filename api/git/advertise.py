"""Ref advertisements, made from the register's value: no process is started, nothing on disk is read.

What is offered is what ``git upload-pack`` of git 2.39 offers with ``allowFilter``, ``allowReachableSHA1InWant`` and
``allowSidebandAll`` of ``uploadpack`` set, byte for byte but for the agent (a test compares them), less ``object-info``: git
offered that v2 command by default for some versions only, and a node may run on another. Large repositories add
``bundle-uri``. What is offered for pushes is what ``receive_pack.py`` and the node behind it do.
Advertisements come in pieces, so that a hundred thousand refs are never one string; no function is called for each ref.
git orders refs by the bytes of their names. In UTF-8 that is the order of ``sorted``.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence

from api.git.fetch_request import LsRefs
from api.git.pkt import FLUSH_PKT, pkt, pkt_lines
from node import __version__
from node.protocol.ids import ZERO_OID, RefName
from node.protocol.outpost_refs import KEPT_PREFIXES, below, is_kept_ref, visible
from node.protocol.refs import Ref
from node.protocol.register import Register

AGENT = f"agent=gitquorum/{__version__}".encode()

UPLOAD_PACK = (
    b"multi_ack thin-pack side-band side-band-64k ofs-delta shallow deepen-since deepen-not deepen-relative no-progress "
    b"include-tag multi_ack_detailed allow-reachable-sha1-in-want no-done"
)
"""Offered by v0, before ``symref=``."""

UPLOAD_PACK_V2 = (
    b"ls-refs=unborn",
    b"fetch=shallow wait-for-done filter sideband-all",
    b"server-option",
    b"object-format=sha1",
)

RECEIVE_PACK = (
    b"report-status report-status-v2 delete-refs side-band-64k quiet atomic ofs-delta push-options object-format=sha1 " + AGENT
)

PIECE_BYTES = 64 * 1024
"""A client that does not read holds a few pieces. A piece may be twice as long if all its refs are annotated tags."""
_LINE_BYTES = 46
"""Without the name of the ref."""

Lines = Callable[[Mapping[RefName, Ref], Sequence[RefName]], list[str]]


def upload_pack_v0(register: Register, before: bytes = b"") -> Iterator[bytes]:
    """HEAD first if it names a branch that exists; annotated tags are followed by what they peel to.

    ``before``: the lines with which HTTP begins."""
    head = register.refs.get(register.head)
    symref = b" symref=HEAD:" + register.head.encode() if head else b""
    offered = UPLOAD_PACK + symref + b" filter object-format=sha1 " + AGENT
    first = [f"{head.oid} HEAD"] if head else []
    return _pieces(first, register, visible(register.refs), _peeled_below, before, offered)


def upload_pack_v2(*, bundles: bool = False) -> bytes:
    """The capabilities of protocol v2; refs are asked for by ``ls-refs``."""
    lines = b"".join(pkt(line + b"\n") for line in (b"version 2", AGENT, *UPLOAD_PACK_V2))
    return lines + (pkt(b"bundle-uri\n") if bundles else b"") + FLUSH_PKT


def receive_pack(register: Register, before: bytes = b"") -> Iterator[bytes]:
    """The refs a push is measured against: no HEAD, nothing peeled; an empty repository says so in one line.

    Kept refs (``kept_refs.py``) appear as ``.have``: a mirror push cannot delete them, and need not send their objects."""
    refs, names, first = register.refs, visible(register.refs), []
    for prefix in KEPT_PREFIXES:
        part = below(names, prefix)
        kept = dict.fromkeys(name for name in names[part] if is_kept_ref(name, refs[name].oid))
        first += [f"{refs[name].oid} .have" for name in kept]
        names[part] = [name for name in names[part] if name not in kept]
    if not (first or names):
        first = [f"{ZERO_OID} capabilities^{{}}"]
    return _pieces(first, register, names, _plain, before, RECEIVE_PACK)


def ls_refs(register: Register, asked: LsRefs) -> Iterator[bytes]:
    """The answer to the v2 command."""
    head, first = register.refs.get(register.head), []
    if (head or (asked.unborn and asked.symrefs)) and asked.wanted([RefName("HEAD")]):
        target = f" symref-target:{register.head}" if asked.symrefs else ""
        first.append(f"{head.oid if head else 'unborn'} HEAD{target}")
    return _pieces(first, register, asked.wanted(visible(register.refs)), _peeled_beside if asked.peel else _plain)


def _plain(refs: Mapping[RefName, Ref], names: Sequence[RefName]) -> list[str]:
    return [f"{refs[name].oid} {name}" for name in names]


def _peeled_beside(refs: Mapping[RefName, Ref], names: Sequence[RefName]) -> list[str]:
    return [f"{ref.oid} {name} peeled:{ref.peeled}" if (ref := refs[name]).peeled else f"{ref.oid} {name}" for name in names]


def _peeled_below(refs: Mapping[RefName, Ref], names: Sequence[RefName]) -> list[str]:
    lines = []
    for name in names:
        ref = refs[name]
        lines.append(f"{ref.oid} {name}")
        if ref.peeled:
            lines.append(f"{ref.peeled} {name}^{{}}")
    return lines


def _pieces(
    first: list[str], register: Register, names: Sequence[RefName], lines_of: Lines, head: bytes = b"", offered: bytes = b""
) -> Iterator[bytes]:
    """Capabilities ride on the first line; upload-pack of an empty repository has none, and only ends."""
    page = PIECE_BYTES // (_LINE_BYTES + max(map(len, names), default=0))
    lines = first + lines_of(register.refs, names[:page])
    if lines and offered:
        lines[0] += f"\0{offered.decode()}"
    piece = head + pkt_lines(lines)
    del lines
    for at in range(page, len(names), page):
        yield piece
        piece = pkt_lines(lines_of(register.refs, names[at : at + page]))
    yield piece + FLUSH_PKT
