"""Serves a client's reads of one repository, and limits how many reads run at once.
``replica/reads.py`` decides when a read may be served."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from enum import Enum

from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.reads import Reader
from node.cluster.replica.replicas import Replicas
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import (
    NodeError,
    NoMajority,
    ReadRefused,
    ReadUnavailable,
    RepositoryAbsent,
)
from node.protocol.model.ids import ORIGIN, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.catalog.repositories import Resolved


class Consistency(Enum):
    """How fresh a read is."""

    LINEARIZABLE = "linearizable"
    """Sees every acknowledged change; needs a majority."""
    LOCAL = "local"
    """Sees the changes applied on this node.
    The read never waits, and its answer is marked as possibly stale."""


@dataclass(slots=True)
class Bounded:
    """Bounded staleness: the read sees every change that was acknowledged at least ``max_age_s``
    before the request arrived."""

    max_age_s: float
    age_s: float = 0.0
    """An upper bound on the age of the answer. This field is set during the read."""

    @property
    def value(self) -> str:
        return f"bounded={self.max_age_s:g}"


ReadConsistency = Consistency | Bounded

ROUND_TRIPS = 4
"""A query may take this many round trips, because it can wait for an earlier query and need a new
connection."""
DELETION_POLL_S = 0.05
"""How often a read checks whether a deletion has its label. A node without a copy learns that only
from the list, ``CLEAR_AFTER_S`` later."""


class Reads:
    """Serves one node's reads."""

    def __init__(
        self, env: Environment, cluster: ClusterView, replicas: Replicas, read_repair: ReadRepair
    ) -> None:
        self._replicas = replicas
        self._catalog = cluster.catalog
        self._locator = cluster.locator
        self._majority = cluster.majority
        self._peers = cluster.peers
        self._clock = env.clock
        self._limit_s = env.config.timing.limit_s
        self._reader = Reader(env, cluster)
        self._read_repair = read_repair
        config = env.config
        self.limiter = ConcurrencyLimiter(
            "reads",
            at_once=config.reads_max,
            at_once_each=config.repository_reads_max,
            waiting=config.reads_waiting_max,
            wait_s=config.turn_wait_s,
            advances=self.has_majority,
        )

    async def read(
        self,
        name: RepositoryName,
        consistency: ReadConsistency,
        at_least: int = 0,
        *,
        client: str = "",
    ) -> Register:
        """Returns the committed value. Its refs may be served at once, and its objects are on this
        disk. ``at_least`` is a version that the reader has already seen. At any consistency, the
        read waits for that version or is refused. ``client``, here and below, is the key for fair
        queueing: ``client_of(who.name)``, or an anonymous client's address.

        Raises:
            RepositoryAbsent, ReadUnavailable, VersionNotReached, Busy.
        """
        return await self._confirmed(
            name, consistency, lambda: self._read(name, consistency, at_least, client), at_least
        )

    async def require_exists(
        self, name: RepositoryName, consistency: ReadConsistency, *, client: str = ""
    ) -> Register:
        """Returns this node's state of the repository, for a response that reveals only whether it
        exists. Peers are queried only if the repository is absent on this node and ``consistency``
        requires certainty.

        Raises:
            RepositoryAbsent, Busy.
            ReadUnavailable: if a read of this consistency would certainly be refused.
        """
        return await self._confirmed(
            name, consistency, lambda: self._check_exists(name, consistency, client)
        )

    def peek(self, name: RepositoryName) -> Register | None:
        """Returns the applied value if the repository is open on this node, without waiting.
        It is for advice, which may be outdated."""
        replica = self._replicas.peek(name.key)
        return replica.applied_register if replica else None

    def has_majority(self, repository: RepoId) -> bool:
        """Whether a majority of the voters is reachable, as far as this node knows. Reads and
        writes give up by themselves if it is silent, so those that still hold a slot are only
        slow."""
        try:
            if replica := self._replicas.peek(repository):
                self._reader.check(replica)
        except ReadUnavailable:
            return False
        return True

    @asynccontextmanager
    async def unless_silent(self, name: RepositoryName, silent_s: float) -> AsyncIterator[None]:
        """Surrounds a linearizable read that a push can do without. Raises ``TimeoutError`` after
        ``silent_s``, unless a majority has answered by then, or this node's copy may be outdated.
        Such a read is worth its usual wait. The time grows with the round trip to the voters."""
        began_at = self._clock.now()
        timer: asyncio.TimerHandle

        def expire() -> None:
            nonlocal timer
            replica = self._replicas.peek(name.key)
            if not replica or replica.may_be_outdated:
                return
            if self._majority.has_answered(replica.voters, began_at):
                return
            round_trip_s = self._peers.heartbeats.slowest_round_trip_s(replica.voters.nodes)
            left_s = began_at + ROUND_TRIPS * round_trip_s - self._clock.now()
            if left_s > 0:
                timer = asyncio.get_running_loop().call_later(left_s + silent_s, expire)
            else:
                deadline.reschedule(0)

        async with asyncio.timeout(None) as deadline:
            timer = asyncio.get_running_loop().call_later(silent_s, expire)
            try:
                yield
            finally:
                timer.cancel()

    async def _confirmed(
        self,
        name: RepositoryName,
        consistency: ReadConsistency,
        read: Callable[[], Awaitable[Register]],
        at_least: int = 0,
    ) -> Register:
        """Read, then check that the name still refers to the same repository (N5).
        A read by ID also finds trashed ones."""
        if not isinstance(name, Resolved):
            return await self._patiently(name, read)
        self._replicas.check()
        may_be_stale = consistency is Consistency.LOCAL and not at_least
        if name.unconfirmed and may_be_stale and self._catalog.loaded:
            name = replace(name, unconfirmed=False)
        await self._confirm(name, consistency)

        try:
            register = await self._patiently(name, read)
            await self._confirm(name, consistency, register.labeled)
        except RepositoryAbsent:
            if consistency is not Consistency.LOCAL:  # a newer repository may have taken the name
                await self._catalog.refresh()
                await self._confirm(name, consistency)
            raise
        return register

    async def _confirm(self, name: Resolved, consistency: ReadConsistency, label: int = 0) -> None:
        """Check that the name is still current.
        If not, the error includes this node's version, as for any refused read."""
        try:
            try:
                await self._catalog.confirm(name, label)
            except RepositoryAbsent:
                if consistency is Consistency.LINEARIZABLE:
                    await self._outlast_deletion(name)
                raise
        except ReadRefused as error:
            error.position = ORIGIN
            if self._catalog.get(name.key):
                with suppress(NodeError):
                    error.position = (await self._replicas.get(name.key)).applied_register.position
            raise

    async def _outlast_deletion(self, name: Resolved) -> None:
        """Waits while the repository is deleted in the list, but has no label yet. A node with an
        older list may still acknowledge a push, so the repository is not absent (N5). Like a write,
        it waits for slow voters, but not for missing ones."""
        give_up_at = self._clock.now() + self._limit_s
        while self._lacks_label(name):
            voters = self._locator.likely_voters(name.key)
            is_stuck = self._peers.outages.lacks(voters.nodes, voters.majority)
            if is_stuck or self._clock.now() >= give_up_at:
                raise ReadUnavailable(f"the repository {name.asked} is being deleted; try again")
            await asyncio.sleep(DELETION_POLL_S)

    def _lacks_label(self, name: Resolved) -> bool:
        listing = self._catalog.get(name.key)
        if not (listing and listing.pending and listing.last) or listing.state == "live":
            return False
        if listing.last.action == "erased" and listing.until_ms:  # it was in the trash
            return False
        known = self.peek(name)
        return known is None or known.labeled <= listing.last.version

    async def _patiently(
        self, name: RepositoryName, read: Callable[[], Awaitable[Register]]
    ) -> Register:
        """Reads again after a short outage."""
        retry = self._peers.outages.retry()
        while True:
            try:
                return await self._despite_repair(name, read)
            except NoMajority as error:
                if not await retry.after(error):
                    raise

    async def _despite_repair(
        self, name: RepositoryName, read: Callable[[], Awaitable[Register]]
    ) -> Register:
        """If this replica is set aside for a repair, waits for the repair and reads again."""
        try:
            return await read()
        except ReadUnavailable as error:
            try:
                if not await self._read_repair.wait_in_service(name.key):
                    raise
            except ReadUnavailable as unrepaired:
                unrepaired.position = error.position
                raise
        return await read()

    async def _read(
        self, name: RepositoryName, consistency: ReadConsistency, at_least: int, client: str
    ) -> Register:
        replica = await self._replicas.get(name.key)
        try:
            if replica.applied >= at_least and self._needs_no_question(replica, consistency):
                return _existing(name, await self._reader.local(replica))

            if consistency is Consistency.LINEARIZABLE:
                read = self._reader.linearizable
            elif isinstance(consistency, Bounded):
                read = self._reader.confirm
                consistency.age_s = 0.0
            else:
                read = self._reader.local
            async with self.limiter.turn(name.key, client):
                # The replica may have been closed during the wait.
                replica = await self._replicas.get(name.key)
                return _existing(name, await read(replica, at_least))
        except ReadUnavailable as error:
            error.position = replica.applied_register.position
            raise

    def _needs_no_question(self, replica: ReplicaHost, consistency: ReadConsistency) -> bool:
        if isinstance(consistency, Bounded):
            age_s = self._reader.age_s(replica, consistency.max_age_s)
            if age_s is not None:
                consistency.age_s = age_s
                return True
        return consistency is Consistency.LOCAL

    async def _check_exists(
        self, name: RepositoryName, consistency: ReadConsistency, client: str
    ) -> Register:
        replica = await self._replicas.get(name.key)
        linearizable = not self._needs_no_question(replica, consistency)
        if not (replica.votes or (replica.has_copy and self._catalog.keeps_read_replica(name.key))):
            at = await self._locator.find(name.key, fresh=linearizable)
            located = Register(name.key, at.voters, at.position, at.exists, at.name, at.head)
            return _existing(name, located)

        try:
            if linearizable:
                self._reader.check(replica)
            register = await self._reader.local(replica)
            if linearizable and not register.exists:
                async with self.limiter.turn(name.key, client):
                    # The replica may have been closed during the wait.
                    replica = await self._replicas.get(name.key)
                    register = await self._reader.linearizable(replica)
        except ReadUnavailable as error:
            error.position = replica.applied_register.position
            raise
        return _existing(name, register)


def _existing(name: RepositoryName, register: Register) -> Register:
    if not register.exists:
        raise RepositoryAbsent(f"repository {name} does not exist", register.position)
    return register
