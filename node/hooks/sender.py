"""Sends the events of all hooks, in rounds. On a node without hooks the sender sleeps until a hook is added.

A round reads the changed repositories from the journal, and the delivery progress (cursors) from the peers. Each repository's
preferred voter (C7) sends the remaining events, once a majority of the voters has reported its cursors. If two nodes both
consider themselves preferred, an event is sent twice. Cursors are keyed by id, whereas hook patterns apply to the current name.

A receiver can pause its hook: ``Retry-After`` pauses it for the given time, and 410 pauses it until a test succeeds. Events
wait meanwhile. Nodes report pauses to each other, and keep them in memory only.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from http import HTTPStatus
from itertools import islice

import structlog
from msgspec import structs

from node.access.hooks import Hook, patterns_of
from node.access.records import SYSTEM
from node.common.tasks import Tasks
from node.hooks.backlog import Backlog, id_of
from node.hooks.cursors import Cursors
from node.hooks.delivery import AccessRecords, Delivery, Superseded
from node.hooks.exchange import Exchange
from node.ports.errors import NodeError
from node.ports.hooks import HookEdges, Reception
from node.ports.journal import Held
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors, HookPause
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import preferred
from node.replica.parts import ClusterView, Environment, Storage
from node.replica.replicas import Replicas

ROUND_S = 0.5
AT_ONCE, FAILING_AT_ONCE = 16, 8
"""The maximum number of concurrent deliveries. Failing hooks have a lower limit, so hanging receivers cannot use every slot."""
SUMMARY_PAGE = 256
EXAMINED_MAX = 1000
"""The maximum number of waiting repositories examined per round, across all hooks. Avoids blocking the event loop."""
COUNTED_MAX, COUNTED_TOTAL_MAX = 100, 10_000
"""When hooks are listed, at most this many repositories with pending events are counted: per hook, and in total."""

log = structlog.get_logger()


class Sender:
    """Schedules and sends the webhook events of one node."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        access: AccessRecords,
        records_changed: asyncio.Event,
        edges: HookEdges,
    ) -> None:
        self.delivery = Delivery(env, storage, cluster, replicas, access, edges)
        self.exchange = Exchange(cluster.peers, self._cursor, self._merge_pause)
        self.backlogs: dict[str, Backlog] = {}
        """The backlogs by hook id. The hook that sent most recently comes last."""
        self._records_changed = records_changed
        self._env, self._journal, self._cluster = env, storage.journal, cluster
        self._replicas = replicas
        self._access = access
        self._receivers = edges.receivers
        self._cursors = Cursors(edges.file)
        self._tasks = Tasks()
        self._sending = 0
        self._hooks: Mapping[str, Hook] = {}
        self._by_pattern: Mapping[str, list[Backlog]] = {}
        self._voters: dict[RepoId, VoterSet] = {}
        """The voters of each waiting repository."""
        self._handed_over = False
        """Whether a repository with waiting events got new voters. A former voter may have delivered those events."""
        self._read = 0, 0
        """The journal's incarnation and the last sequence number read. A rejoin reuses sequence numbers, so both are needed."""

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            self._records_changed.clear()
            if self._access.snapshot.hooks != self._hooks:
                await self._follow_hooks(self._access.snapshot.hooks)
            if not self._hooks:
                await self._records_changed.wait()
                continue
            try:
                await self._round()
            except NodeError as error:  # the journal's failures are reported where they happen
                log.debug("hooks are tried again in the next round", error=str(error))
            await self._cursors.save()
            await asyncio.sleep(ROUND_S)

    async def close(self) -> None:
        """Call this after ``run`` has ended."""
        self.backlogs = {}
        await self._tasks.end()
        await self._receivers.close()
        await self._cursors.save()

    def oldest_s(self) -> float:
        """Returns the seconds since this node learned of the oldest undelivered event."""
        now = self._env.clock.now()
        firsts = (next(iter(backlog.waiting.values())) for backlog in self.backlogs.values() if backlog.waiting)
        return max((now - waiting.since_at for waiting in firsts), default=0.0)

    def page(self, asked: HookCursors) -> HookCursorPage:
        """Answers a peer's query for cursors."""
        waiting = (backlog for backlog in self.backlogs.values() if backlog.waiting)
        troubles = ((backlog.id, self.delivery.obstacle(backlog.hook) or backlog.trouble) for backlog in waiting)
        pauses = tuple(backlog.pause for backlog in self.backlogs.values() if backlog.pause.at_ms)
        page = structs.replace(self._cursors.page(asked), troubles=tuple(each for each in troubles if each[1]), pauses=pauses)
        return structs.replace(page, waiting=self.waiting()) if asked.with_waiting else page

    def waiting(self) -> tuple[tuple[str, RepoId, float], ...]:
        """Returns this node's oldest undelivered events, as (hook, repository, age in seconds)."""
        now, count = self._env.clock.now(), min(COUNTED_MAX, COUNTED_TOTAL_MAX // (len(self.backlogs) or 1))
        return tuple(
            (backlog.id, repository, now - each.since_at)
            for backlog in self.backlogs.values()
            for repository, each in islice(backlog.waiting.items(), count)
        )

    async def copy_cursors(self, voters: Collection[NodeId]) -> bool:
        """Fetches the cursors for a repository that is moving to this node. Returns whether any of the ``voters`` answered."""
        live = self.exchange.able.intersection(voters) - self._cluster.peers.silent
        if not self._access.snapshot.hooks:
            return True
        answered = await self.exchange.fetch_cursors(live, self._cursors.hooks_digest)
        await self._cursors.save()
        return bool(answered)

    async def test(self, name: str, hook: Hook) -> Reception:
        """Sends a test event, even if the hook is paused. Success ends the pause."""
        reception = await self.delivery.test(name, hook)
        if reception.ok and (backlog := self.backlogs.get(id_of(name, hook))):
            backlog.set_pause(self._now_ms(), 0, "")
        return reception

    def paused(self, backlog: Backlog) -> str:
        """Returns why the receiver has paused the hook, or an empty string."""
        return backlog.pause.reason and backlog.paused(self._now_ms())

    def _merge_pause(self, pause: HookPause) -> None:
        if backlog := self.backlogs.get(pause.hook):
            backlog.merge_pause(pause)

    def _now_ms(self) -> int:
        return self._env.clock.wall_ms()

    # ------------------------------------------------------------ queueing

    async def _follow_hooks(self, hooks: Mapping[str, Hook]) -> None:
        kept = {(backlog.name, backlog.hook): backlog for backlog in self.backlogs.values()}
        backlogs = [kept.get((name, hook)) or Backlog(name, hook) for name, hook in hooks.items()]
        pauses = [backlog.pause for backlog in self.backlogs.values()]  # a hook stays paused when a repository is renamed
        self.backlogs, self._by_pattern = {backlog.id: backlog for backlog in backlogs}, defaultdict(list)
        for backlog in backlogs:
            for pattern in backlog.hook.repos:
                self._by_pattern[pattern].append(backlog)
        for pause in pauses:
            self._merge_pause(pause)
        await self._cursors.keep(frozenset(self.backlogs))
        self.exchange.begin_again()
        self._hooks, self._read = hooks, (0, 0)

    async def _follow_journal(self) -> None:
        journal = self._journal
        incarnation = journal.identity.incarnation
        sequence = self._read[1] if self._read[0] == incarnation else 0
        more = sequence < journal.sequence
        while more:
            sequence, rows = await journal.changed(sequence, SUMMARY_PAGE)
            if self._cluster.catalog.enabled:  # the names must be as recent as these rows; a later rename adds its own row
                await self._cluster.catalog.refresh()
            for row in rows:
                self._moved(row)
            self._read, more = (incarnation, sequence), len(rows) == SUMMARY_PAGE

    def _moved(self, row: Held) -> None:
        repository, version = row.repository, row.position.version
        voters = row.voters or VoterSet((self._env.config.me,))  # send the event even if the row is damaged
        if self._env.config.me not in voters.nodes:
            for backlog in self.backlogs.values() if self._voters.pop(repository, None) else ():
                backlog.forget(repository)
            return
        if self._cluster.catalog.lists.home_id(repository) != repository:
            # Pushes to an outpost are reported once they reach the home repository.
            return
        name = self._cluster.catalog.name_of(repository).lower()
        for pattern in () if name.startswith(f"{SYSTEM}/") else patterns_of(name):
            for backlog in self._by_pattern.get(pattern, ()):
                if version > self._cursors.of(backlog.id, repository).seen:
                    backlog.moved(repository, version, self._env.clock.now())
                    self._handed_over |= self._voters.get(repository, voters) != voters
                    self._voters[repository] = voters

    def _cursor(self, cursors: Iterable[HookCursor]) -> None:
        for cursor in self._cursors.merge(cursors):
            if backlog := self.backlogs.get(cursor.hook):
                backlog.seen(cursor.repository, cursor.seen, self._env.clock.now())

    # ------------------------------------------------------------ sending

    async def _round(self) -> None:
        for backlog in self.backlogs.values():
            backlog.turns.clear()
        self._replicas.check()
        await self._follow_journal()
        if not any(backlog.waiting for backlog in self.backlogs.values()):
            self._voters.clear()
            return
        alive = self.exchange.able - self._cluster.peers.heartbeats.unanswering
        due = self._due(alive, await self.exchange.fetch_cursors(self._concerned(alive), self._cursors.hooks_digest))
        if any(due.values()) and await self._access.try_refresh():  # refresh after reading the journal (``Delivery.deliver``)
            for backlog, turns in due.items():
                backlog.turns.extend(turns)
            self._start()

    def _concerned(self, alive: frozenset[NodeId]) -> frozenset[NodeId]:
        """Returns the peers to ask for cursors. In a large cluster, those are the voters of the repositories with waiting
        events. While a hook is paused, all peers are asked, because a test through any node may end the pause."""
        backlogs, handed_over, self._handed_over = self.backlogs.values(), self._handed_over, False
        if not self._cluster.peers.heartbeats.large or handed_over or any(map(self.paused, backlogs)):
            return alive
        waiting = islice((repository for backlog in backlogs for repository in backlog.waiting), EXAMINED_MAX + 1)
        sets = [self._voters[repository].nodes for repository in waiting]
        return alive if len(sets) > EXAMINED_MAX else alive.intersection(node for nodes in sets for node in nodes)

    def _due(self, alive: frozenset[NodeId], answered: set[NodeId]) -> dict[Backlog, list[tuple[RepoId, int]]]:
        me, now = self._env.config.me, self._env.clock.now()

        def mine(repository: RepoId) -> bool:
            voters = self._voters[repository]
            return (
                len(answered.intersection(voters.nodes)) + 1 >= voters.majority
                and preferred(repository, voters, (me, *alive)) == me
            )

        busy = [backlog for backlog in self.backlogs.values() if backlog.waiting and not self.delivery.obstacle(backlog.hook)]
        return {backlog: backlog.due(mine, now, EXAMINED_MAX // len(busy)) for backlog in busy if not self.paused(backlog)}

    def _start(self) -> None:
        """Starts deliveries up to the limits, rotating among the hooks."""
        while self._sending < AT_ONCE:
            room = sum(len(backlog.sending) for backlog in self.backlogs.values() if backlog.fails) < FAILING_AT_ONCE
            for backlog in self.backlogs.values():
                if (room or not backlog.fails) and not self.paused(backlog) and (turn := backlog.next_turn()):
                    break
            else:
                return
            self.backlogs[backlog.id] = self.backlogs.pop(backlog.id)
            self._sending += 1
            self._tasks.spawn(self._run_turn(backlog, *turn))

    async def _run_turn(self, backlog: Backlog, repository: RepoId, version: int) -> None:
        try:
            await self._send(backlog, repository, version)
        except Superseded:
            log.debug("hook event is made again in the next round", hook=backlog.name, repository=repository)
        except Exception as error:
            ours = not isinstance(error, NodeError)
            if ours or not backlog.trouble:
                log.warning("hook event not made", hook=backlog.name, repository=repository, error=str(error), exc_info=ours)
            backlog.failed(repository, f"{self._env.config.me} cannot build an event; see its log", self._env.clock.now())
        finally:
            backlog.sending.discard(repository)
            self._sending -= 1
        self._start()

    async def _send(self, backlog: Backlog, repository: RepoId, version: int) -> None:
        taken = self._cursors.of(backlog.id, repository).taken
        result = await self.delivery.deliver(backlog.name, backlog.hook, repository, taken, version)
        if result is None:
            self._cursor([HookCursor(backlog.id, repository, taken, version)])
        elif (reception := result.reception).ok:
            backlog.accepted()
            self._cursor([HookCursor(backlog.id, repository, result.version, result.version)])
        else:
            if not backlog.trouble:
                log.warning("hook event not taken", hook=backlog.name, repository=repository, reason=reception.summary)
            backlog.refused(repository, reception.summary, self._env.clock.now())
            now_ms = self._now_ms()
            if reception.status == HTTPStatus.GONE:
                backlog.set_pause(now_ms, None, f"{reception.summary}: paused until gitquorum hook test succeeds")
            elif seconds := reception.retry_after_s:
                backlog.set_pause(
                    now_ms, now_ms + int(1000 * seconds), f"{reception.summary}, and asked to wait {seconds:.0f} s"
                )
