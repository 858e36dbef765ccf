"""Decides when to build a large repository's bitmap.
Each node builds its own bitmaps, which affect only speed (K5)."""

import asyncio

import structlog

from node.common.bounded_dict import BoundedDict
from node.ports.errors import NodeError
from node.ports.objects import ObjectStore
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.protocol.repack import index_entry_bytes
from node.replica.parts import Environment

UNCOVERED_MAX = 0.1
"""The maximum fraction of a repository's objects that may be missing from its bitmap."""
AGAIN_S = 3600.0
"""The delay before a retry after a failure."""
FAILED_MAX = 1024

log = structlog.get_logger()


class Bitmaps:
    """Builds the reachability bitmaps of this node's repositories."""

    def __init__(self, env: Environment, store: ObjectStore) -> None:
        self._env = env
        self._store = store
        self._again_at = BoundedDict[RepoId, float](FAILED_MAX)
        self._making: dict[RepoId, asyncio.Timeout] = {}

    @property
    def busy(self) -> bool:
        """Whether a bitmap is being built. If so, the caller must not start another build."""
        return bool(self._making)

    async def due(self, register: Register) -> bool:
        """Whether the bitmap is missing, refers to a replaced pack, or covers too few objects.
        Raises ``NodeError``."""
        least = self._env.config.bitmap_objects * index_entry_bytes(register.object_format)
        total = sum(each.pack.index_size_bytes for each in register.packs.values())
        repacker = self._store.repacker
        if not repacker or not least or total < least or not register.refs:
            return False
        if self._env.clock.now() < self._again_at.get(register.repository, 0.0):
            return False
        covered = await repacker.in_bitmap(register.name)
        if any(name not in register.packs for name in covered):
            return True
        covered_bytes = sum(register.packs[name].pack.index_size_bytes for name in covered)
        return covered_bytes < total * (1 - UNCOVERED_MAX)

    def interrupt(self, repository: RepoId) -> None:
        """Interrupts ``make`` if it is running for this repository."""
        limit = self._making.get(repository)
        if limit is not None and not limit.expired():
            limit.reschedule(0)

    async def make(self, register: Register, within_s: float | None) -> bool:
        """Builds the bitmap, and returns false if stopped or timed out. Never raises.
        Do not remove synced packs meanwhile."""
        began_at = self._env.clock.now()
        assert self._store.repacker is not None
        try:
            async with asyncio.timeout(within_s) as limit:
                self._making[register.repository] = limit
                await self._store.repacker.make_bitmap(register)
        except TimeoutError:
            return False
        except NodeError as error:
            self._again_at[register.repository] = self._env.clock.now() + AGAIN_S
            log.warning("bitmap not made", repository=register.repository, reason=str(error))
        else:
            log.info(
                "bitmap made",
                repository=register.repository,
                ms=round((self._env.clock.now() - began_at) * 1000),
            )
        finally:
            del self._making[register.repository]
        return True
