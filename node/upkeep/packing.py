"""Decides when this node joins the packs of a repository (``joining.py``), and when it looks for strays (``strays.py``).

It goes by the changes that are applied and by the scrub. One node joins: the one that decided the change which made a join due.
The others step in much later, one after another. K8: one join at a time, and it gives way to pushes that queue.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import Protocol

import structlog

from node.counts import Load
from node.latest import Latest
from node.ports.errors import NodeError, RepositoryAbsent
from node.protocol.ids import NodeId, RepoId
from node.protocol.joining import Thresholds, chosen, size_of
from node.protocol.messages import Stage
from node.replica.context import Context
from node.replica.moves import Move
from node.replica.registry import Registry
from node.tasks import Tasks
from node.upkeep.joining import Joining
from node.upkeep.strays import StrayRemoval

TICK_S = 0.25
"""While anything is planned or changes."""
GIVE_WAY_S_MAX = 10.0
"""A join waits so long for the end of a queue of pushes. Beyond that its packs would cost them more than it does."""
JOINED_BYTES_PER_S = 2e6
"""How fast the other nodes expect a join to be."""
RETRY_S, RETRY_S_MAX = 5.0, 3600.0
ROUND_AGAIN_S = 60.0
ROUNDS_MAX = 16
"""Repositories whose strays are removed at once. They mostly wait for git."""
PLANS_MAX = 16_384

log = structlog.get_logger()


@dataclass(slots=True)
class _Plan:
    """When a repository is joined."""

    at: float
    quiet: bool
    """Only because it is quiet: each change puts this off."""
    pause_s: float = RETRY_S


class Pushes(Protocol):
    """Where they wait for their turn."""

    @property
    def load(self) -> Load: ...


class Packing:
    """Of one node."""

    def __init__(self, context: Context, registry: Registry, joining: Joining, pushes: Pushes, tasks: Tasks) -> None:
        self._pushes = pushes
        self._context = context
        self._registry = registry
        self._joining = joining
        self._tasks = tasks
        config, strays = context.config, context.store.strays
        self._thresholds = Thresholds(config.join_packs, config.join_bytes, config.join_quiet_packs, config.pack_bytes_max)
        self._removal = StrayRemoval(context, registry, strays) if strays else None
        self._plans = Latest[RepoId, _Plan](PLANS_MAX)
        self._strays_at = Latest[RepoId, float](PLANS_MAX)
        self._rounds: set[RepoId] = set()
        self._joins: RepoId | None = None

    async def run(self) -> None:
        """Runs until it is cancelled. A node whose git is too old does nothing."""
        moves = self._context.moves
        moves.wanted = self._removal is not None
        while self._removal is not None:
            if not (self._plans or self._strays_at or self._rounds or self._joins):
                await moves.wait()
            await asyncio.sleep(TICK_S)
            for move in moves.take():
                self._plan(move)
                await self._look(move, self._removal)
            if self._registry.open:
                self._begin(self._removal)

    async def check(self, sender: NodeId, message: Stage) -> str:
        """``Joining.check``. A peer is at work, so this node need not step in."""
        if (plan := self._plans.get(message.repository)) is not None:
            plan.at = max(plan.at, self._context.clock.now() + self._patience_s(sum(map(size_of, message.packs))))
        return await self._joining.check(sender, message)

    # ------------------------------------------------------------ planning

    def _plan(self, move: Move) -> None:
        config, register = self._context.config, move.register
        if move.replaced:
            self._plans.pop(register.repository, None)
        plan = self._plans.get(register.repository)
        if not config.join_packs or (plan is not None and not (plan.quiet and move.changed)):
            return
        packs = [each.pack for each in register.packs.values()]
        now = chosen(packs, self._thresholds, quiet=False)
        if not (ever := now or chosen(packs, self._thresholds, quiet=True)):
            self._plans.pop(register.repository, None)
            return
        mine = move.mine if move.filled is None else move.filled
        wait_s = (0 if now else config.join_quiet_s) + (0 if mine else self._patience_s(sum(map(size_of, ever))))
        self._plans[register.repository] = _Plan(self._context.clock.now() + wait_s, quiet=not now)

    def _patience_s(self, size: int) -> float:
        """How long this node leaves a join to another one."""
        config = self._context.config
        return (config.join_quiet_s / 8 + size / JOINED_BYTES_PER_S) * (1 + config.voters.nodes.index(config.me))

    async def _look(self, move: Move, removal: StrayRemoval) -> None:
        with suppress(NodeError):  # whoever has checked the folder reports its damage
            if move.register.exists and (move.replaced or (move.checked and await removal.any_beside(move.register))):
                self._strays_in(move.register.repository, 0.0)

    def _strays_in(self, repository: RepoId, wait_s: float) -> None:
        at = self._context.clock.now() + wait_s
        self._strays_at[repository] = min(at, self._strays_at.get(repository, at))

    # ------------------------------------------------------------ working

    def _begin(self, removal: StrayRemoval) -> None:
        now = self._context.clock.now()
        for repository in [key for key, at in self._strays_at.items() if at <= now and key not in self._rounds]:
            if len(self._rounds) < ROUNDS_MAX:
                del self._strays_at[repository]
                self._rounds.add(repository)
                self._tasks.spawn(self._round(repository, removal))
        if self._joins is None and self._plans:
            repository, plan = min(self._plans.items(), key=lambda item: item[1].at)
            if plan.at + (GIVE_WAY_S_MAX if self._pushes.load.waiting else 0) <= now:
                self._joins = repository
                self._tasks.spawn(self._join(repository, plan))

    async def _join(self, repository: RepoId, plan: _Plan) -> None:
        done = False
        try:
            register = (await self._registry.get(repository)).register
            if packs := chosen(register.needs(0).packs, self._thresholds, quiet=True):
                await self._joining.join(register, packs)
            done = True
        except NodeError as error:
            log.info("packs not joined", repository=repository, reason=str(error))
        finally:
            self._joins = None
            plan.at, plan.pause_s = self._context.clock.now() + plan.pause_s, min(plan.pause_s * 2, RETRY_S_MAX)
            if done and self._plans.get(repository) is plan:
                del self._plans[repository]

    async def _round(self, repository: RepoId, removal: StrayRemoval) -> None:
        wait_s: float | None = min(ROUND_AGAIN_S, self._context.config.replaced_packs_keep_s)
        try:
            wait_s = await removal.round(repository)
        except RepositoryAbsent:
            wait_s = None
        except NodeError as error:
            log.info("replaced packs stay", repository=repository, reason=str(error))
        finally:
            self._rounds.discard(repository)
            if wait_s is not None:
                self._strays_in(repository, wait_s)
