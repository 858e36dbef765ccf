"""Reads objects for clients and peers."""

from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol

from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register


class ObjectReader(Protocol):
    """Reads packs, blobs and exports from repositories.
    It is available as ``ObjectStore.reader``."""

    async def read_small(self, name: str, packs: Sequence[PackRef]) -> tuple[InlinePack, ...]:
        """Reads a batch of small packs for a lagging peer.
        The packs come from memory or from repository ``name``."""
        ...

    def blobs_in_memory(self, packs: Sequence[PackRef]) -> Mapping[Oid, bytes]:
        """Returns the blobs of the last of these packs, if it is staged in memory and so small that
        it may be read on the event loop (G3). Otherwise returns none."""
        ...

    async def read_blobs(self, name: str, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        """Returns the content of small files in repository ``name``.
        Missing or damaged files are omitted."""
        ...

    async def open_pack(
        self, name: str, pack: PackRef, index: bool, offset: int
    ) -> AsyncIterator[bytes] | None:
        """Streams a pack or its index from the staging area or from repository ``name``.
        Returns ``None`` if not found."""
        ...

    def upload_pack(self, name: str, *, protocol: str, request: bytes) -> AsyncGenerator[bytes]:
        """Streams the answer of ``git upload-pack --stateless-rpc`` to one request, with
        back-pressure. Closing the iterator ends the process. ``protocol`` is the client's validated
        ``Git-Protocol`` header, or an empty string.

        Raises, during iteration:
            RepositoryAbsent: the repository is not on this disk.
            FetchFailed: git failed. If nothing was yielded yet, the error contains git's output so
                far.
        """
        ...

    def export(
        self, name: str, wanted: Export | RemoteArchive | Log | CommitList
    ) -> AsyncGenerator[bytes]:
        """Streams an export like ``upload_pack``, and raises the same errors."""
        ...

    def pack_between(
        self, source: str, target: str, tips: Collection[Oid], known: Collection[Oid]
    ) -> AsyncGenerator[bytes]:
        """Packs the objects reachable from ``tips`` but not from ``known``. Looks for objects in
        both repositories, and raises the same errors as ``export``."""
        ...

    async def contains(self, first: str, second: str, commit: Oid, ancestor: Oid) -> bool:
        """Whether ``ancestor`` is in the history of ``commit``. Uses both repositories.
        Returns false if git cannot tell."""
        ...

    async def reached(
        self, register: Register, names: Collection[str], roots: Collection[Oid]
    ) -> Mapping[str, bool]:
        """Tells for each name whether ``roots`` reach its object. Names are full or abbreviated
        IDs, and those of no object or of several are left out. A root may be missing.
        Raises ``NodeError``."""
        ...

    async def size_bytes(self, name: str) -> int:
        """Disk usage of a repository."""
        ...


@dataclass(frozen=True, slots=True)
class Export:
    """Describes a download: a file's content, or a commit's patch, time or archive.
    Archive paths get ``prefix``. An ``entry`` is what ``git cat-file --batch-check`` says about
    ``oid``, which has the form ``COMMIT:PATH``."""

    form: Literal["blob", "entry", "patch", "time", "tar", "tar.gz", "zip"]
    oid: str
    prefix: str = ""
    register: Register | None = None
    """For an archive, the repository's state.
    ``export-subst`` can write the names of its refs into files."""


@dataclass(frozen=True, slots=True)
class Log:
    """``git log -z``: the first ``count`` commits reachable from ``tip`` but not from ``known``,
    children first."""

    tip: Oid
    known: Oid
    """The commit whose history is excluded. It may be ``ZERO_OID``."""
    count: int
    format: str
    paths: bool = False
    """Whether to add ``--name-status``."""
    more_tips: tuple[Oid, ...] = ()
    """Further commits whose history is included."""
    with_graph: bool = False
    """Whether git may use the commit-graph. No right or write may then depend on the log (K5)."""
    walks: bool = True
    """If it is false, the log has only the tips themselves."""


@dataclass(frozen=True, slots=True)
class CommitList:
    """``git rev-list``: the full IDs of those ``tips`` that are commits, one in a line."""

    tips: Collection[str]
    after: Oid | None = None
    """If it is set, the list has this commit's descendants in the history of the tips instead."""


@dataclass(frozen=True, slots=True)
class RemoteArchive:
    """A request from ``git archive --remote``. The caller has checked its options."""

    request: bytes
    register: Register | None
    """The repository's state. The request uses the names of its refs."""
