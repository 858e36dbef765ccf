"""Reads of one repository for a client. ``replica/reads.py`` decides when a read may be served; the limiter here bounds how
many run at once."""

from collections.abc import Awaitable, Callable

from node.maintenance.read_repair import ReadRepair
from node.ports.errors import ReadUnavailable, RepositoryAbsent
from node.ports.service import Consistency
from node.protocol.names import RepositoryName
from node.protocol.register import Register
from node.replica.context import Context
from node.replica.reads import Reader
from node.replica.registry import Registry
from node.service.concurrency_limiter import ConcurrencyLimiter


class Reads:
    """Serves one node's reads."""

    def __init__(self, context: Context, registry: Registry, read_repair: ReadRepair) -> None:
        self._registry = registry
        self._reader = Reader(context)
        self._read_repair = read_repair
        config = context.config
        self.limiter = ConcurrencyLimiter(
            "reads",
            at_once=config.reads_max,
            at_once_each=config.repository_reads_max,
            waiting=config.reads_waiting_max,
            wait_s=config.turn_wait_s,
        )

    async def read(self, name: RepositoryName, consistency: Consistency, at_least: int = 0, *, client: str = "") -> Register:
        """See ``ports.Service``."""
        return await self._patiently(name, lambda: self._read(name, consistency, at_least, client))

    async def look(self, name: RepositoryName, consistency: Consistency, *, client: str = "") -> Register:
        """See ``ports.Service``."""
        return await self._patiently(name, lambda: self._look(name, consistency, client))

    async def _patiently(self, name: RepositoryName, read: Callable[[], Awaitable[Register]]) -> Register:
        """Reads again after a repair, if this replica is set aside for one."""
        try:
            return await read()
        except ReadUnavailable as error:
            try:
                if not await self._read_repair.back(name.key):
                    raise
            except ReadUnavailable as still:
                still.position = error.position
                raise
        return await read()

    async def _read(self, name: RepositoryName, consistency: Consistency, at_least: int, client: str) -> Register:
        replica = await self._registry.get(name.key)
        try:
            if consistency is Consistency.LOCAL and replica.applied >= at_least:
                return _existing(name, await self._reader.local(replica))
            read = self._reader.linearizable if consistency is Consistency.LINEARIZABLE else self._reader.local
            async with self.limiter.turn(name.key, client):
                replica = await self._registry.get(name.key)  # again: it may have been closed meanwhile
                return _existing(name, await read(replica, at_least))
        except ReadUnavailable as error:
            error.position = replica.applied_register.position
            raise

    async def _look(self, name: RepositoryName, consistency: Consistency, client: str) -> Register:
        replica = await self._registry.get(name.key)
        linearizable = consistency is Consistency.LINEARIZABLE
        try:
            if linearizable:
                self._reader.check(replica)
            register = await self._reader.local(replica)
            if linearizable and not register.exists:
                async with self.limiter.turn(name.key, client):
                    replica = await self._registry.get(name.key)  # again
                    register = await self._reader.linearizable(replica)
        except ReadUnavailable as error:
            error.position = replica.applied_register.position
            raise
        return _existing(name, register)


def _existing(name: RepositoryName, register: Register) -> Register:
    if not register.exists:
        raise RepositoryAbsent(f"repository {name} does not exist", register.position)
    return register
