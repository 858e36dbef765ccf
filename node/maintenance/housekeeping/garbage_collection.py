"""Garbage collection (K3) of one repository. The new pack holds exactly the objects reachable from the roots (``gc_roots.py``).

The mark freezes the roots. Later pushes resend any other objects they need, so they cannot race a sweep. Any node may sweep.
"""

from functools import partial

import structlog

from node.access.records import SYSTEM
from node.config import Config
from node.maintenance.housekeeping.gc_roots import kept_by_mark, oldest_kept, roots_of
from node.maintenance.housekeeping.lfs_gc import drop_files
from node.maintenance.housekeeping.pack_replacement import NotReplaced, PackReplacement
from node.peers.peers import Peers
from node.ports.objects import ObjectStore
from node.protocol.messages import Stage
from node.protocol.model.change import ChangeKind, PackRef
from node.protocol.model.ids import Oid
from node.protocol.model.register import MARKED_MEANWHILE, Register
from node.protocol.repack import size_of
from node.replica.parts import Environment, Storage

FREED_BYTES_MIN = 1024**2
"""The least space that an automatic sweep must free."""

log = structlog.get_logger()


def obstacle_to_sweep(config: Config, store: ObjectStore, register: Register) -> str:
    """Returns why this node cannot start a sweep of the repository, or an empty string."""
    if register.repository.startswith(f"{SYSTEM}/"):
        return f"repositories below {SYSTEM}/ are never garbage collected"
    if store.obsolete_packs is None:
        return f"git on {config.me} is too old: a sweep needs git 2.34 or newer"
    size = sum(map(size_of, register.needs(0).packs))
    if store.free_bytes() - size < config.free_bytes_min:
        return f"a sweep rewrites the repository, and {config.me} has no room for {size // 10**6:,} MB"
    return ""


class GarbageCollector:
    """Runs sweeps, and verifies the sweeps of peers. Methods raise ``NodeError``."""

    def __init__(self, env: Environment, storage: Storage, peers: Peers, replacing: PackReplacement) -> None:
        self._env, self._storage, self._peers = env, storage, peers
        self._replacing = replacing

    def may_free_enough(self, register: Register) -> bool:
        """Whether a sweep could free enough space. Only the size is checked, to avoid loading a small repository's replica."""
        return bool(self._env.config.sweep_share) and _pack_bytes(register) >= FREED_BYTES_MIN

    async def consider(self, register: Register) -> None:
        """Marks the repository for garbage collection if a sweep would free enough space."""
        size = _pack_bytes(register)
        if obstacle_to_sweep(self._env.config, self._storage.store, register):
            return
        keeps_from = await oldest_kept(self._env, self._storage.journal, self._peers, register)
        roots = await roots_of(self._storage.journal, register, keeps_from, register.position.version)
        freed = size - await self._replacing.repacker.reached_bytes(register.name, roots)
        if freed >= max(FREED_BYTES_MIN, size * self._env.config.sweep_share):
            await self._replacing.submit(ChangeKind.MARK, register, keeps_from=keeps_from)

    async def sweep(self, register: Register) -> None:
        """Replaces the marked packs of ``register`` with one pack of the retained objects."""
        repacker, began_at, marked = self._replacing.repacker, self._env.clock.now(), register.marked_packs
        packs = [register.packs[name].pack for name in marked]
        roots = await self._roots(register)

        async def checked() -> PackRef:
            swept = await repacker.sweep(register.name, register.needs(0).packs, roots)
            await repacker.check_swept(swept, roots)
            return swept

        swept = await self._replacing.make(ChangeKind.SWEEP, register, packs, checked)
        await self._replacing.propose(
            ChangeKind.SWEEP,
            register,
            swept,
            marked,
            partial(drop_files, self._storage.journal, self._replacing, register, swept),
        )
        took_ms = round((self._env.clock.now() - began_at) * 1000)
        about = {"count": len(marked), "bytes": size_of(swept), "bytes_before": sum(map(size_of, packs)), "ms": took_ms}
        log.info("packs swept", repository=register.repository, **about)

    async def check(self, on_disk: Register, message: Stage) -> None:
        if on_disk.marked != message.marked:
            raise NotReplaced(MARKED_MEANWHILE)
        await self._replacing.repacker.check_swept(message.packs[0], await self._roots(on_disk))

    async def _roots(self, register: Register) -> set[Oid]:
        return await roots_of(
            self._storage.journal, register, await kept_by_mark(self._storage.journal, register), register.marked
        )


def _pack_bytes(register: Register) -> int:
    return sum(each.pack.size_bytes for each in register.packs.values())
