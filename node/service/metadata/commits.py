"""The Git objects behind a metadata ref: commits whose messages hold JSON. They form a chain or a
tree.

A commit's Git tree has an LFS pointer for each large file that its message adds, so garbage
collection keeps those files (L5). One ``git log`` reads a whole ref.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from node.common.recorder import RECORDER
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.object_format import ObjectFormat
from node.service.write.built_packs import pack_of

LOG_FORMAT = "%H %P%n%B"
LOOP_BYTES_MAX = 128 * 1024
"""Refs of up to this size are processed on the event loop."""

_PACK_HEADER_BYTES = 12

_Objects = dict[bytes, tuple[bytes, bytes]]
"""The type and the content of objects, by binary ID."""


class MetadataCommit:
    """A commit with its ancestors.
    ``size_bytes`` and ``count`` total the messages and the commits, including this one."""

    __slots__ = ("count", "decoded", "message", "oid", "parents", "size_bytes")

    def __init__(self, oid: Oid, message: bytes, parents: Sequence[MetadataCommit]) -> None:
        self.oid = oid
        self.message = message
        self.parents = parents
        self.size_bytes: int = len(message) + sum(each.size_bytes for each in parents)
        self.count: int = 1 + sum(each.count for each in parents)
        self.decoded: Any = None
        """What a reader has derived from this commit.
        A new tip shares its ancestors, so they are decoded only once."""


def size_bytes_of(tip: MetadataCommit | None) -> int:
    return tip.size_bytes if tip else 0


def listed_commits(output: bytes) -> dict[Oid, tuple[bytes, Sequence[Oid]]]:
    """Returns each commit's message and parents, from ``git log -z`` in ``LOG_FORMAT``."""
    listed = dict[Oid, tuple[bytes, Sequence[Oid]]]()
    for entry in filter(None, output.split(b"\0")):
        header, _, message = entry.partition(b"\n")
        oid, *parents = map(Oid, header.decode().split())
        listed[oid] = message, parents
    return listed


def parse_commits(
    output: bytes, tips: Collection[Oid], known: MetadataCommit | None = None
) -> Mapping[Oid, MetadataCommit]:
    """Parses the output of ``git log -z`` in ``LOG_FORMAT``, which may omit ``known`` and its
    ancestors. Raises ``KeyError`` if another commit is missing."""
    listed = listed_commits(output)
    commits = dict[Oid, MetadataCommit]()
    unseen = [known] if known else []
    while unseen:
        commits[unseen[-1].oid] = commit = unseen[-1]
        unseen[-1:] = commit.parents

    def linked(oid: Oid) -> MetadataCommit:
        if oid not in commits:
            message, parents = listed[oid]
            commits[oid] = MetadataCommit(oid, message, tuple(map(linked, parents)))
        return commits[oid]

    return {tip: linked(tip) for tip in tips}


class PackBuilder:
    """Creates the commits of one write."""

    def __init__(self, object_format: ObjectFormat, now_ms: int) -> None:
        self._format = object_format
        self._person = f"{RECORDER} {now_ms // 1000} +0000"
        self._created: dict[Oid, _Objects] = {}

    def commit(
        self,
        message: bytes,
        parents: Sequence[MetadataCommit] = (),
        files: Iterable[LargeFile] = (),
    ) -> MetadataCommit:
        objects: _Objects = {}
        pointers = sorted(
            {file.sha256: self._add(objects, b"blob", pointer_to(file)) for file in files}.items()
        )
        tree = self._add(
            objects,
            b"tree",
            b"".join(b"100644 %b\0%b" % (name.encode(), blob) for name, blob in pointers),
        )
        links = "".join(f"parent {each.oid}\n" for each in parents)
        header = f"tree {tree.hex()}\n{links}author {self._person}\ncommitter {self._person}\n\n"
        oid = Oid(self._add(objects, b"commit", header.encode() + message).hex())
        self._created[oid] = objects
        return MetadataCommit(oid, message, parents)

    def finish(self, tips: Iterable[MetadataCommit]) -> tuple[PackRef, InlinePack]:
        """Returns a pack of the new objects that the tips reach."""
        objects: _Objects = {}
        unseen = list(tips)
        while unseen:
            commit = unseen.pop()
            created = self._created.get(commit.oid)
            if created:
                objects |= created
                unseen += commit.parents
        return pack_of(objects, self._format)

    def _add(self, objects: _Objects, kind: bytes, content: bytes) -> bytes:
        """Adds an object, and returns its binary ID."""
        name = self._format.hasher(b"%b %d\0%b" % (kind, len(content), content)).digest()
        objects[name] = kind, content
        return name


def joined_packs(object_format: ObjectFormat, *packs: bytes) -> bytes:
    """Returns one pack with the objects of all. They must have no deltas."""
    checksum_bytes = object_format.oid_digits // 2
    count = sum(int.from_bytes(pack[8:_PACK_HEADER_BYTES]) for pack in packs)
    entries = b"".join(pack[_PACK_HEADER_BYTES:-checksum_bytes] for pack in packs)
    content = packs[0][:8] + count.to_bytes(4) + entries
    return content + object_format.hasher(content).digest()


def pointer_to(file: LargeFile) -> bytes:
    return (
        f"version https://git-lfs.github.com/spec/v1\noid sha256:{file.sha256}\n"
        f"size {file.size_bytes}\n"
    ).encode()
