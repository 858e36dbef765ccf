"""Compares repositories on disk with the journal."""

from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from node.protocol.model.change import PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register


@dataclass(frozen=True, slots=True)
class Finding:
    """A part of a repository on disk that does not match the journal."""

    part: str
    """One of refs, HEAD, config, pack, index or objects.
    It is "repository" if the repository cannot be checked at all."""
    detail: str
    pack: PackRef | None = None
    """The pack that must be downloaded again, if any."""

    def __str__(self) -> str:
        return f"{self.part}: {self.detail}"


PART_INDEX = "multi-pack-index"
INDEX_OVER_PACKS = f"objects/pack/{PART_INDEX}"
PART_GRAPH = "commit-graph"


@dataclass(frozen=True, slots=True)
class Suspicion:
    """The files of a repository that need checking, because another program modified them or they
    were never checked."""

    first: bool
    """Whether this process is seeing the repository for the first time.
    If so, none of its files has been checked yet."""
    files: Mapping[str, int] = field(default_factory=dict)
    """Maps each file's path within the repository to a signature of the file's state."""
    compared: int = field(default=0, compare=False)
    """Number of files that were compared."""

    def __bool__(self) -> bool:
        return self.first or bool(self.files)

    @property
    def packs(self) -> frozenset[str]:
        """Names of packs with suspicious files."""
        packs = (file for file in self.files if file.endswith((".pack", ".idx")))
        return frozenset(file.rpartition("/")[2].rpartition(".")[0] for file in packs)


Spend = Callable[[int], Awaitable[None]]
"""A rate limiter. It is called with the number of bytes just read, and waits until another read of
that size is allowed."""


class IntegrityChecker(Protocol):
    """Checks repositories on disk. It is available as ``ObjectStore.checker``."""

    async def suspicion(self, name: str) -> Suspicion:
        """Returns the files that changed since this program wrote them.
        It compares each file's stat, not its content."""
        ...

    async def trust(self, name: str, suspicion: Suspicion) -> None:
        """Records that the files in ``suspicion`` were checked, and are correct or repaired."""
        ...

    async def intact_among(
        self, registers: Sequence[Register], walked: Container[RepoId]
    ) -> Sequence[Register]:
        """Makes all checks below for many small repositories, without a process. Only those in
        ``walked`` get that of ``verify_objects``. Returns the repositories that are certainly
        intact, and have neither unlisted packs nor indexes. The others may be intact too."""
        ...

    async def verify_refs(self, register: Register) -> Sequence[Finding]:
        """Read refs, HEAD and configuration from the disk, bypassing all caches, and compare them
        with ``register``."""
        ...

    async def verify_pack(self, name: str, pack: PackRef, spend: Spend) -> Finding | None:
        """Read pack and index from the disk and compare them with their checksums."""
        ...

    async def verify_presence(self, name: str, packs: Sequence[PackRef]) -> Sequence[Finding]:
        """Reports which of these packs are missing or have the wrong length.
        Their content is not read."""
        ...

    async def intact_packs(self, name: str, packs: Sequence[PackRef]) -> frozenset[PackRef]:
        """Checks small packs against their checksums, and returns the intact ones.
        ``verify_pack`` explains a failure."""
        ...

    async def verify_index(self, name: str) -> Finding | None:
        """Checks that the multi-pack index, the bitmap and the commit-graph, if they exist, are
        unchanged since git wrote them."""
        ...

    async def verify_objects(self, name: str) -> Finding | None:
        """Runs git's own check at low priority: every ref leads to existing objects, and the
        multi-pack index is intact.

        Raises:
            StorageError: git could not run the check, so there is no result.
        """
        ...
