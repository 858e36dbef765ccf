"""Sends the events of all hooks, in rounds. On a node without hooks the sender sleeps until a hook
is added.

A round queues the changed repositories (``follower.py``), and asks their voters for the delivery
progress (cursors). Each repository's preferred voter (C7) sends the remaining events, once a
majority of the voters has reported its cursors. If two nodes both consider themselves preferred, an
event is sent twice. Cursors are keyed by id, whereas hook patterns apply to the current name.

Push mirrors are scheduled in the same way. They have slots of their own, because an update can take
hours. Mail is scheduled as one more webhook (``mail/hook.py``).
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from math import inf

import structlog
from msgspec import structs

from node.cluster.peers.choice import Alive, as_preferred_writer, is_chosen
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.fair_shares import FairShares
from node.common.ports.errors import NodeError
from node.common.ports.hooks import HookEdges
from node.common.ports.mirrors import Cause, MirrorFailed
from node.common.ports.reception import Reception
from node.common.tasks import Tasks
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors, MirrorReport
from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.unset import UNSET
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import Hook
from node.records.access.hooks.mirrors import has_mirrors
from node.records.access.terms import Term
from node.records.catalog.restoration import held_back, holds_webhooks
from node.service.delivery.backlog import Backlog, Comparison, Kind, id_of
from node.service.delivery.backlogs import Backlogs, hook_of, oldest_events
from node.service.delivery.cursors import Cursors
from node.service.delivery.delivery import AccessRecords, Delivery, Superseded
from node.service.delivery.exchange import Exchange
from node.service.delivery.follower import Follower
from node.service.delivery.mail.delivery import MailDelivery
from node.service.delivery.mail.hook import MAIL, is_mail, mail_hook
from node.service.delivery.mail.mailer import Mailer
from node.service.delivery.mirrors.comparisons import Comparisons
from node.service.delivery.mirrors.delivery import MirrorDelivery
from node.service.delivery.mirrors.reports import reports_of, undecided
from node.service.delivery.outboxes import Unfinished
from node.service.delivery.pauses import Pauses

ROUND_S = 0.5
AT_ONCE = 16
"""The slots for deliveries. Each is charged to the hook's creator (``fair_shares.py``)."""
FAILING_AT_ONCE = 8
"""Failing hooks have this lower limit, so hanging receivers cannot use every slot."""
MIRRORS_AT_ONCE = 8
FAILING_MIRRORS_AT_ONCE = 4
"""The same two limits for the updates of mirrors."""
REPORT_S = 1.5
"""How long a report on mirrors waits for this node to read the newest changes."""
UPKEEP_S = 60.0
"""The interval at which a node stores its checkpoint, and looks for the cursors of removed
hooks."""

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
        self.mirrors = MirrorDelivery(env, storage, cluster, replicas, access, edges)
        self.mailer = Mailer(env, cluster, edges.mail)
        self.mail = MailDelivery(env, storage, cluster, replicas, access, self.mailer)
        self.has_mirrors = False
        """Whether the last round has found any mirror."""
        self.backlogs = Backlogs()
        self._cursors = Cursors(edges.file)
        self._pauses = Pauses()
        self.exchange = Exchange(env, cluster.peers, self._cursors, self.backlogs, self._pauses)
        self._follower = Follower(
            env, storage.journal, cluster, replicas, access, self._cursors, self.backlogs
        )
        self._comparisons = Comparisons(
            env, storage.journal, cluster.catalog, access, self.backlogs
        )
        self._records_changed = records_changed
        self._env = env
        self._cluster = cluster
        self._replicas = replicas
        self._access = access
        self._receivers = edges.receivers
        self._tasks = Tasks()
        self._ready: list[Backlog] = []
        """The backlogs with events that may be sent in this round.
        The hook that sent most recently comes last."""
        self._sending: list[Backlog] = []
        """The backlog of each delivery in progress."""
        self._has_hooks = False
        self._follows = False
        """Whether the last round has read the journal."""
        self._following = asyncio.Lock()
        """Held while the follower reads, which a round and a report both make it do."""
        self._upkeep_at = 0.0

    async def run(self) -> None:
        """Runs until cancelled."""
        while True:
            self._records_changed.clear()
            for backlog in self._ready:
                backlog.turns.clear()
            self._ready = []
            try:
                if not await self._follow():
                    await self._records_changed.wait()
                    continue
                await self._round()
                self._follows = True
                await self._upkeep()
            except NodeError as error:  # the journal's failures are reported where they happen
                self._follows = False
                log.debug("hooks are tried again in the next round", error=str(error))
            await self._cursors.save()
            await asyncio.sleep(ROUND_S)

    async def close(self) -> None:
        """Call this after ``run`` has ended."""
        self._ready = []
        await self._tasks.end()
        await self._receivers.close()
        await self.mirrors.close()
        await self.mailer.close()
        await self._cursors.save()
        if self._has_hooks:
            with suppress(NodeError):
                await self._follower.save()

    def oldest_s(self, kind: Kind = "webhook") -> float | None:
        """Returns the seconds since this node learned of the oldest undelivered event, or ``None``
        if it knows of none, but cannot look for new ones."""
        oldest_s = self.backlogs.oldest_s(self._env.clock.now(), kind)
        is_informed = self._follows if self._has_hooks else self._access.known
        if kind == "mirror" and self.has_mirrors and self._follower.is_scanning:
            is_informed = False
        return oldest_s if oldest_s or is_informed else None

    def mail_trouble(self) -> str:
        """Returns why mail waits, as this node or a peer has last found, or an empty string."""
        waiting = (each for each in self.backlogs.waiting(None) if each.kind == "mail")
        return next((each.trouble or each.peer_trouble for each in waiting), "")

    def failing_mirrors(self) -> Counter[Cause]:
        """Counts the mirrors that are behind, by why this node does not update them."""
        counts = Counter[Cause]()
        for backlog in self.backlogs.waiting(None):
            if backlog.hook.is_mirror:
                hold = self.mirrors.hold(backlog.name, backlog.hook)
                failures = [hold] if hold else (each for each, _ in backlog.failures.values())
                counts.update({each.cause for each in failures})
        return counts

    async def page(self, asked: HookCursors) -> HookCursorPage:
        """Answers a peer's query."""
        if asked.with_mirrors:
            return await self._mirror_page(asked)
        self._follower.asked(asked.events or ())
        return self._with_status(await self.exchange.page(asked), asked)

    def status(self, hook_ids: Sequence[str]) -> HookCursorPage:
        """Returns this node's undelivered events and failures, for display."""
        question = HookCursors(with_waiting=True, hook_ids=tuple(hook_ids))
        return self._with_status(HookCursorPage(), question)

    async def statuses(self, hook_ids: Sequence[str]) -> Sequence[HookCursorPage]:
        """Like ``status``, but asks all live peers."""
        if not hook_ids:
            return ()
        return await self.exchange.ask_all(HookCursors(with_waiting=True, hook_ids=tuple(hook_ids)))

    @property
    def senders(self) -> frozenset[NodeId]:
        """The nodes among which each repository's sender is chosen."""
        unanswering = self._cluster.peers.heartbeats.unanswering
        return (self.exchange.known_peers - unanswering) | {self._env.config.me}

    async def mirror_pages(
        self, hook_ids: Sequence[str], *, compare: bool = False
    ) -> dict[NodeId, HookCursorPage]:
        """Returns the answer of each node that knows what these mirrors lack. With ``compare``,
        the nodes first begin to compare them with their targets."""
        question = HookCursors(tuple(hook_ids), with_mirrors=True, compare=compare or UNSET)
        live = self.exchange.known_peers - self._cluster.peers.silent
        asking = self.exchange.ask(dict.fromkeys(live, question))
        own, pages = await asyncio.gather(self.page(question), asking)
        pages[self._env.config.me] = own
        return {node: page for node, page in pages.items() if isinstance(page.mirrors, tuple)}

    async def _mirror_page(self, asked: HookCursors) -> HookCursorPage:
        """Reads the newest records and changes first. Otherwise a mirror would look current for up
        to a round after a push. The page is empty if this node cannot tell."""
        following = self._tasks.spawn(self._follow_newest(asked.hook_ids if asked.compare else ()))
        await asyncio.wait([following], timeout=REPORT_S)
        is_informed = following.done() and not following.cancelled() and following.result()
        if not is_informed or self._follower.is_scanning:
            return HookCursorPage()
        return HookCursorPage(
            mirrors=self.known_mirror_reports(asked.hook_ids),
            undecided=tuple(undecided(self.backlogs.waiting(asked.hook_ids))) or UNSET,
        )

    def known_mirror_reports(self, hook_ids: Sequence[str]) -> tuple[MirrorReport, ...]:
        """Returns what these mirrors lacked in this node's last round."""
        return tuple(reports_of(self.backlogs.waiting(hook_ids), self._env.clock.now()))

    async def _follow_newest(self, compared: Sequence[str] = ()) -> bool:
        def is_mine(repository: RepoId, voters: VoterSet) -> bool:
            return self._is_sender(repository, voters, self.exchange.known_peers)

        with suppress(NodeError):
            if await self._access.try_refresh() and await self._follow():
                for hook_id in compared:
                    await self._comparisons.begin(hook_id, is_mine, self._follower.sequence)
                return True
        return False

    async def copy_cursors(self, repository: RepoId, voters: Collection[NodeId]) -> bool:
        """Fetches the cursors of a repository that is moving to this node.
        Returns whether any of the ``voters`` answered."""
        deleted_at = (await self._replicas.get(repository)).register.deleted_at_version
        hooks = hook_rights.covering(self._access.state, repository, deleted_at)
        if mail := mail_hook(self._access.state.lists):
            hooks[MAIL] = mail
        hook_ids = tuple(id_of(*each) for each in hooks.items())
        if not hook_ids:
            return True
        question = HookCursors(
            hook_ids=hook_ids, events=tuple((hook_id, repository, 0) for hook_id in hook_ids)
        )
        answered = await self.exchange.ask_all(question, voters)
        await self._cursors.save()
        return bool(answered)

    async def test(self, name: str, hook: Hook) -> Reception:
        """Sends a test event, even if the hook is paused. Success ends the pause."""
        reception = await self.delivery.test(name, hook)
        if reception.ok:
            self._pauses.end(id_of(name, hook), self._now_ms())
        return reception

    def paused(self, hook_id: str) -> str:
        """Returns why the hook's events wait, or an empty string."""
        if holds_webhooks(self._cluster.catalog.lists):
            return held_back("events wait")
        return self._pauses.reason(hook_id, self._now_ms())

    def _obstacle(self, backlog: Backlog) -> str:
        """Returns why this node cannot send to a hook, or an empty string."""
        if backlog.kind == "mail":
            return self.mailer.obstacle()
        if not backlog.hook.is_mirror:
            return self.delivery.obstacle(backlog.hook)
        if self.mirrors.suspects_rollback:
            return "this node is checking whether the cluster was rolled back"
        return str(self.mirrors.hold(backlog.name, backlog.hook) or "")

    def _now_ms(self) -> int:
        return self._env.clock.wall_ms()

    def _with_status(self, page: HookCursorPage, asked: HookCursors) -> HookCursorPage:
        backlogs = self.backlogs.waiting(asked.hook_ids)
        backlogs = [backlog for backlog in backlogs if not backlog.hook.is_mirror]
        troubles = ((each.id, self._obstacle(each) or each.trouble) for each in backlogs)
        page = structs.replace(
            page,
            troubles=tuple(each for each in troubles if each[1]),
            pauses=self._pauses.of(asked.hook_ids),
            sends_mail=self.mailer.is_configured if any(map(is_mail, asked.hook_ids)) else UNSET,
        )
        if asked.with_waiting:
            return structs.replace(page, waiting=oldest_events(backlogs, self._env.clock.now()))
        return page

    # ------------------------------------------------------------ between rounds

    async def _follow(self) -> bool:
        """Queues the repositories that have changed. Returns whether the cluster has any hook."""
        async with self._following:
            if not await self._follow_hooks():
                return False
            self._replicas.check()
            await self._follower.follow()
            return True

    async def _follow_hooks(self) -> bool:
        """Returns whether the cluster has any hook.
        It opens the file for the first hook, and empties it after the last."""
        has_hooks = any(self._access.state.find(Term.KIND, "hook"))
        self.has_mirrors = has_hooks and has_mirrors(self._access.state)
        has_hooks = has_hooks or mail_hook(self._access.state.lists) is not None
        if has_hooks and not self._has_hooks:
            await self._follower.resume()
        if self._has_hooks and not has_hooks:
            self.backlogs.clear()
            self._follower.begin_again()
            await self._follower.save()
            await self._cursors.save()
            while await self._cursors.prune(self._may_exist):
                continue
        self._has_hooks = has_hooks
        return has_hooks

    async def _upkeep(self) -> None:
        now = self._env.clock.now()
        if now >= self._upkeep_at:
            self._upkeep_at = now + UPKEEP_S
            async with self._following:
                await self._follower.save()
            await self._cursors.prune(self._may_exist)

    def _may_exist(self, hook_id: str) -> bool:
        access = self._access
        return not access.known or bool(access.state.unreadable or hook_of(access.state, hook_id))

    # ------------------------------------------------------------ sending

    async def _round(self) -> None:
        examined = self.backlogs.examine(self._access.state, self._env.clock.now())
        if not examined:
            return

        alive = self.exchange.known_peers - self._cluster.peers.heartbeats.unanswering
        pages = await self.exchange.ask(self._questions(examined, alive))
        troubles = [dict(page.troubles) for page in pages.values()]
        for backlog in examined:
            backlog.peer_trouble = next(
                filter(None, (each.get(backlog.id) for each in troubles)), ""
            )

        due = self._due(examined, alive, pages)
        # Refresh after reading the journal (``Delivery.deliver``).
        if due and await self._access.try_refresh():
            for backlog, turns in due.items():
                backlog.turns.extend(turns)
            self._ready = sorted(due, key=lambda backlog: backlog.sent_at)
            self._start()

    def _questions(
        self, examined: Mapping[Backlog, list[RepoId]], alive: frozenset[NodeId]
    ) -> dict[NodeId, HookCursors]:
        """Asks for each event's cursor. In a large cluster, only the repository's voters are asked,
        and its former voters, who may have delivered the event. While a hook is paused, all peers
        are asked, because a test through any node ends that."""
        events = defaultdict[NodeId, list[tuple[str, RepoId, int]]](list)
        hooks = defaultdict[NodeId, set[str]](set)
        large = self._cluster.peers.heartbeats.large
        for backlog, repositories in examined.items():
            for repository in repositories:
                waiting = backlog.waiting[repository]
                asked = alive & waiting.copy.holders if large else alive
                for peer in asked:
                    events[peer].append((backlog.id, repository, waiting.version))
                    hooks[peer].add(backlog.id)
            if self.paused(backlog.id):
                for peer in alive:
                    hooks[peer].add(backlog.id)
        return {
            peer: HookCursors(hook_ids=tuple(sorted(ids)), events=tuple(events[peer]))
            for peer, ids in hooks.items()
        }

    def _due(
        self,
        examined: Mapping[Backlog, list[RepoId]],
        alive: frozenset[NodeId],
        pages: Mapping[NodeId, HookCursorPage],
    ) -> dict[Backlog, list[tuple[RepoId, int]]]:
        without_mail = {node for node, page in pages.items() if page.sends_mail is False}
        now = self._env.clock.now()
        due = {}
        for backlog, page in examined.items():
            if self.paused(backlog.id) or self._obstacle(backlog):
                continue
            senders = alive - without_mail if backlog.kind == "mail" else alive
            turns = backlog.due(page, partial(self._is_mine, senders, pages.keys()), now)
            if turns:
                due[backlog] = turns
        return due

    def _is_mine(
        self,
        alive: frozenset[NodeId],
        answered: Collection[NodeId],
        repository: RepoId,
        voters: VoterSet,
    ) -> bool:
        has_majority = sum(node in answered for node in voters.nodes) + 1 >= voters.majority
        return has_majority and self._is_sender(repository, voters, alive)

    def _is_sender(self, repository: RepoId, voters: VoterSet, peers: frozenset[NodeId]) -> bool:
        among = (node for node in voters.nodes if node in peers or node == self._env.config.me)
        order = as_preferred_writer(repository)
        return is_chosen(self._cluster.peers, order, among, Alive.ANSWERS_HEARTBEATS)

    def _start(self) -> None:
        """Starts deliveries up to the limits, rotating among the accounts and their hooks."""
        self._fill(AT_ONCE, FAILING_AT_ONCE, mirrors=False)
        self._fill(MIRRORS_AT_ONCE, FAILING_MIRRORS_AT_ONCE, mirrors=True)

    def _fill(self, slots: int, failing_slots: int, *, mirrors: bool) -> None:
        while True:
            sending = [each for each in self._sending if each.hook.is_mirror == mirrors]
            pool = FairShares(slots, (each.hook.by for each in sending))
            failing = FairShares(failing_slots, (each.hook.by for each in sending if each.fails))
            admitted = [
                each
                for each in self._ready
                if each.hook.is_mirror == mirrors and pool.admits(each.hook.by)
            ]
            for backlog in sorted(admitted, key=lambda each: pool.rank(each.hook.by)):
                has_room = not backlog.fails or failing.admits(backlog.hook.by)
                if not has_room or self.paused(backlog.id):
                    continue
                turn = backlog.next_turn()
                if turn:
                    break
            else:
                return
            self._ready.remove(backlog)
            if backlog.turns:
                self._ready.append(backlog)
            backlog.sent_at = self._env.clock.now()
            self._sending.append(backlog)
            self._tasks.spawn(self._run_turn(backlog, *turn))

    async def _run_turn(self, backlog: Backlog, repository: RepoId, version: int) -> None:
        try:
            await self._send(backlog, repository, version)
        except Superseded:
            log.debug(
                "hook event is made again in the next round",
                hook=backlog.name,
                repository=repository,
            )
        except Exception as error:
            ours = not isinstance(error, NodeError)
            if ours or not backlog.trouble:
                log.warning(
                    "hook event not made",
                    hook=backlog.name,
                    repository=repository,
                    error=str(error),
                    exc_info=ours,
                )
            backlog.failed(
                repository,
                f"{self._env.config.me} cannot build an event; see its log",
                self._env.clock.now(),
            )
        finally:
            backlog.sending.discard(repository)
            self._sending.remove(backlog)
        self._start()

    async def _send(self, backlog: Backlog, repository: RepoId, version: int) -> None:
        (cursor,) = (await self._cursors.of([(backlog.id, repository)])).values()
        waiting = backlog.waiting.get(repository)
        comparison = waiting.comparison if waiting else None
        if cursor.seen >= version and not comparison:
            self.backlogs.seen(cursor, self._env.clock.now())
            return
        if backlog.hook.is_mirror:
            await self._update_mirror(backlog, cursor, version, comparison)
            return
        if waiting is None:  # the repository has moved to other nodes
            return
        if backlog.kind == "mail":
            result = await self.mail.deliver(backlog.hook, cursor, version, waiting)
        else:
            result = await self.delivery.deliver(
                backlog.name, backlog.hook, repository, cursor.taken, version, waiting
            )
        if result is None:
            await self.exchange.merge([HookCursor(backlog.id, repository, cursor.taken, version)])
        elif isinstance(result, Unfinished):
            self._unfinished(backlog, repository, version, result)
            if result.progress:
                await self.exchange.merge([replace(cursor, progress=result.progress)])
        elif result.reception.ok:
            backlog.accepted()
            await self.exchange.merge(
                [HookCursor(backlog.id, repository, result.version, result.version)]
            )
        else:
            self._refused(backlog, repository, result.reception)

    def _unfinished(
        self, backlog: Backlog, repository: RepoId, version: int, result: Unfinished
    ) -> None:
        for ref, reception in result.receptions.items():
            if not reception.ok:
                self._refused(backlog, repository, reception, ref=ref)
        if any(reception.ok for reception in result.receptions.values()):
            backlog.accepted()
        paused_up_to = inf if result.outbox.is_receiver_down else version
        backlog.left_events(repository, paused_up_to, result.outbox.pause)
        if result.receptions:
            backlog.rest(repository, self._env.clock.now())

    def _refused(
        self, backlog: Backlog, repository: RepoId, reception: Reception, **logged: RefName
    ) -> None:
        if not backlog.trouble:
            log.warning(
                "hook event not taken",
                hook=backlog.name,
                repository=repository,
                reason=reception.summary,
                **logged,
            )
        backlog.refused(repository, reception.summary, self._env.clock.now())
        self._pauses.refused(backlog.id, reception, self._now_ms())

    async def _update_mirror(
        self, backlog: Backlog, cursor: HookCursor, version: int, comparison: Comparison | None
    ) -> None:
        repository = cursor.repository
        mirror = backlog.hook
        try:
            taken = await self.mirrors.deliver(backlog.name, mirror, cursor, version, comparison)
        except MirrorFailed as error:
            failure = error.with_traceback(None)
        except NodeError as error:
            failure = MirrorFailed(
                Cause.NODE_FAILED, f"{self._env.config.me} cannot read the repository: {error}"
            )
        except Superseded:
            raise
        except Exception as error:
            if not backlog.failures:
                log.warning(
                    "hook event not made", hook=backlog.name, error=str(error), exc_info=True
                )
            failure = MirrorFailed(Cause.NODE_FAILED, f"{self._env.config.me} failed; see its log")
        else:
            backlog.accepted()
            if comparison:  # its cursor may not advance
                backlog.seen(repository, version, self._env.clock.now())
                if not comparison.has_failed:
                    self._comparisons.on_equal(backlog.name, mirror)
            await self.exchange.merge(
                [HookCursor(backlog.id, repository, taken, max(taken, version))]
            )
            return

        if failure.progress:
            await self.exchange.merge([replace(cursor, progress=failure.progress)])
        if mirror != backlog.hook:
            raise Superseded
        earlier, _ = backlog.failures.get(repository, (None, 0))
        if earlier is None or earlier.cause is not failure.cause:
            log.warning(
                "mirror not updated",
                hook=backlog.name,
                repository=repository,
                code=failure.cause.value,
                reason=str(failure),
            )
        backlog.mirror_failed(repository, version, failure, self._env.clock.now())
        if failure.retry_after_s:
            reception = Reception(0, str(failure), failure.retry_after_s)
            self._pauses.refused(backlog.id, reception, self._now_ms())
