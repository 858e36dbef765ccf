"""Repacking (K2) and sweeping (K3) packs on this node's disk, and removing those that were replaced (K4)."""

from collections.abc import Callable, Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Protocol

from node.protocol.change import PackRef
from node.protocol.ids import Digest, Oid
from node.protocol.register import Register

GIT_VERSION_MIN = (2, 34)
"""Older versions cannot write the index over some packs only."""


class Repacker(Protocol):
    """One job and one bitmap at a time, at the lowest priority (K8). Methods raise ``PackRefused`` and ``StorageError``."""

    async def join(self, name: str, packs: Sequence[PackRef]) -> PackRef:
        """Stages one pack with the objects of these packs of repository ``name``. It is not checked yet."""
        ...

    async def check(self, name: str, joined: PackRef, replaced: Sequence[PackRef]) -> None:
        """K2: git makes the named index of the staged pack, and it lists exactly the objects of the replaced packs."""
        ...

    async def sweep(self, name: str, packs: Sequence[PackRef], roots: Collection[Oid]) -> PackRef:
        """Like ``join``, with only those objects that ``roots`` reach."""
        ...

    async def check_swept(self, swept: PackRef, roots: Collection[Oid]) -> None:
        """K3: git makes the named index of the staged pack, and it lists exactly what ``roots`` reach."""
        ...

    async def pointed_to(self, name: str, packs: Sequence[PackRef], staged: Sequence[PackRef]) -> set[Digest]:
        """L5: the large files that any blob in these packs points to. Their checksums are verified first."""
        ...

    async def reached_bytes(self, name: str, roots: Collection[Oid]) -> int:
        """How much of the repository's packs is taken by what ``roots`` reach."""
        ...

    async def in_bitmap(self, name: str) -> AbstractSet[str]:
        """K5: the packs that the repository's bitmap covers. It does not wait for a job."""
        ...

    async def make_bitmap(self, register: Register) -> None:
        """For the packs and refs of ``register``. It takes the place of the last one. It may take minutes, so it runs
        beside other jobs: a peer waits for those."""
        ...


@dataclass(frozen=True, slots=True)
class PackFiles:
    """The names of the packs in a repository's folder."""

    shown: frozenset[str]
    """Those that git sees."""
    hidden_s: Mapping[str, float]
    """The others, and for how long they have been hidden."""


class ObsoletePacks(Protocol):
    """The steps of K4, in their order. A kill between any two is harmless. Methods raise ``StorageError``."""

    async def survey(self, name: str) -> PackFiles: ...

    async def leave_out(self, name: str, obsolete_packs: AbstractSet[str]) -> None:
        """From now on the index over all packs does not name them, durably."""
        ...

    async def outlast_gits(self, name: str) -> None:
        """Returns when all git processes have ended that may be reading this repository now."""
        ...

    async def remove(
        self, placed: Register, hide: AbstractSet[str], delete: AbstractSet[str], needed: Callable[[], Collection[str] | None]
    ) -> tuple[int, int]:
        """Hides packs that were left out, and deletes hidden ones. Returns (packs, bytes) deleted. Packs stay if a change after
        ``placed`` holds them, or if ``needed`` names them at the last moment; all do if it returns ``None``."""
        ...

    async def drop_torn(self, name: str, listed: Collection[str]) -> None:
        """At a replay: a pack that was replaced before it was synced may be torn, and nothing writes it again."""
        ...
