"""The steps common to repacks and garbage collections: build a pack locally, have a quorum verify
it, and only then propose it (K2).

Verifying during the vote is too late: an accepted change must be finished (C3), so rejecting it
could block the repository.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

import structlog

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.distribute import Distributor
from node.common.ports.errors import DiskFull, NodeError, PackRefused
from node.common.ports.packing import Repacker
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Submitted
from node.protocol.messages import Stage
from node.protocol.model.change import ChangeKind, Needs, PackRef, Request
from node.protocol.model.ids import ORIGIN, Position, RepoId
from node.protocol.model.lfs import LfsUpdate
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.protocol.unset import UNSET, Unset
from node.records.access.records import SYSTEM

BEHIND_S = 5.0
"""How long a node waits for a required version to reach its disk."""

log = structlog.get_logger()


class NotReplaced(NodeError):
    """No pack was replaced."""


class Interrupted(NodeError):
    """The pack that this node was building is not needed any more."""


@dataclass(slots=True)
class _Making:
    """The pack that this node is building."""

    register: Register
    replaces: frozenset[str]
    marked: int
    """For a garbage collection, the version of its mark. For a repack, 0."""
    limit: asyncio.Timeout
    why_ended: str = ""

    def interrupt(self, why: str) -> None:
        if not self.why_ended:
            self.why_ended = why
            self.limit.reschedule(0)


class PackReplacement:
    """Builds, verifies and proposes the packs of this node's repacks and garbage collections.
    Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        distributor: Distributor,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._replicas = replicas
        self._distributor = distributor
        self._making: _Making | None = None

    @property
    def repacker(self) -> Repacker:
        if (repacker := self._storage.store.repacker) is None:
            raise NotReplaced("this node cannot read packs")
        return repacker

    async def make[T](
        self,
        kind: ChangeKind,
        register: Register,
        packs: Sequence[PackRef],
        checked: Callable[[], Awaitable[T]],
    ) -> T:
        """Waits until ``register`` is on disk. Then calls ``checked``, which builds or verifies a
        replacement for ``packs``. A failure triggers a check for damage. Calls to this method must
        not overlap (K8)."""
        marked = register.marked if kind is ChangeKind.SWEEP else 0
        left_bytes = self._storage.store.free_bytes() - sum(map(size_of, packs))
        if left_bytes < self._env.config.free_bytes_min:
            raise DiskFull("there is not enough free disk space")
        reachable = set(register.voters.nodes) - self._cluster.peers.suspected
        if len(reachable) < self._cluster.nodes.quorum(register.repository, register.voters):
            raise NotReplaced("no quorum is reachable")

        await self._on_disk_at(register, register.position.version)
        replaces = frozenset(pack.name for pack in packs)
        making = _Making(register, replaces, marked, asyncio.timeout(None))
        self._making = making
        try:
            async with making.limit:
                return await checked()
        except TimeoutError:
            raise Interrupted(making.why_ended) from None
        except NodeError as error:
            self._storage.damage_signs.add(register, str(error))
            raise
        finally:
            self._making = None

    def moved(self, register: Register) -> None:
        """Handles a change to the repository: cancels the pack being built if the voters would now
        refuse it."""
        making = self._making_in(register.repository)
        if making is None or register.position.version <= making.register.position.version:
            return
        if self._env.config.me not in register.voters.nodes:
            making.interrupt("the repository has moved")
        elif register.marked > making.register.marked:
            making.interrupt("a new sweep has begun")
        elif any(name not in register.packs for name in making.replaces):
            making.interrupt("its packs are gone")

    def _making_in(self, repository: RepoId) -> _Making | None:
        if self._making and self._making.register.repository == repository:
            return self._making
        return None

    async def propose(
        self,
        kind: ChangeKind,
        register: Register,
        pack: PackRef,
        replaces: tuple[str, ...],
        checked: Callable[[], Awaitable[None]] | None = None,
        part: Literal["piece", "rest"] | Unset = UNSET,
    ) -> None:
        """Proposes a pack that was built from ``register``. Calls ``checked`` once a quorum has
        verified the pack. If a garbage collection runs in pieces, an intermediate piece is an
        ordinary update that replaces no packs. See ``Stage.part``."""
        version = register.position.version
        marked = register.marked if kind is ChangeKind.SWEEP else 0
        store = self._storage.store
        needs = Needs(register.repository, Position(sys.maxsize, pack.sha256), (pack,))
        # Peers reuse their local copy of the pack.
        parent = register.repository if part and pack.name in register.packs else ""
        try:
            # This pins the staged pack, so that other writes cannot evict it while peers verify.
            await store.missing(needs)
            # The voters may have changed meanwhile (P15).
            current = (await self._replicas.get(register.repository)).register
            problem = await self._distributor.on_peers(
                current,
                (pack,),
                lambda _: None,
                replaces=replaces,
                version=version,
                marked=marked,
                parent=parent,
                part=part,
            )
            if problem:
                raise NotReplaced(problem)
            if checked is not None:
                await checked()

            if part == "piece":
                kind = ChangeKind.UPDATE
                replaces = ()
            elif kind is ChangeKind.SWEEP:  # a marked pack may have been pushed again
                replica = await self._replicas.get(register.repository)
                replaces = replica.register.marked_packs or replaces
            await self.submit(kind, register, (pack,), replaces)
        finally:
            await store.discard(needs)

    async def submit(
        self,
        kind: ChangeKind,
        register: Register,
        packs: tuple[PackRef, ...] = (),
        replaces: tuple[str, ...] = (),
        keeps_from: int = 0,
        lfs: LfsUpdate | None = None,
    ) -> None:
        """Submits a maintenance change with this node as its author."""
        config = self._env.config
        txn = self._env.entropy.txn_id()
        at_ms = self._env.clock.wall_ms()
        request = Request(
            txn=txn,
            actor=SYSTEM,
            node=config.me,
            at_ms=at_ms,
            packs=packs,
            replaces=replaces,
            marked=register.marked,
            keeps_from=keeps_from,
            lfs=lfs,
        )
        if kind is ChangeKind.UPDATE:
            request = replace(request, dropped=register.dropped)
        replica = await self._replicas.get(register.repository)
        submitted = Submitted.timed(kind, request, config.timing, self._env.clock.now())
        outcome = await replica.submit(replace(submitted, after=register.deleted_at_version))
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise NotReplaced(f"{outcome.kind.value}: {outcome.reason}")

    async def check(
        self, sender: str, message: Stage, check: Callable[[Register, Stage], Awaitable[None]]
    ) -> str:
        """Verifies a peer's staged pack.
        Returns the reason for rejecting the pack, or an empty string. Never raises."""
        making = self._making_in(message.repository)
        if (
            making
            and message.marked >= making.marked
            and not making.replaces.isdisjoint(message.replaces)
        ):
            # Otherwise the check would wait for an unneeded pack.
            making.interrupt(f"{sender} finished first")
        problem = await self._flaw(sender, message, check)
        if problem:
            await self._storage.store.discard(Needs(message.repository, ORIGIN, message.packs))
        return problem

    async def _flaw(
        self, sender: str, message: Stage, check: Callable[[Register, Stage], Awaitable[None]]
    ) -> str:
        if len(message.packs) != 1:
            return "this node checks one pack at a time"
        try:
            replica = await self._replicas.get(message.repository)
            register = await self._on_disk_at(replica.register, message.version)
            await check(register, message)
        except PackRefused as error:
            log.error(
                "joined pack refused", repository=message.repository, peer=sender, reason=str(error)
            )
            self._storage.damage_signs.add(register, str(error))
            return str(error)
        except NodeError as error:
            return str(error) or type(error).__name__
        return ""

    async def newest_on_disk(self, register: Register) -> Register:
        """Waits until the repository's newest version is on disk, and returns its register."""
        replica = await self._replicas.get(register.repository)
        return await self._on_disk_at(register, replica.register.position.version)

    async def _on_disk_at(self, register: Register, version: int) -> Register:
        """Waits until ``version`` or a later one is on disk, and returns the on-disk register."""
        replica = await self._replicas.get(register.repository)
        applied = await replica.wait_applied(version, BEHIND_S)
        written = applied and await replica.write_out(version, BEHIND_S)
        if not written or replica.aside:
            raise NotReplaced(
                str(replica.aside or f"version {version} is not on this node's disk yet")
            )
        return replica.disk_register
