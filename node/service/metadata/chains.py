"""The Git objects behind a metadata ref: a short chain of commits, whose messages together form a log of JSON lines.

A write adds one small commit. A chain that grows too long is replaced by a single root commit, which contains only the lines
that are still needed. Each commit's tree has an LFS pointer for every large file that its lines refer to, so garbage collection
keeps those files (L5). The node builds every object itself, so it writes the pack and the index without starting git.

Reference: gitformat-pack(5).
"""

import hashlib
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import accumulate

from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.object_format import ObjectFormat

DEPTH_MAX = 32
"""The maximum number of commits in a chain."""
LOG_FORMAT = "%H %P%n%B"

_TYPES = {b"commit": 1, b"tree": 2, b"blob": 3}


@dataclass(frozen=True, slots=True)
class Chain:
    """The content of one ref. ``tip`` is ``None`` if the ref does not exist."""

    tip: Oid | None = None
    depth: int = 0
    text: bytes = b""


@dataclass(frozen=True, slots=True)
class LogKind:
    """Defines how one kind of log is compacted, and which large files its lines refer to."""

    compacted: Callable[[bytes, int], bytes]
    """Takes a log and the time in milliseconds, and returns the lines that are still needed."""
    bytes_max: int
    """The log size that triggers compaction, even if the chain has few commits."""
    files_in: Callable[[bytes], Iterable[LargeFile]] = lambda lines: ()


def parse_chains(output: bytes, tips: Collection[Oid]) -> Mapping[Oid, Chain]:
    """Parses the output of ``git log -z`` in ``LOG_FORMAT``. Raises ``KeyError`` if a commit is missing."""
    commits, chains = {}, {}
    for entry in filter(None, output.split(b"\0")):
        header, _, message = entry.partition(b"\n")
        oid, _, parent = header.decode().partition(" ")
        commits[oid] = parent, message
    for tip in tips:
        oid, messages = str(tip), list[bytes]()
        while oid:
            oid, message = commits[oid]
            messages.append(message)
        chains[tip] = Chain(tip, len(messages), b"".join(reversed(messages)))
    return chains


class PackBuilder:
    """Collects the objects of one write."""

    def __init__(self, object_format: ObjectFormat, now_ms: int) -> None:
        self._format = object_format
        self._now_ms = now_ms
        self._entries: dict[bytes, bytes] = {}

    def extend(self, chain: Chain, lines: bytes, kind: LogKind, *, compact: bool) -> Chain:
        """Adds a commit that appends ``lines`` to the chain, or a commit that replaces the chain."""
        if compact or chain.depth >= DEPTH_MAX or len(chain.text) + len(lines) > kind.bytes_max:
            chain, lines = Chain(), kind.compacted(chain.text + lines, self._now_ms)
        pointers = sorted({file.sha256: self._add(b"blob", _pointer(file)) for file in kind.files_in(lines)}.items())
        tree = self._add(b"tree", b"".join(b"100644 %b\0%b" % (name.encode(), blob) for name, blob in pointers))
        parent, person = f"parent {chain.tip}\n" if chain.tip else "", f"gitquorum <> {self._now_ms // 1000} +0000"
        commit = f"tree {tree.hex()}\n{parent}author {person}\ncommitter {person}\n\n".encode() + lines
        return Chain(Oid(self._add(b"commit", commit).hex()), chain.depth + 1, chain.text + lines)

    def finish(self) -> tuple[PackRef, InlinePack]:
        """Returns the pack and its index. The index is identical to the one that ``git index-pack`` would write."""
        names = sorted(self._entries)
        entries, first_bytes = [self._entries[name] for name in names], Counter(name[0] for name in names)
        pack = b"PACK" + struct.pack(">LL", 2, len(names)) + b"".join(entries)
        checksum = self._hash(pack)
        index = b"\xfftOc" + struct.pack(">257L", 2, *accumulate(first_bytes.get(byte, 0) for byte in range(256)))
        offsets = accumulate(map(len, entries[:-1]), initial=12)
        index += b"".join(names) + struct.pack(f">{2 * len(names)}L", *map(zlib.crc32, entries), *offsets) + checksum
        pack, index = pack + checksum, index + self._hash(index)
        pack_sha256, index_sha256 = (Digest(hashlib.sha256(each).hexdigest()) for each in (pack, index))
        ref = PackRef(f"pack-{checksum.hex()}", pack_sha256, len(pack), index_sha256, len(index))
        return ref, InlinePack(pack_sha256, pack, index)

    def _add(self, kind: bytes, content: bytes) -> bytes:
        """Adds an object, and returns its binary ID."""
        name = self._hash(b"%b %d\0%b" % (kind, len(content), content))
        header, size = bytearray([_TYPES[kind] << 4 | len(content) & 15]), len(content) >> 4
        while size:
            header[-1] |= 128
            header.append(size & 127)
            size >>= 7
        self._entries[name] = bytes(header) + zlib.compress(content)
        return name

    def _hash(self, content: bytes) -> bytes:
        return self._format.hasher(content).digest()


def _pointer(file: LargeFile) -> bytes:
    return f"version https://git-lfs.github.com/spec/v1\noid sha256:{file.sha256}\nsize {file.size_bytes}\n".encode()
