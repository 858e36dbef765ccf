"""Decides whether this node serves a client's request or forwards it, and chooses the nodes to
forward it to.

A node without a copy must forward. A degraded node (``degradation.py``) prefers to: it offers the
request to its *stand-ins*, the voters in a better condition, and serves the request itself if none
accepts. A request is never forwarded twice.
"""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Self

from cachetools import FIFOCache

from node.cluster.peers.fencing import Fence
from node.cluster.peers.heartbeats import STALLED_S
from node.cluster.peers.majority import VotersChanged
from node.cluster.peers.outages import Retry
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import Busy, NodeError
from node.protocol.model.ids import NodeId, RepoId, TxnId, as_forwarded
from node.records.access.credentials.signed import Form
from node.records.access.records import ACCESS_REPOSITORY
from node.service.health.degradation import Cause, Degradation
from node.service.health.disk import Disk

TRIES = 3
"""The number of voters tried per round.
If all fail, the repository is located again and a second round follows."""
WATCH_S = 0.25
FRESH_BEATS = 1.5
"""A peer that has answered within this many heartbeat intervals is assumed to be reachable, and is
not probed."""

SIGNATURE_S = 600
"""How long a signature is valid, by the recipient's time.
Forwarding therefore works even if the clocks disagree."""
USED_MAX = 32_768
_FORM = Form("forwarded", 4)


class Elsewhere(Exception):
    """This node does not serve the repository. The front end catches this exception and forwards
    the whole request, so the handler's work so far must be safe to repeat. It is not a
    ``NodeError``, since handlers turn those into refusals."""

    def __init__(
        self,
        repository: RepoId,
        *,
        read: bool = False,
        node: NodeId | None = None,
        stand_ins: Sequence[NodeId] = (),
        unchecked: bool = False,
    ) -> None:
        """``read`` means that a read replica can serve the request. If ``node`` is set, only that
        node can serve it. If ``stand_ins`` are given, only they are tried, and this node can still
        serve the request if they all refuse it. ``unchecked`` means that this node has neither
        resolved the request's name nor checked its rights."""
        super().__init__(f"this node has no copy of {repository}")
        self.read = read
        self.node = node
        self.stand_ins = stand_ins
        self.unchecked = unchecked
        self.repository = repository


class NodeRouting:
    """The routing decisions of one node."""

    def __init__(
        self,
        env: Environment,
        fence: Fence,
        cluster: ClusterView,
        transfers: Transfers,
        replicas: Replicas,
        writes: ConcurrencyLimiter,
        disk: Disk,
        degradation: Degradation,
    ) -> None:
        self.stopping = False
        """Whether the node is shutting down. If so, it forwards new requests to other voters."""
        self._env = env
        self._fence = fence
        self._cluster = cluster
        self._transfers = transfers
        self._locator = cluster.locator
        self._replicas = replicas
        self._writes = writes
        self._disk = disk
        self._degradation = degradation
        self._used = FIFOCache[str, None](USED_MAX)

    async def pin(self, repository: RepoId, *, read: bool = False) -> bool:
        """Pins the repository if this node serves it, and returns whether it did. If ``read`` is
        set, a read replica qualifies too. The node keeps a pinned copy until ``unpin`` is called,
        even if a handover replaces the node."""
        serves = await self._serves(repository, read)
        if serves:
            self._locator.pins[repository] += 1
        return serves

    def unpin(self, repository: RepoId) -> None:
        pins = self._locator.pins
        pins[repository] -= 1
        if not pins[repository]:
            del pins[repository]

    async def _serves(self, repository: RepoId, read: bool) -> bool:
        """Whether to handle the request on this node.
        If no other node could serve it, it is handled (and refused) here."""
        request = current()
        forwarded = request is not None and request.via is not None
        listing = self._cluster.catalog.get(repository)
        if listing is None and (request is None or request.resolves_name):
            return True
        if repository == ACCESS_REPOSITORY.key:
            return True
        if listing and listing.state in ("erased", "abandoned"):
            return True

        if self._fence.unrestored(repository):
            self._fence.hasten(repository)
            return False
        try:
            replica = await self._replicas.get(repository)
        except NodeError:
            return not forwarded

        if self.stopping and not (request and request.pinned) and self._has_live_peer(replica):
            return False
        if read and not replica.votes and self._cluster.catalog.keeps_read_replica(repository):
            peers = self._cluster.peers
            stuck = self._disk.problem and not peers.silent.issuperset(replica.voters.nodes)
            if not replica.has_copy or replica.aside or stuck:
                return False
            return repository not in self._transfers.incoming
        if not replica.votes:
            return False
        if forwarded:
            return not (replica.aside or self._overloaded(repository))
        return True

    def _has_live_peer(self, replica: ReplicaHost) -> bool:
        return not self._cluster.peers.silent.issuperset(replica.voters.others(self._env.config.me))

    def stand_ins(
        self, repository: RepoId, *, read: bool = False, waited_s: float = 0.0
    ) -> list[NodeId]:
        """Returns the nodes that would serve the repository better than this one, best first. A
        healthy node has none. Every node has the access records. A read replica that is behind
        keeps its reads, as it must fetch the same data anyway."""
        replica = self._replicas.peek(repository)
        cause = self._degradation.cause_for(replica, waited_s)
        if cause is None:
            return []
        if repository == ACCESS_REPOSITORY.key:
            # The node that resolves a name chooses between home and an outpost by its own region.
            nodes = self._cluster.nodes.members_of(self._cluster.nodes.region)
            read = True
        elif replica is None:
            nodes = ()
        else:
            nodes = replica.voters.nodes if replica.votes or cause is not Cause.BEHIND else ()
        return self._best_first(repository, self._degradation.better(cause, nodes), write=not read)

    async def wait_while_stalled(self) -> None:
        await self._degradation.slow_disk.wait_while_stalled()

    @property
    def knows_rights(self) -> bool:
        """Whether this node can resolve names and check rights without waiting for its disk."""
        replica = self._replicas.peek(ACCESS_REPOSITORY.key)
        current = (
            self._cluster.catalog.source.known
            and replica is not None
            and not replica.may_be_outdated
        )
        return current and self._degradation.cause is not Cause.BUILDING_INDEX

    async def cut_off(self, repository: RepoId, *, write: bool) -> bool:
        """Whether too few voters are reachable.
        Heartbeats take seconds to reveal a partition, so silent voters are probed."""
        if not self._cluster.catalog.source.known:
            return True
        try:
            replica = await self._replicas.get(repository)
            if not replica.votes:
                return False
            voters = replica.voters
            peers = self._cluster.peers
            unreachable = peers.suspected if write else peers.silent - peers.late
            others = set(voters.others(self._env.config.me)) - unreachable
            needed = self._cluster.nodes.quorum(repository, voters) if write else voters.majority
            if 1 + len(others) < needed:
                return True
            if 1 + len(others & self._heard_lately()) < voters.majority:
                await self._cluster.majority.answers(voters, replica.status())
        except VotersChanged:
            return False
        except NodeError:
            return True
        return False

    def _heard_lately(self) -> set[NodeId]:
        fresh_s = FRESH_BEATS * self._env.config.heartbeat_s
        states = self._cluster.peers.heartbeats.states()
        return {
            peer.node
            for peer in states
            if peer.last_seen_s is not None and peer.last_seen_s <= fresh_s
        }

    def _overloaded(self, repository: RepoId) -> bool:
        try:
            self._writes.check(repository)
        except Busy:
            return True
        return bool(self._disk.failed)

    def defers(self, repository: RepoId) -> bool:
        """Whether this node votes on the repository, and another live voter is ranked before it."""
        replica = self._replicas.peek(repository)
        if replica is None or not replica.votes:
            return False
        return self._locator.first(repository, replica.voters.nodes) != self._env.config.me

    def first_healthy_peer(self, repository: RepoId) -> NodeId | None:
        """Returns the first healthy voter, unless that is this node."""
        replica = self._replicas.peek(repository)
        me = self._env.config.me
        voters = replica.voters.nodes if replica else ()
        healthy = self._degradation.better(Cause.BEHIND, voters)
        if me in voters or not healthy:
            healthy.append(me)
        first = self._locator.first(repository, healthy)
        return None if first == me else first

    async def voters(self, repository: RepoId, *, write: bool) -> AsyncGenerator[NodeId]:
        """Yields the nodes to try, best first. These are the voters and, for a read, the read
        replicas. The caller takes the next node only after a failure. To avoid competing claims,
        all nodes send a repository's writes to the same voter. Raises ``ReadUnavailable``."""
        locator = self._locator
        tried = set[NodeId]()
        if not write:
            for node in self._nearby_read_replicas(repository)[:TRIES]:
                tried.add(node)
                yield node

        if repository in locator.known:
            known = self._in_order(repository, write)
            if known and known[0] not in tried:
                tried.add(known[0])
                yield known[0]

        for _ in range(2):  # the second round covers a handover that happened meanwhile
            await locator.find(repository)
            untried = [node for node in self._in_order(repository, write) if node not in tried]
            for node in untried[:TRIES]:
                tried.add(node)
                yield node

    def _in_order(self, repository: RepoId, write: bool) -> list[NodeId]:
        voters = self._locator.known.get(repository)
        live = self._cluster.peers.others - self._cluster.peers.silent
        live_voters = live.intersection(voters.nodes if voters else ())
        return self._best_first(repository, live_voters, write=write)

    def _best_first(
        self, repository: RepoId, nodes: Iterable[NodeId], *, write: bool
    ) -> list[NodeId]:
        ranked = self._locator.ranked(repository, nodes)
        if not write:
            ranked = sorted(ranked, key=self._distance)
        return sorted(ranked, key=self._degradation.severity)

    def _nearby_read_replicas(self, repository: RepoId) -> list[NodeId]:
        """Returns the live read replicas that are closer to this node than the repository's home
        region is, closest first."""
        catalog = self._cluster.catalog
        peers = self._cluster.peers
        live = peers.others - peers.silent
        readers = live.intersection(catalog.read_replicas(repository))
        if not readers:
            return []
        voters = live.intersection(catalog.wanted(repository))
        home_distance = min(map(self._distance, voters), default=(math.inf, True))
        ranked = self._locator.ranked(repository, readers)
        closer = [node for node in ranked if self._distance(node) < home_distance]
        return sorted(closer, key=self._distance)

    def _distance(self, node: NodeId) -> tuple[float, bool]:
        """Returns a sort key. Nodes in this region rank by zone, not latency: an unstable order
        would defeat their caches."""
        nodes = self._cluster.nodes
        if nodes.region_of(node) != nodes.region:
            return self._cluster.peers.heartbeats.round_trip_s(node), True
        return 0.0, nodes.records[node].zone != nodes.records[self._env.config.me].zone

    async def silence(self, node: NodeId, seconds: float) -> None:
        """Waits until ``node`` has been unresponsive for ``seconds``."""
        peers = self._cluster.peers
        clock = self._env.clock
        began_at = heard_at = clock.now()
        while clock.now() - heard_at <= seconds + WATCH_S / 2:
            await asyncio.sleep(WATCH_S)
            peers.heartbeats.check(node)
            if clock.now() - began_at >= STALLED_S:
                peers.heartbeats.report_stall(node)
            if node not in peers.heartbeats.unanswering:
                heard_at = clock.now()

    def retry(self) -> Retry:
        """Returns the state for the attempts to forward one request."""
        return self._cluster.peers.outages.retry()

    async def outlast(self, repository: RepoId) -> bool:
        """Waits if most of the voters are unreachable. Returns whether they have returned."""
        voters = self._locator.likely_voters(repository)
        return await self._cluster.peers.outages.outlast(voters.nodes, voters.majority)

    def url(self, node: NodeId) -> str:
        return self._cluster.nodes.records[node].url

    def sign(self, to: NodeId, content: bytes) -> tuple[str, TxnId]:
        """Returns a single-use signature for the recipient node, and the new transaction ID covered
        by the signature."""
        txn = as_forwarded(self._env.entropy.txn_id())
        me = self._env.config.me
        cluster = self._env.config.cluster
        ends_s = self._env.clock.wall_ms_of(to) // 1000 + SIGNATURE_S
        words = (me, to, txn, sha256(content).hexdigest())
        return _FORM.seal(words, cluster, me, ends_s, self._env.signer.sign), txn

    def verify(self, signature: str, content: bytes) -> tuple[NodeId, TxnId] | None:
        """Returns the signer and the transaction ID, or ``None`` for a forged, expired, reused or
        misdirected signature."""
        config = self._env.config
        now_ms = self._env.clock.wall_ms()
        match _FORM.open(signature, config.cluster, now_ms, self._env.signer.verify):
            case [[sender, config.me, txn, digest], _]:
                if digest == sha256(content).hexdigest() and txn not in self._used:
                    self._used[txn] = None
                    return NodeId(sender), TxnId(txn)
        return None


@dataclass(slots=True)
class RoutedRequest:
    """The routing state of one client request.
    Inside its ``with`` block, ``current`` returns it."""

    routing: NodeRouting
    via: NodeId | None = None
    """The node that forwarded the request."""
    failure: Exception | None = None
    """The error from forwarding.
    The handler is rerun with this error, so that it can report the error in its own format."""
    repository: RepoId | None = None
    """The repository that a forwarded request is for.
    The forwarding node has already chosen its home or an outpost."""
    unchecked: bool = False
    """Whether the forwarding node has left it to this node to resolve the name."""
    stays: bool = False
    """Whether this node must serve the request even if it is degraded."""
    movable: bool = False
    """Whether the request may go to a stand-in. See ``allow_stand_in``."""
    consistency: str = ""
    """The default consistency level of the node that the client originally contacted."""
    outpost: str = ""
    """The region of the outpost that serves the request."""
    pinned: set[tuple[RepoId, bool]] = field(default_factory=set)
    """The pinned repositories, each with a flag that says whether it was pinned only for a read."""
    await_body: Callable[[], Awaitable[None]] | None = None
    """Waits until the forwarding node has begun to send the body. See ``require_sole_copy``."""
    ended: bool = False
    """Whether the request is over.
    Tasks and connections that outlive the request still see this object in their context."""

    @property
    def resolves_name(self) -> bool:
        """Whether this node is the first to resolve the request's name."""
        return self.via is None or self.unchecked

    def to_stand_in(self, waited_s: float = 0.0) -> Elsewhere | None:
        """Returns where to forward the request if this node is degraded, unless the request already
        uses several copies."""
        if not self.movable or len(self.pinned) > 1:
            return None
        repository, read = next(iter(self.pinned), (ACCESS_REPOSITORY.key, True))
        stand_ins = self.routing.stand_ins(repository, read=read, waited_s=waited_s)
        if not stand_ins:
            return None
        return Elsewhere(repository, read=read, stand_ins=stand_ins, unchecked=not self.pinned)

    def __enter__(self) -> Self:
        _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.ended = True
        for repository, _read in self.pinned:
            self.routing.unpin(repository)


_current = ContextVar[RoutedRequest | None]("routed_request", default=None)


def current() -> RoutedRequest | None:
    request = _current.get()
    return None if request is None or request.ended else request


async def require_local(repository: RepoId, *, read: bool = False) -> None:
    """Raises ``Elsewhere`` unless this node serves the repository. Call it only after checking the
    client's rights: forwarding reveals that the repository exists. Does nothing outside a client
    request."""
    request = current()
    if request is None:
        return
    if (repository, False) in request.pinned or (repository, read) in request.pinned:
        return
    if request.failure is not None:
        raise request.failure
    if not await request.routing.pin(repository, read=read):
        raise Elsewhere(repository, read=read)
    request.pinned.add((repository, read))

    if request.movable and not read:
        await request.routing.wait_while_stalled()
    elsewhere = request.to_stand_in()
    if elsewhere:
        raise elsewhere


async def require_sole_copy() -> None:
    """Ends the request if the forwarding node may have sent it to another voter too (D7).
    It may do so until it sends the body, and some handlers never read that."""
    request = current()
    if request and request.await_body:
        await request.await_body()


def allow_stand_in(*, for_repository: bool = True) -> None:
    """Declares that the request is not about this particular node, so that a degraded node may
    forward it. Call it before checking the client's rights. Raises ``Elsewhere`` at once if any
    node can serve the request, or if the check would be slow or impossible here. The stand-in then
    checks the rights. Otherwise ``require_local`` raises it, and names only voters."""
    request = current()
    if request is None or request.stays or request.via is not None or request.failure is not None:
        return
    request.movable = True
    elsewhere = request.to_stand_in()
    if elsewhere and not (for_repository and request.routing.knows_rights):
        raise elsewhere
    request.movable = for_repository


def require_first(repository: RepoId) -> None:
    """Raises ``Elsewhere`` unless this node is the first live voter. For single-node jobs.
    Call ``require_local`` first."""
    request = current()
    if request is None or request.via is not None or request.failure is not None:
        return
    if request.routing.defers(repository):
        raise Elsewhere(repository)


def to_first_voter(repository: RepoId) -> Elsewhere | None:
    """Returns what to raise so that the first voter serves this write, or ``None`` if it must be
    served here. If that voter does not accept the request, the handler runs again on this node."""
    request = current()
    if request is None or request.stays or request.via is not None:
        return None
    first = request.routing.first_healthy_peer(repository)
    if first is None:
        return None
    return Elsewhere(repository, stand_ins=[first], unchecked=not request.pinned)


def require_node(repository: RepoId, node: NodeId) -> None:
    """Raises ``Elsewhere`` to forward a request that only ``node`` can serve.
    Check the client's rights first."""
    request = current()
    if request is not None and request.via is None:
        raise request.failure or Elsewhere(repository, read=True, node=node)
