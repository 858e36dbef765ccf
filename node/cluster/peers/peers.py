"""The interface to the other nodes. Sends queries, and tracks which peers to wait for and which
answers to count.

Every query from this node to another goes through here, and every protocol request through
``outbox``. So the circuit breakers and the retry budget count all of them. A query that a breaker
does not admit fails at once, as if the connection had been refused. Message kinds outside
``GUARDED`` always pass. These are heartbeats, which detect recovery, and the queries that a node
must make before it may serve requests. So does a download from a peer that is waiting for it.

Two sets define which nodes to skip. This node does not wait for a ``suspected`` node's vote, or
query a ``silent`` node.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from typing import Any, cast

import structlog

from node.cluster.peers.breaker import SLOW_S, Breakers
from node.cluster.peers.clocks import ClusterClock
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.heartbeats import STALLED_S, Heartbeats, PeerState
from node.cluster.peers.identity import CONFLICT_S, ClusterIdentity
from node.cluster.peers.keepalives import KeepaliveSender
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.outages import Outages
from node.cluster.peers.outbox import DOUBT_S, Outbox
from node.cluster.peers.pod_addresses import PodAddresses
from node.cluster.peers.retry_budget import RetryBudget
from node.cluster.peers.router import Router
from node.cluster.peers.shared_queries import SharedQueries
from node.common.jobs import Supervisor
from node.common.ports.errors import NoAnswer, PeerUnreachable, StorageError, TransportError
from node.common.ports.journal import Journal
from node.common.ports.system import Clock
from node.common.ports.transport import Answers, Direct
from node.common.tasks import cancel_all
from node.common.timeouts import timeout_without_progress
from node.config import Config
from node.protocol.features import Feature
from node.protocol.messages import (
    AnyDownload,
    Condition,
    Download,
    History,
    Ping,
    Pong,
    PushQuery,
    Query,
    SnapshotWanted,
    Stage,
    Staged,
    StageFile,
    StoreFiles,
    Summaries,
    Transaction,
)
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import quorum
from node.protocol.recovery.epochs import JournalEpoch
from node.protocol.recovery.founding import cluster_id, foreign
from node.protocol.recovery.incarnations import newest
from node.protocol.wire import DirectRequest

GUARDED = (
    Query,
    History,
    SnapshotWanted,
    Summaries,
    Stage,
    StageFile,
    StoreFiles,
    Transaction,
    PushQuery,
    Download,
)
QUICK = (Ping, Query, Transaction)
"""Request types that are answered immediately by a healthy peer.
Only these requests are used to detect slow peers."""
ALIVE_S = 0.5
COPY_CHECK_S = 0.5
"""How long a new process of a peer waits while the peer's URL is asked.
It must be less than ``membership.HELLO_S``."""

log = structlog.get_logger()


class Peers:
    """The peers of one node.
    Also implements ``ports.Direct``, so that request monitoring is transparent to callers."""

    def __init__(
        self,
        config: Config,
        nodes: Nodes,
        local_clock: Clock,
        direct: Direct,
        router: Router,
        journal: Journal,
        epochs: SeenEpochs,
        budget: RetryBudget,
        supervisor: Supervisor,
        identity: ClusterIdentity,
    ) -> None:
        self.nodes = nodes
        self.epochs = epochs
        self.identity = identity
        self.router = router
        self.transport = router.transport
        self._config = config
        self._direct = direct
        self._budget = budget
        self.others = frozenset(nodes.others)
        self.pongs: dict[NodeId, Pong] = {}
        """Each peer's last answer to a heartbeat. It is kept when the peer fails or is removed."""
        self.network_is_faulty = False
        """The verdict of ``health/sick_network.py`` on this node's own links."""
        self._copied_at: dict[NodeId, float] = {}
        self._offering = Counter[NodeId]()
        self._levels = journal.levels
        self._shared: dict[tuple[NodeId, type, float], SharedQueries] = {}
        self._pings: dict[NodeId, asyncio.Task[bool]] = {}
        self._on_suspicion: list[Callable[[frozenset[NodeId]], None]] = []
        self._on_pongs: list[Callable[[NodeId, Pong], None]] = []
        router.far = self._far()
        self.clock = clock = ClusterClock(local_clock, nodes, self)
        self.outages = Outages(config, clock, self.others)
        self.heartbeats = Heartbeats(
            config=config,
            nodes=nodes,
            peers=self,
            clock=clock,
            journal=journal,
            seen=epochs,
            supervisor=supervisor,
            on_change=self._changed,
            on_pong=self._on_pong,
        )
        self._breakers = Breakers(
            self.others,
            needed=self._needed(),
            suspected=lambda: self.heartbeats.suspected | router.unroutable,
            on_change=self._changed,
        )
        self.outbox = Outbox(clock, router, epochs, self._breakers, budget, self.heartbeats)
        self.keepalives = KeepaliveSender(direct)
        self.pod_addresses = PodAddresses(nodes, clock)

    def subscribe_to_suspicion(self, changed: Callable[[frozenset[NodeId]], None]) -> None:
        """``changed`` is called with ``suspected`` whenever that set may have changed."""
        self._on_suspicion.append(changed)

    def subscribe_to_pongs(self, answered: Callable[[NodeId, Pong], None]) -> None:
        """``answered`` is called with each answer to a heartbeat, in the order of subscription."""
        self._on_pongs.append(answered)

    def on_nodes_changed(self) -> None:
        self.clock.on_nodes_changed()
        before = self.others
        self.others = frozenset(self.nodes.others)
        self.router.set_peers(self.nodes.others)
        self.router.far = self._far()
        self._breakers.set_peers(self.nodes.others, needed=self._needed())
        self.heartbeats.on_nodes_changed()
        for node in self.nodes.others:
            self.doubt(node)  # the next heartbeat carries the list
        if self.others != before:
            self._changed()

    def _far(self) -> frozenset[NodeId]:
        nodes = self.nodes
        return frozenset(
            peer for peer in self.others if not nodes.region == nodes.region_of(peer) == nodes.home
        )

    @property
    def well(self) -> bool:
        return self._breakers.closed and not self.router.without_broker

    @property
    def troubled(self) -> frozenset[NodeId]:
        """The peers to ping until they recover.
        A peer that lost the broker counts only if this node is connected."""
        if self.transport.up:
            return self._breakers.troubled | self.router.without_broker
        return self._breakers.troubled

    def _needed(self) -> int:
        """How many nodes must be up to guarantee a write quorum for every repository, regardless of
        which nodes are down."""
        rule = self._config.quorum
        copies = self.nodes.copies
        votes = int(rule) if rule.isdecimal() else quorum(copies, rule)
        return len(self.nodes.members) - copies + votes

    # ------------------------------------------------------------ which to wait for

    @property
    def suspected(self) -> frozenset[NodeId]:
        """The suspected peers. This node does not wait for their votes (C8)."""
        return self.heartbeats.suspected | self._breakers.open | self.router.unroutable

    @property
    def on_fallback(self) -> tuple[NodeId, ...]:
        """The peers that this node reaches over HTTP, because one of the two ends has lost its
        broker connection."""
        return tuple(sorted(self.router.without_broker - self.suspected))

    @property
    def silent(self) -> frozenset[NodeId]:
        """The peers that are not worth querying.
        Losing its broker does not make a peer silent, since queries use HTTP."""
        return self.heartbeats.unanswering | self._breakers.open

    @property
    def late(self) -> frozenset[NodeId]:
        """The ``silent`` peers that do answer, but slowly.
        They are queried as a last resort if no other peer answers."""
        return self._breakers.open & (self._breakers.late - self.heartbeats.unanswering)

    @property
    def conditions(self) -> dict[NodeId, Condition]:
        """The last reported condition of each peer that is not silent."""
        live = self.others - self.silent
        return {
            peer: pong.condition
            for peer, pong in self.pongs.items()
            if pong.condition and peer in live
        }

    @property
    def without_home_s(self) -> float:
        """How long this node has had no contact with a majority of the home region."""
        members = self.nodes.members_of(self.nodes.home)
        peers_needed = len(members) // 2
        if self._config.me not in members:
            peers_needed += 1
        return self.heartbeats.unheard_s(peers_needed, members)

    def doubt(self, node: NodeId) -> None:
        """Pings ``node`` now, for example because a request to it failed."""
        self.heartbeats.doubt(node)

    def may_repeat(self) -> bool:
        """Whether the retry budget has room for one more retry."""
        return self._budget.try_spend()

    def states(self) -> tuple[PeerState, ...]:
        """Returns the peers' states for /health.
        A peer with an open circuit is suspected even if it answers heartbeats."""
        return tuple(map(self._with_circuit, self.heartbeats.states()))

    def _with_circuit(self, peer: PeerState) -> PeerState:
        if peer.node in self._breakers.open and peer.state == "alive":
            return replace(peer, state="suspected", reason=self._breakers.reason(peer.node))
        return peer

    def missing_quorum(self, voters: Collection[NodeId], quorum: int) -> str:
        """Returns the refusal of a write for which too many of these voters are suspected, or an
        empty string."""
        gone = sorted(self.suspected.intersection(voters))
        alive = len(voters) - len(gone)
        if alive >= quorum:
            return ""
        named = ", ".join(map(self.describe_unreachable, gone))
        return f"quorum not reachable ({alive}/{quorum}): {named}; nothing was sent"

    def declined(self, node: NodeId) -> None:
        """Records that a peer has not stored a write's data.
        Slow peers that the quorum now needs are no longer suspected."""
        self._breakers.declined(node, self.clock.now())

    def take_recovered(self, skipped: set[NodeId]) -> NodeId | None:
        """Removes and returns a peer that is no longer suspected. A peer is suspected for being
        slow only while others answer, so it can take the place of one that has just failed."""
        node = min(skipped - self.suspected, default=None)
        skipped -= {node}
        return node

    def describe_unreachable(self, node: NodeId) -> str:
        cause = self.suspicion_causes().get(node)
        return f"{node} unreachable ({cause})" if cause else f"{node} unreachable"

    def suspicion_causes(self) -> dict[NodeId, str]:
        """Returns why peers are suspected although they answer heartbeats."""
        causes = {}
        heartbeats = self.heartbeats
        for node in self.suspected.intersection(heartbeats.heard):
            if node in heartbeats.unanswering:
                causes[node] = "it is up, but not a voting member yet"
            elif node in heartbeats.suspected | self.router.unroutable:
                causes[node] = "the broker is down, and its version has no HTTP fallback"
            else:
                causes[node] = "it is up, but requests to it fail or are slow"
        return causes

    def _on_pong(self, peer: NodeId, pong: Pong) -> None:
        unroutable = self.router.unroutable
        self.router.on_pong(peer, pong)
        if self.router.unroutable != unroutable:
            self._changed()
        if pong.outposts and (
            self.heartbeats.suspected or any(each.unsent for each in pong.outposts)
        ):
            # This node needs fresh reports to decide when its clients stop using an outpost.
            self.heartbeats.watch(peer)
        self.pongs[peer] = pong
        if pong.pods:
            for moved in self.pod_addresses.on_pong(pong, self.heartbeats.heard):
                self.doubt(moved)
        for answered in self._on_pongs:
            answered(peer, pong)

    def _changed(self) -> None:
        log.info("suspected peers changed", suspected=sorted(self.suspected))
        self.heartbeats.mark_active()
        self.heartbeats.reconsider()
        self.outages.update(self.others, self.suspected)
        for changed in self._on_suspicion:
            changed(self.suspected)

    async def watch_transport(self) -> None:
        """Report when the transport goes up or down, which changes the set of reachable voters.
        Runs until cancelled."""
        was_up = False
        while True:
            up = self.transport.up
            # A stopping node must not blame its peers.
            if up != was_up and not self.outbox.stopping:
                log.info("transport changed", up=up, detail=self.transport.detail)
                self._changed()
                if up:
                    # The answers show which peers have reconnected to the broker.
                    self.heartbeats.announce()
                was_up = up
            await self.transport.turned()

    # ------------------------------------------------------------ querying peers

    async def request[Reply](
        self, to: NodeId, message: DirectRequest[Reply], *, timeout_s: float
    ) -> Reply:
        """Sends a query over direct HTTP. A reply of the wrong kind counts as no answer
        (``protocol/wire.py``). A read's ``Query`` waits beyond ``timeout_s`` while the peer answers
        heartbeats."""
        if isinstance(message, GUARDED):
            self._check(to)
        ping = isinstance(message, Ping)
        sent: DirectRequest[Any] = message
        if isinstance(message, Ping):
            sent = self.pod_addresses.added_to(message)
        else:
            self._budget.earn()

        asked_at = self.clock.instant() if ping else None
        with self._watched(to, quick=isinstance(message, QUICK), ping=ping):
            if isinstance(message, Query):
                limit_s = max(timeout_s, self._config.read_timeout_s)
                async with self.while_alive(to, timeout_s, limit_s):
                    reply = await self._direct.request(to, sent, timeout_s=limit_s)
            else:
                reply = await self._direct.request(to, sent, timeout_s=timeout_s)

        if isinstance(reply, Staged) and not reply.ok:
            self.heartbeats.report_stall(to)
        if isinstance(reply, Pong) and asked_at:
            refusal = await self.observe(to, reply)
            self.epochs.set_reached(to, None if refusal else reply.epoch)
            if refusal:
                raise PeerUnreachable(refusal)
            self.clock.observe(to, reply.at_ms, reply.time, asked_at)
            if reply.voucher:
                await self.identity.keep_voucher(to, reply.voucher)
        return cast(Reply, reply)

    async def request_shared[Reply](
        self, to: NodeId, message: DirectRequest[Reply], *, timeout_s: float
    ) -> Reply:
        """Like ``request``, but concurrent queries of one kind travel together. Use it for queries
        that are usually answered at once and briefly. ``direct_server.py`` lists the kinds."""
        if not self._levels.current.allows(Feature.SHARED_REQUESTS):
            return await self.request(to, message, timeout_s=timeout_s)
        key = to, type(message), timeout_s
        if key not in self._shared:
            self._shared[key] = SharedQueries(self, to, timeout_s, eager=False)
        return cast(Reply, await self._shared[key].query(message))

    @asynccontextmanager
    async def while_alive(
        self, peer: NodeId, silence_s: float, limit_s: float
    ) -> AsyncIterator[None]:
        """Limits the wait for ``peer``.
        Raises ``NoAnswer`` if it answers no heartbeat for ``silence_s``, or at the limit."""
        began_at = self.clock.now()

        def is_alive() -> bool:
            now = self.clock.now()
            # An idle or a large cluster would ping the peer too seldom.
            self.heartbeats.mark_active()
            self.heartbeats.watch(peer)
            recent_s = silence_s * 0.9
            return now - began_at < recent_s or self.heartbeats.answered_since(peer, now - recent_s)

        try:
            async with timeout_without_progress(silence_s / 4, limit_s, is_alive):
                yield
        except TimeoutError as error:
            raise NoAnswer(
                f"no answer from {peer} within {self.clock.now() - began_at:.1f} s"
            ) from error

    async def answers_ping(self, peer: NodeId, timeout_s: float) -> bool:
        try:
            await self.request(peer, self.heartbeats.ping(peer), timeout_s=timeout_s)
        except TransportError:
            return False
        return True

    async def is_alive(self, peer: NodeId) -> bool:
        """Whether the peer answers a ping within ``ALIVE_S``. Concurrent callers share the ping."""
        ping = self._pings.get(peer)
        if ping is None or ping.done():
            ping = self._pings[peer] = asyncio.create_task(self.answers_ping(peer, ALIVE_S))
        await asyncio.wait([ping])
        return not ping.cancelled() and ping.result()

    async def is_copy(self, peer: NodeId, ping: Ping) -> bool:
        """Whether the sender only copies the peer, which answers at its URL (I9)."""
        if not (ping.copy or (ping.epoch and await self._is_elsewhere(peer, ping.epoch))):
            return False
        if peer not in self.copied:
            log.warning("copy of a peer refused", peer=peer)
        self._copied_at[peer] = self.clock.now()
        return True

    async def _is_elsewhere(self, peer: NodeId, epoch: JournalEpoch) -> bool:
        """A new process is usually the peer's successor, so the URL is asked again. It is also
        asked before an outdated process is told to rejoin."""
        seen = self.epochs.of(peer)
        superseded = newest(self.epochs.incarnations, peer) > epoch.incarnation
        outdated = superseded or bool(seen and epoch.answers_behind(seen))
        if peer in self.others and (outdated or self.epochs.is_elsewhere(peer, epoch)):
            ping = self.heartbeats.ping(peer)
            # The probe has no epoch, so that the peer does not check it in turn.
            probe = Ping(member_record=ping.member_record, levels=ping.levels)
            with suppress(TransportError):
                await self.request(peer, probe, timeout_s=COPY_CHECK_S)
        return self.epochs.is_elsewhere(peer, epoch)

    @property
    def copied(self) -> list[NodeId]:
        """The peers of which a copy has recently sent a heartbeat."""
        return sorted(
            peer for peer, at in self._copied_at.items() if self.clock.now() - at < CONFLICT_S
        )

    async def observe(self, peer: NodeId, heartbeat: Ping | Pong) -> str:
        """Learns a peer's cluster and its list of nodes.
        Returns why the heartbeat must be ignored, or an empty string (I1)."""
        if heartbeat.member_record is None:
            return ""
        founders = heartbeat.member_record.founders
        if heartbeat.epoch is None:
            if foreign(self.identity.founders, founders):
                return "it belongs to another cluster"
            return ""

        try:
            same = await self.identity.compare(peer, founders, self.clock.now())
        except StorageError as error:
            if not self.identity.founders:
                return f"the cluster ID cannot be stored: {error}"
            same = True  # this node already knows its cluster, so the failed write is harmless
        self.epochs.set_admitted(peer, heartbeat.epoch, same and bool(founders))
        if not same:
            return (
                f"it belongs to cluster {cluster_id(founders)}, and this node to {self.identity.id}"
            )
        await self.nodes.observe(peer, heartbeat)
        return ""

    async def query_batch(
        self, to: NodeId, queries: Collection[DirectRequest[Any]], *, timeout_s: float
    ) -> Answers:
        first = next(iter(queries))
        if isinstance(first, GUARDED):
            self._check(to)
        self._budget.earn()
        if not isinstance(first, Query):
            with self._watched(to, quick=False, ping=False):
                return await self._direct.query_batch(to, queries, timeout_s=timeout_s)
        with self._watched(to, quick=True, ping=False):
            limit_s = max(timeout_s, self._config.read_timeout_s)
            async with self.while_alive(to, timeout_s, limit_s):
                return await self._direct.query_batch(to, queries, timeout_s=limit_s)

    @contextmanager
    def offered_by(self, peer: NodeId) -> Iterator[None]:
        """Admits downloads from ``peer``, which has asked this node to fetch a write's data.
        It is the only source, and its circuit may still be open if it has just restarted."""
        self._offering[peer] += 1
        try:
            yield
        finally:
            self._offering[peer] -= 1

    async def download(
        self, to: NodeId, message: AnyDownload, *, stall_s: float
    ) -> AsyncGenerator[bytes]:
        """Download bytes of a pack or a large file, over direct HTTP."""
        if not self._offering[to]:
            self._check(to)
        self._budget.earn()
        self.heartbeats.watch(to)
        chunks = self._direct.download(to, message, stall_s=stall_s)
        stop_reporting = self.report_stalls(to)
        try:
            async with aclosing(chunks):  # type: ignore[type-var]
                async for chunk in chunks:
                    yield chunk
        finally:
            stop_reporting()

    def report_stalls(self, to: NodeId) -> Callable[[], None]:
        """Reports a request to ``to`` as stalled, unless the returned function is called soon."""
        return repeating(STALLED_S, lambda: self.heartbeats.report_stall(to))

    async def stop(self) -> None:
        await self.keepalives.stop()
        await cancel_all(list(self._pings.values()))
        for queries in list(self._shared.values()):
            await queries.close()
        await self._direct.stop()

    def _check(self, to: NodeId) -> None:
        if not self._breakers.admits(to):
            reason = self._breakers.reason(to) or "its circuit breaker is half-open"
            raise PeerUnreachable(f"{to} is skipped for now: {reason}")

    @contextmanager
    def _watched(self, to: NodeId, *, quick: bool, ping: bool) -> Iterator[None]:
        """Reports the duration and result of one query to the circuit breakers."""
        breakers = self._breakers
        began_at = self.clock.now()
        stop_timing = None
        if quick:
            stop_timing = repeating(SLOW_S, lambda: breakers.slow(to, began_at, self.clock.now()))
        stop_pinging = None
        if self.heartbeats.large and not ping:
            stop_pinging = repeating(DOUBT_S, lambda: self.heartbeats.check(to))
        stop_reporting = None
        if not ping:
            breakers.began(to)
            stop_reporting = self.report_stalls(to)

        try:
            yield
        except TransportError as error:
            breakers.failed(to, error.sentence, began_at, self.clock.now())
            self.heartbeats.mark_active()
            self.heartbeats.check(to)
            if ping:
                self.clock.lose(to)
                self.epochs.set_reached(to, None)
                self.pod_addresses.on_failure(to)
            elif isinstance(error, NoAnswer):
                self.heartbeats.report_stall(to)
            raise
        else:
            now = self.clock.now()
            breakers.answered(to, now - began_at if quick else 0.0, now, ping=ping)
        finally:
            if not ping:
                breakers.ended(to)
            for stop in (stop_timing, stop_pinging, stop_reporting):
                if stop is not None:
                    stop()


def repeating(every_s: float, do: Callable[[], None]) -> Callable[[], None]:
    """Call ``do`` every ``every_s`` seconds, until the returned function is called."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def again() -> None:
        nonlocal timer
        timer = loop.call_later(every_s, again)
        do()

    timer = loop.call_later(every_s, again)
    return lambda: timer.cancel()
