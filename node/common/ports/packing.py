"""Interfaces for repacking (K2), collecting garbage (K3) and removing replaced packs (K4) on this
node's disk."""

from collections.abc import Callable, Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Protocol

from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.register import Register

GIT_VERSION_MIN = (2, 34)
"""Older git versions cannot write a multi-pack index for a subset of the packs."""


@dataclass(frozen=True, slots=True)
class NextPiece:
    """The next step in sending a large history to another repository."""

    commit: Oid | None
    """The next commit to send, along with its history.
    It is ``None`` if all remaining history fits in one piece."""
    held: set[Oid]
    """Commits that the other repository already has, for example from an interrupted transfer."""
    left_bytes: int


@dataclass(frozen=True, slots=True)
class Reach:
    """What some roots reach in a repository's packs."""

    size_bytes: int = 0
    """The packed size of the reachable objects."""
    reached_files: AbstractSet[Digest] = frozenset()
    """The large files that have a reachable pointer."""
    named_files: AbstractSet[Digest] = frozenset()
    """The large files that have any pointer."""


@dataclass(frozen=True, slots=True)
class Surplus:
    """What a repository stores beyond the objects that some roots reach."""

    packs: AbstractSet[PackRef] = frozenset()
    """The packs that have at least one unreachable object."""
    files: AbstractSet[Digest] = frozenset()
    """The large files that have pointers, but only unreachable ones."""


class Repacker(Protocol):
    """Runs at most one job and one build of an index at a time, at lowest priority (K8).
    Raises ``PackRefused``/``StorageError``."""

    async def join(self, name: str, packs: Sequence[PackRef]) -> PackRef:
        """Merges the given packs of repository ``name`` into one staged pack.
        The new pack is not checked yet."""
        ...

    async def check(self, name: str, joined: PackRef, replaced: Sequence[PackRef]) -> None:
        """Checks that the staged pack yields the expected index, and has exactly the same objects
        as ``replaced`` (K2)."""
        ...

    async def collect(
        self,
        name: str,
        packs: Sequence[PackRef],
        roots: Collection[Oid],
        without: Collection[PackRef] = (),
    ) -> PackRef:
        """Like ``join``, but omits objects that are unreachable from ``roots`` or already stored in
        the ``without`` packs."""
        ...

    async def surplus(
        self,
        name: str,
        packs: Sequence[PackRef],
        roots: Collection[Oid],
        *,
        with_files: bool = False,
    ) -> Surplus:
        """Compares the packs with what ``roots`` reach, without waiting for other jobs.
        ``Surplus.files`` is empty unless ``with_files`` is set."""
        ...

    async def extract(
        self,
        name: str,
        packs: Sequence[PackRef],
        roots: Collection[Oid],
        without: Collection[PackRef],
    ) -> PackRef:
        """Like ``collect``, but for a waiting client: does not wait for other jobs."""
        ...

    async def check_collected(self, retained: PackRef, roots: Collection[Oid]) -> None:
        """Checks that the staged pack yields the expected index, and has exactly the objects
        reachable from ``roots`` (K3)."""
        ...

    async def check_piece(
        self, name: str, piece: PackRef, beside: Sequence[PackRef], roots: Collection[Oid]
    ) -> None:
        """Like ``check_collected``, but also accepts reachable objects that are stored only in the
        ``beside`` packs (K3)."""
        ...

    async def is_reusable(
        self, name: str, pack: PackRef, stored: Sequence[PackRef], roots: Collection[Oid]
    ) -> bool:
        """Whether all objects in ``pack`` are reachable from ``roots``, and none of them is also in
        the ``stored`` packs."""
        ...

    async def next_piece(
        self,
        source: str,
        target: str,
        tips: Collection[Oid],
        known: Collection[Oid],
        bytes_max: int,
    ) -> NextPiece:
        """Finds the next piece of history between ``known`` and ``tips`` to send to ``target``. A
        piece exceeds ``bytes_max`` only if it consists of one oversized commit. This method does
        not wait for other jobs."""
        ...

    async def pointed_to(
        self, name: str, packs: Sequence[PackRef], staged: Sequence[PackRef]
    ) -> set[Digest]:
        """Returns the large files referenced by LFS pointers in these packs (L5).
        The packs' checksums are verified first."""
        ...

    async def named_in(self, name: str, packs: Sequence[PackRef]) -> set[Digest]:
        """Like ``pointed_to``, but faster, for a waiting client: verifies no checksums and does not
        wait for other jobs."""
        ...

    async def reached_bytes(self, name: str, roots: Collection[Oid]) -> int:
        """Returns the total packed size, in bytes, of the objects reachable from ``roots``."""
        ...

    async def reach(self, name: str, packs: Sequence[PackRef], roots: Collection[Oid]) -> Reach:
        """Walks the packs from ``roots`` for a waiting client: verifies no checksums and does not
        wait for other jobs."""
        ...

    async def in_bitmap(self, name: str) -> AbstractSet[str]:
        """Returns the packs that the repository's bitmap covers (K5), without waiting for a running
        job. A bitmap that an older release has built covers none."""
        ...

    async def make_bitmap(self, register: Register) -> None:
        """Replaces the bitmap with a new one for the packs and refs of ``register``. The build may
        take minutes. It does not block other jobs, because a peer may be waiting for them."""
        ...

    async def graph_version(self, name: str) -> int | None:
        """Returns the version whose commits the commit-graph has (K5), or ``None`` if the graph is
        missing or damaged."""
        ...

    async def make_graph(self, register: Register, *, anew: bool) -> None:
        """Like ``make_bitmap``, but adds the commits that the refs reach to the commit-graph.
        With ``anew``, all other commits are dropped from it."""
        ...

    async def is_graph_truthful(self, register: Register) -> bool:
        """Whether the commit-graph, if there is one, agrees with the commits that the refs reach.
        Reads every commit."""
        ...


@dataclass(frozen=True, slots=True)
class PackFiles:
    """The names of the packs in a repository's folder."""

    shown: frozenset[str]
    """The packs that git sees."""
    hidden_s: Mapping[str, float]
    """The hidden packs, and how long each has been hidden."""


class ObsoletePacks(Protocol):
    """The ordered steps that remove obsolete packs (K4). A crash between steps is harmless.
    Methods raise ``StorageError``."""

    async def survey(self, name: str) -> PackFiles: ...

    async def leave_out(self, name: str, obsolete_packs: AbstractSet[str]) -> None:
        """Durably drops these packs from the multi-pack index."""
        ...

    async def wait_for_readers(self, name: str) -> None:
        """Waits until every git process that may currently be reading this repository has ended."""
        ...

    async def remove(
        self,
        on_disk: Register,
        hide: AbstractSet[str],
        delete: AbstractSet[str],
        needed: Callable[[], Collection[str] | None],
    ) -> tuple[int, int]:
        """Hides the packs dropped by ``leave_out``, and deletes hidden packs. Returns the number of
        packs and bytes deleted. A pack is kept if a change newer than ``on_disk`` uses it.
        ``needed()`` is called at the last moment, and returns further packs to keep, or ``None`` to
        keep all packs."""
        ...

    async def drop_torn(self, name: str, pack_names: Collection[str]) -> None:
        """Deletes torn, unlisted packs during replay.
        Packs replaced before a sync may be torn, and are never rewritten."""
        ...
