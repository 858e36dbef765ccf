"""Reads objects for clients and peers."""

from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol

from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid


class ObjectReader(Protocol):
    """Reads packs, blobs and exports from repositories. It is available as ``ObjectStore.reader``."""

    async def read_small(self, name: str, packs: Sequence[PackRef]) -> tuple[InlinePack, ...]:
        """Those of these small packs that are in memory or in repository ``name``, in one read, for a peer that is behind."""
        ...

    async def read_blobs(self, name: str, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        """The content of small files in repository ``name``, without those that are missing or damaged."""
        ...

    async def open_pack(self, name: str, pack: PackRef, index: bool, offset: int) -> AsyncIterator[bytes] | None:
        """Bytes of a pack (or index) from stage or repository ``name``; ``None`` if it is in neither."""
        ...

    def upload_pack(self, name: str, *, protocol: str, request: bytes) -> AsyncGenerator[bytes, None]:
        """The answer of ``git upload-pack --stateless-rpc`` to one request, streamed with back-pressure; the process is
        ended when the iterator is closed. ``protocol`` is the client's ``Git-Protocol`` header (checked), or empty.

        Raises, while it is read:
            RepositoryAbsent: it is not on this disk.
            FetchFailed: git failed. If no piece was returned yet, the error has git's answer until then.
        """
        ...

    def export(self, name: str, wanted: "Export | RemoteArchive | Log") -> AsyncGenerator[bytes, None]:
        """Streams an export like ``upload_pack``, and raises the same errors."""
        ...

    def pack_between(
        self, source: str, target: str, tips: Collection[Oid], known: Collection[Oid]
    ) -> AsyncGenerator[bytes, None]:
        """A pack of what ``tips`` reach and ``known`` do not, from the objects of both repositories. Raises as ``export``."""
        ...

    async def contains(self, first: str, second: str, commit: Oid, ancestor: Oid) -> bool:
        """Whether ``commit`` has ``ancestor`` in its history, by the objects of both repositories. False if git cannot say."""
        ...

    async def size_bytes(self, name: str) -> int:
        """Disk usage of a repository."""
        ...


@dataclass(frozen=True, slots=True)
class Export:
    """A download: a file's bytes, a commit as a patch, or its tree as an archive whose paths begin with ``prefix``."""

    form: Literal["blob", "patch", "tar.gz", "zip"]
    oid: str
    prefix: str = ""


@dataclass(frozen=True, slots=True)
class Log:
    """``git log -z``: the first ``count`` commits that ``tip`` reaches and ``known`` does not, children first."""

    tip: Oid
    known: Oid
    """The commit whose history is excluded. It may be ``ZERO_OID``."""
    count: int
    format: str
    paths: bool = False
    """Whether to add ``--name-status``."""


@dataclass(frozen=True, slots=True)
class RemoteArchive:
    """What ``git archive --remote`` asks for. The caller has checked its options."""

    request: bytes
    version: int
    """The repository's version, which matters because the request names refs."""
