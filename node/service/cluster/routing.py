"""Implements ``ports.Routing``: decides whether this node serves a request, and otherwise which nodes to forward it to."""

import asyncio
import math
from collections.abc import AsyncGenerator
from hashlib import sha256

from node.access.records import REGISTER
from node.access.signed import Form
from node.common.bounded_dict import BoundedDict
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.peers.majority import VotersChanged
from node.ports.errors import Busy, NodeError
from node.ports.routing import current
from node.protocol.model.ids import NodeId, RepoId, TxnId
from node.replica.context import Context
from node.replica.host import ReplicaHost
from node.replica.registry import Registry
from node.service.disk import Disk

TRIES = 3
"""How many voters are offered one request, before and again after the repository is located anew."""
WATCH_S = 0.25
FRESH_BEATS = 1.5
"""A peer that has answered within this many heartbeat intervals is assumed to be reachable without a query."""

SIGNATURE_S = 600
"""How long a signature is valid. It is as tolerant of clocks as an operator's secret."""
USED_MAX = 32_768
_FORM = Form("forwarded", 4)


class NodeRouting:
    """The routing decisions of one node."""

    def __init__(self, context: Context, registry: Registry, writes: ConcurrencyLimiter, disk: Disk) -> None:
        self.stopping = False
        """The node was told to stop, and leaves new requests to other voters."""
        self._context = context
        self._locator = context.locator
        self._registry = registry
        self._writes = writes
        self._disk = disk
        self._used = BoundedDict[str, None](USED_MAX)

    async def pin(self, repository: RepoId, *, read: bool = False) -> bool:
        serves = not self._context.catalog.enabled or await self._serves(repository, read)
        if serves:
            self._locator.pins[repository] += 1
        return serves

    def unpin(self, repository: RepoId) -> None:
        pins = self._locator.pins
        pins[repository] -= 1
        if not pins[repository]:
            del pins[repository]

    async def _serves(self, repository: RepoId, read: bool) -> bool:
        """Whether to serve the request here. Also true if no other node would know better; the handler then refuses it."""
        context, request = self._context, current()
        forwarded, listing = request is not None and request.via is not None, context.catalog.get(repository)
        if (
            (listing is None and not forwarded)
            or repository == REGISTER.key
            or (listing and listing.state in ("erased", "abandoned"))
        ):
            return True
        if context.fence.unrestored(repository):
            context.fence.hasten(repository)
            return False
        try:
            replica = await self._registry.get(repository)
        except NodeError:
            return not forwarded
        if self.stopping and not (request and request.pinned) and self._has_stand_in(replica):
            return False
        if read and not replica.votes and context.keeps_read_replica(repository):
            stuck = self._disk.problem and not context.peers.silent.issuperset(replica.voters.nodes)
            return replica.has_copy and not (replica.aside or stuck or repository in context.transfers.incoming)
        return replica.votes and not (forwarded and (replica.aside or self._overloaded(repository)))

    def _has_stand_in(self, replica: ReplicaHost) -> bool:
        return not self._context.peers.silent.issuperset(replica.voters.others(self._context.config.me))

    async def cut_off(self, repository: RepoId, *, write: bool) -> bool:
        """Whether too few voters are reachable. Heartbeats take seconds to show a cut, so quiet voters are queried."""
        context = self._context
        if not context.catalog.source.known:
            return True
        try:
            replica = await self._registry.get(repository)
            if not replica.votes:
                return False
            voters, peers = replica.voters, context.peers
            others = set(voters.others(context.config.me)) - (peers.suspected if write else peers.silent - peers.late)
            if 1 + len(others) < (context.quorum(repository, voters) if write else voters.majority):
                return True
            if 1 + len(others & self._heard_lately()) < voters.majority:
                await context.majority.answers(voters, replica.status())
        except VotersChanged:
            return False
        except NodeError:
            return True
        return False

    def _heard_lately(self) -> set[NodeId]:
        fresh_s, states = FRESH_BEATS * self._context.config.heartbeat_s, self._context.peers.heartbeats.states()
        return {peer.node for peer in states if peer.last_seen_s is not None and peer.last_seen_s <= fresh_s}

    def _overloaded(self, repository: RepoId) -> bool:
        try:
            self._writes.check(repository)
        except Busy:
            return True
        return bool(self._disk.failed)

    def lags(self, repository: RepoId) -> bool:
        return (replica := self._registry.peek(repository)) is not None and replica.lags

    def defers(self, repository: RepoId) -> bool:
        replica = self._registry.peek(repository)
        if not self._context.catalog.enabled or replica is None or not replica.votes:
            return False
        return self._locator.first(repository, replica.voters.nodes) != self._context.config.me

    async def voters(self, repository: RepoId, *, write: bool) -> AsyncGenerator[NodeId, None]:
        """Yields the nodes to try. All nodes send a repository's writes to the same voter, to avoid competing claims."""
        locator, tried = self._locator, set[NodeId]()
        for node in () if write else self._nearby_read_replicas(repository)[:TRIES]:
            tried.add(node)
            yield node
        if repository in locator.known and (first := self._in_order(repository, write)[:1]) and first[0] not in tried:
            tried.update(first)
            yield first[0]
        for _ in range(2):  # the second round covers a handover that happened meanwhile
            await locator.find(repository)
            for node in [node for node in self._in_order(repository, write) if node not in tried][:TRIES]:
                tried.add(node)
                yield node

    def _in_order(self, repository: RepoId, write: bool) -> list[NodeId]:
        context, voters = self._context, self._locator.known.get(repository)
        live = (context.peers.others - context.peers.silent).intersection(voters.nodes if voters else ())
        ranked = self._locator.ranked(repository, live)
        return ranked if write else sorted(ranked, key=self._distance)

    def _nearby_read_replicas(self, repository: RepoId) -> list[NodeId]:
        """Returns the live read replicas that are nearer than the repository's home, nearest first."""
        catalog, peers = self._context.catalog, self._context.peers
        live = peers.others - peers.silent
        if not (replicas := live.intersection(catalog.read_replicas(repository))):
            return []
        home = min(map(self._distance, live.intersection(catalog.wanted(repository))), default=(math.inf, True))
        ranked = self._locator.ranked(repository, replicas)
        return sorted((node for node in ranked if self._distance(node) < home), key=self._distance)

    def _distance(self, node: NodeId) -> tuple[float, bool]:
        """Returns a sort key. Within a region only the zone counts, so that random latency does not defeat caching."""
        nodes = self._context.nodes
        if nodes.region_of(node) != nodes.region:
            return self._context.peers.heartbeats.round_trip_s(node), True
        return 0.0, nodes.records[node].zone != nodes.records[self._context.config.me].zone

    async def silence(self, node: NodeId, seconds: float) -> None:
        peers, clock = self._context.peers, self._context.clock
        heard_at = clock.now()
        while clock.now() - heard_at <= seconds + WATCH_S / 2:
            await asyncio.sleep(WATCH_S)
            if node not in peers.heartbeats.unanswering:
                heard_at = clock.now()

    def url(self, node: NodeId) -> str:
        return self._context.nodes.records[node].url

    def sign(self, to: NodeId, content: bytes) -> tuple[str, TxnId]:
        context, txn = self._context, self._context.entropy.txn_id()
        me, cluster = context.config.me, context.config.cluster
        words = (me, to, txn, sha256(content).hexdigest())
        return _FORM.seal(words, cluster, me, self._now_s + SIGNATURE_S, context.signer.sign), txn

    def verify(self, signature: str, content: bytes) -> tuple[NodeId, TxnId] | None:
        config = self._context.config
        match _FORM.open(signature, config.cluster, self._now_s, self._context.signer.verify):
            case [sender, config.me, txn, digest] if digest == sha256(content).hexdigest() and txn not in self._used:
                self._used[txn] = None
                return NodeId(sender), TxnId(txn)
        return None

    @property
    def _now_s(self) -> int:
        return self._context.peers.heartbeats.wall_ms() // 1000
