"""Garbage collection (K3) of one repository. It keeps exactly the objects that are reachable from
the roots (``gc_roots.py``).

The roots are fixed when the repository is marked. Later pushes resend any other objects they need,
so they race no collection.

Any node may collect. A large repository is collected in pieces, each verified and added like a
pushed pack:

1. A large pack without garbage is listed again as it is.
2. The other marked packs are rewritten in groups, omitting objects that are already in a pack added
   after the mark.
3. The last group's pack contains all remaining retained objects, and replaces all marked packs.

No pack is removed before step 3, so the links between listed objects are never broken. The list of
packs is the only record of progress, so any node can continue an interrupted garbage collection.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial

import structlog

from node.cluster.housekeeping.gc_roots import kept_by_mark, mark_of, oldest_kept, roots_of
from node.cluster.housekeeping.lfs_gc import Borrowed, drop_files
from node.cluster.housekeeping.pack_replacement import Interrupted, NotReplaced, PackReplacement
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment, Storage
from node.common.ports.errors import FileRefused
from node.common.ports.objects import ObjectStore
from node.config import Config
from node.protocol import repack
from node.protocol.messages import Stage
from node.protocol.model.change import ChangeKind, PackRef
from node.protocol.model.ids import Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.repack import in_groups, is_empty, size_of
from node.protocol.unset import UNSET
from node.records.access.archive import Archives
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM

FREED_BYTES_MIN = 1024**2
"""The least space that an automatic garbage collection must free."""
REUSED_SHARE_MIN = 1 / 8
"""A pack smaller than this fraction of ``PIECE_BYTES`` is always rewritten, because small packs
compress better together."""

log = structlog.get_logger()


def obstacle_to_collection(config: Config, store: ObjectStore, register: Register) -> str:
    """Returns why this node cannot start a garbage collection of the repository, or an empty
    string."""
    if register.repository.startswith(f"{SYSTEM}/"):
        return f"repositories below {SYSTEM}/ are never garbage collected"
    return obstacle_on_node(config, store, register)


def obstacle_on_node(config: Config, store: ObjectStore, register: Register) -> str:
    """Like ``obstacle_to_collection``, but checks only this node's git and disk."""
    if store.obsolete_packs is None:
        return f"git on {config.me} is too old: a sweep needs git 2.34 or newer"
    size = sum(map(size_of, register.needs(0).packs))
    if store.free_bytes() - size < config.free_bytes_min:
        return (
            f"a sweep rewrites the repository, and {config.me} has no room for {size // 10**6:,} MB"
        )
    return ""


class GarbageCollector:
    """Runs garbage collections, and verifies those of peers. Methods raise ``NodeError``."""

    def __init__(
        self, env: Environment, storage: Storage, peers: Peers, replacing: PackReplacement
    ) -> None:
        self._env = env
        self._storage = storage
        self._peers = peers
        self._replacing = replacing
        self._borrowed: Borrowed | None = None
        self._preparations: list[Callable[[Register], Awaitable[bool]]] = []

    def subscribe(self, prepare: Callable[[Register], Awaitable[bool]]) -> None:
        self._preparations.append(prepare)

    def find_borrowed_files_with(self, borrowed: Borrowed) -> None:
        """Sets the search, which belongs to a higher layer."""
        self._borrowed = borrowed

    async def prepare(self, register: Register) -> bool:
        """Call this before an automatic mark. Returns whether a subscriber has moved any ref."""
        moved = [await prepare(register) for prepare in self._preparations]
        return any(moved)

    def may_free_enough(self, register: Register) -> bool:
        """Whether the repository is large enough for a garbage collection. This cheap check avoids
        loading small repositories."""
        return bool(self._env.config.sweep_share) and register.pack_bytes >= FREED_BYTES_MIN

    async def consider(self, register: Register) -> None:
        """Marks the repository for garbage collection if that would free enough space."""
        size = register.pack_bytes
        if obstacle_to_collection(self._env.config, self._storage.store, register):
            return
        keeps_from = await oldest_kept(self._env, self._storage.journal, self._peers, register)
        roots = await roots_of(
            self._storage.journal, register, keeps_from, register.position.version
        )
        freed = size - await self._replacing.repacker.reached_bytes(register.name, roots)
        if freed < max(FREED_BYTES_MIN, size * self._env.config.sweep_share):
            return
        if await self.prepare(register):
            return  # less may be garbage now, and the next scrub measures that
        await self._replacing.submit(ChangeKind.MARK, register, keeps_from=keeps_from)

    async def collect(self, register: Register) -> None:
        """Replaces the marked packs of ``register`` with packs of the retained objects."""
        repacker = self._replacing.repacker
        began_at = self._env.clock.now()
        packs = _marked(register)
        await self._check_archives(register)
        roots = await self._roots(register)
        size_before = sum(map(size_of, packs))
        count = len(packs)
        in_pieces = size_before > repack.PIECE_BYTES
        if in_pieces:
            register = await self._reuse_packs(register, roots)
            *groups, packs = in_groups(_marked(register))
            for group in groups:
                register = await self._rewrite(register, group, roots)

        async def checked() -> PackRef:
            stored = _stored(register) if in_pieces else ()
            retained = await repacker.collect(register.name, register.needs(0).packs, roots, stored)
            if in_pieces:
                await repacker.check_piece(register.name, retained, stored, roots)
            else:
                await repacker.check_collected(retained, roots)
            return retained

        async def before_proposal() -> None:
            await self._check_archives(register)
            assert self._borrowed is not None, "the runtime sets it before it starts"
            journal = self._storage.journal
            await drop_files(journal, self._replacing, self._borrowed, register, [retained])

        retained = await self._replacing.make(ChangeKind.SWEEP, register, packs, checked)
        await self._replacing.propose(
            ChangeKind.SWEEP,
            register,
            retained,
            register.marked_packs,
            before_proposal,
            "rest" if in_pieces else UNSET,
        )

        took_ms = round((self._env.clock.now() - began_at) * 1000)
        size = size_of(retained)
        if in_pieces:
            size += sum(map(size_of, _stored(register)))
        log.info(
            "packs swept",
            repository=register.repository,
            count=count,
            bytes=size,
            bytes_before=size_before,
            ms=took_ms,
        )

    async def _reuse_packs(self, register: Register, roots: set[Oid]) -> Register:
        """Reuses large packs that contain no garbage. Skips the smallest pack, because a garbage
        collection must replace some pack."""
        repacker = self._replacing.repacker
        by_size = sorted(_marked(register), key=size_of)
        for pack in reversed(by_size[1:]):
            if size_of(pack) < repack.PIECE_BYTES * REUSED_SHARE_MIN:
                break
            examine = partial(repacker.is_reusable, register.name, pack, _stored(register), roots)
            reusable = await self._replacing.make(ChangeKind.SWEEP, register, (), examine)
            if reusable and await self._storage.store.stage_linked(register.name, pack):
                register = await self._store_piece(register, pack, roots)
        return register

    async def _rewrite(
        self, register: Register, group: Sequence[PackRef], roots: set[Oid]
    ) -> Register:
        """Stores the retained objects that exist only in this group of packs."""
        packs = register.needs(0).packs
        build = partial(
            self._replacing.repacker.collect,
            register.name,
            packs,
            roots,
            set(packs).difference(group),
        )
        piece = await self._replacing.make(ChangeKind.SWEEP, register, group, build)
        return register if is_empty(piece) else await self._store_piece(register, piece, roots)

    async def _store_piece(self, register: Register, piece: PackRef, roots: set[Oid]) -> Register:
        """Verifies and commits a staged piece of a garbage collection.
        Returns the repository's updated register."""
        check = partial(
            self._replacing.repacker.check_piece,
            register.name,
            piece,
            register.needs(0).packs,
            roots,
        )
        await self._replacing.make(ChangeKind.SWEEP, register, (), check)
        await self._replacing.propose(
            ChangeKind.SWEEP, register, piece, register.marked_packs, part="piece"
        )
        log.info("sweep piece stored", repository=register.repository, bytes=size_of(piece))
        after = await self._replacing.newest_on_disk(register)
        if after.marked != register.marked or not after.marked_packs:
            raise Interrupted("the sweep has ended, or a new sweep has begun")
        return after

    async def check(self, on_disk: Register, message: Stage) -> None:
        if on_disk.marked != message.marked:
            raise NotReplaced(Reason.GC_BEGAN.sentence())
        repacker = self._replacing.repacker
        roots = await self._roots(on_disk)
        if message.part:
            beside = on_disk.needs(0).packs if message.part == "piece" else _stored(on_disk)
            await repacker.check_piece(on_disk.name, message.packs[0], beside, roots)
        else:
            await repacker.check_collected(message.packs[0], roots)
        await self._check_archives(on_disk)

    async def _roots(self, register: Register) -> set[Oid]:
        keeps_from = await kept_by_mark(self._storage.journal, register)
        return await roots_of(self._storage.journal, register, keeps_from, register.marked)

    async def _check_archives(self, register: Register) -> None:
        """Raises unless this node has an intact archive of the access records that the collection
        removes (K11). A damaged copy is set aside, and then downloaded or rebuilt."""
        if register.repository != ACCESS_REPOSITORY.key:
            return
        journal = self._storage.journal
        mark = await mark_of(journal, register)
        archives = Archives(register.refs.resident)
        if mark.keeps_from > archives.last_version:
            raise NotReplaced(f"the records up to version {mark.keeps_from} are not archived")
        # The previous collection has removed the records of the earlier archives.
        collected = await kept_by_mark(journal, replace(register, marked=mark.marked))
        bad = []
        for archive in archives:
            listed = register.files.get(archive.sha256)  # an accepted loss is not listed
            is_needed = collected < archive.last_version <= mark.keeps_from
            if listed and is_needed and not await self._is_intact(listed.file):
                bad.append(archive.sha256)
        if bad:
            raise NotReplaced(f"the archive {bad[0]} is missing or damaged on this node")

    async def _is_intact(self, file: LargeFile) -> bool:
        files = self._storage.store.files
        if await files.lacking([file], durably=True):
            return False
        try:
            async with aclosing(files.read(file, 0, fully=True)) as pieces:
                async for _ in pieces:
                    pass
        except FileRefused:
            return False
        return True


def _marked(register: Register) -> list[PackRef]:
    """Returns the marked packs, oldest first."""
    return [
        pack
        for pack in register.needs(0).packs
        if register.packs[pack.name].version < register.marked
    ]


def _stored(register: Register) -> tuple[PackRef, ...]:
    """Returns the packs added after the garbage collection mark.
    The collection does not remove them."""
    return register.needs(register.marked).packs
