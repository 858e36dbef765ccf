"""Chooses the path of each protocol message: the broker, or direct HTTP while the broker does not
deliver.

    state of a peer                                        requests go
    both ends are connected to the broker                  through the broker
    ... but no reply has come through it for ``HEDGE_S``   over HTTP, with copies through the broker
    one end is not connected, or is blocked                over HTTP
    one end is outside the broker's (home) region          over HTTP

When a peer leaves the first state, its unanswered requests are repeated over HTTP, without their
packs. A reply takes every path on which its request arrived. So the first reply through the broker
proves that the broker works in both directions, which ends the second state. If the voter was
merely slow, the only cost is a few small duplicates.

A request is not overdue while a thin link may still be carrying it. A *bulky* one would hold up all
others on the one connection to the broker, so it goes alone, and over HTTP.

Both paths carry the same signed envelopes, which may be lost, late or duplicated anyway (M1 to M6),
so no safety rule depends on this module.
"""

import asyncio
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace

from cachetools import FIFOCache

from node.common.ports.errors import PeerUnreachable
from node.common.ports.system import Clock
from node.common.ports.transport import MessageSink, TaggedMessage, Transport
from node.protocol.messages import Commit, Pong, Prepare, TransportReply
from node.protocol.model.ids import NodeId
from node.protocol.transit import carried, transit_s

HEDGE_S = 0.25
"""Requests are resent over HTTP if the broker stays silent this long.
A frozen broker delays a push by about this much."""
BULKY_S = 1.0
"""A request is bulky if the slowest link would need longer than this for it."""
COPIES = 2
"""A prepare usually shares this node's link with one copy for another voter."""
COPY_S = 1.0
"""How long this node keeps copying all requests to an unresponsive broker. Afterwards it sends only
one envelope per ``COPY_S``, because the broker delivers its whole backlog when it recovers."""
TRACKED_MAX = 4096
"""The router tracks the path of this many unanswered requests per peer.
Replies to older requests take the default path."""

# These bit flags stand for the two paths that a message can take.
_BROKER = 1
_HTTP = 2


@dataclass(slots=True)
class _Route:
    """What is known about the paths to one peer."""

    has_broker: bool = True
    replied_at: float = float("-inf")
    """When the peer's last reply came through the broker."""
    silent_since: float | None = None
    copied_at: float = float("-inf")
    in_flight: dict[str, tuple[float, TaggedMessage]] = field(default_factory=dict)
    """Unanswered requests sent only through the broker, oldest first, each with the time by which
    it should have arrived. Bounded by ``Router.forget``."""
    arrived_by: FIFOCache[str, int] = field(default_factory=lambda: FIFOCache(TRACKED_MAX))


class Router:
    """Routes one node's messages.
    If ``fallback`` is not given, every message is sent through ``transport``."""

    def __init__(
        self,
        clock: Clock,
        peers: Iterable[NodeId],
        transport: Transport,
        fallback: Transport | None,
    ) -> None:
        self.has_fallback = fallback is not None
        self.fallback_messages = 0
        """How many messages were sent over the fallback."""
        self.far: frozenset[NodeId] = frozenset()
        """Peers whose messages bypass the broker, because the peer or this node is outside the
        broker's region."""
        self._clock = clock
        self.transport = transport
        self._fallback = fallback
        self._routes = {peer: _Route() for peer in peers}
        self._sink: MessageSink

    def set_peers(self, peers: Iterable[NodeId]) -> None:
        self._routes = {peer: self._routes.get(peer) or _Route() for peer in peers}

    async def start(self, sink: MessageSink) -> None:
        self._sink = sink
        if self._fallback is None:
            await self.transport.start(sink)
        else:
            await self._fallback.start(_Inbox(self, _HTTP, sink.undeliverable))
            await self.transport.start(_Inbox(self, _BROKER, self._returned))

    async def stop(self) -> None:
        await asyncio.gather(
            *(each.stop() for each in (self.transport, self._fallback) if each is not None)
        )

    # ------------------------------------------------------------ the state of the paths

    @property
    def unroutable(self) -> frozenset[NodeId]:
        """The peers that are unreachable because this node has lost its broker connection and has
        no fallback path to them."""
        if self.transport.up or self.has_fallback:
            return frozenset()
        return frozenset(self._routes)

    @property
    def without_broker(self) -> frozenset[NodeId]:
        """The peers that cannot be reached through the broker, because either the peer or this node
        is disconnected from it."""
        return frozenset(
            peer
            for peer, route in self._routes.items()
            if not (self._connected(route) or peer in self.far)
        )

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        route = self._routes[peer]
        route.has_broker = pong.transport_up
        if not self._connected(route):
            route.silent_since = None

    def _connected(self, route: _Route) -> bool:
        return route.has_broker and self.transport.up

    # ------------------------------------------------------------ sending

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Like ``Transport.post``. The messages must be either all requests or all replies."""
        bulky = [tagged for tagged in messages if _transit_s(tagged) > BULKY_S]
        if bulky:
            messages = [tagged for tagged in messages if _transit_s(tagged) <= BULKY_S]
        if messages:
            self._post(to, messages)
        for tagged in bulky:
            self._post_bulky(to, tagged)

    def _post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        if self._fallback is None or to not in self._routes:
            self.transport.post(to, messages)
        elif isinstance(messages[0].message, TransportReply):
            self._post_replies(to, self._routes[to], messages)
        else:
            self._post_requests(to, self._routes[to], messages)

    def _post_bulky(self, to: NodeId, tagged: TaggedMessage) -> None:
        if self._fallback is not None and to in self._routes:
            self._fallback.post(to, [tagged])
        else:
            self.transport.post(to, [tagged])

    def _post_requests(self, to: NodeId, route: _Route, messages: Sequence[TaggedMessage]) -> None:
        if to in self.far:
            assert self._fallback is not None
            self._fallback.post(to, messages)
            return
        now = self._clock.now()
        requests = {
            tagged.id: (now + COPIES * _transit_s(tagged), tagged)
            for tagged in messages
            if type(tagged.message) is not Commit
        }
        if route.silent_since is None:
            if route.has_broker and self._try_broker(to, messages):
                route.in_flight |= requests
                return
        elif now - route.silent_since < COPY_S or (requests and now - route.copied_at >= COPY_S):
            copies = [tagged for tagged in messages if not _transit_s(tagged)]
            if copies:
                route.copied_at = now
                self._try_broker(to, copies)
        self._post_http(to, messages)

    def _post_replies(self, to: NodeId, route: _Route, messages: Sequence[TaggedMessage]) -> None:
        by_broker: list[TaggedMessage] = []
        by_http: list[TaggedMessage] = []
        for tagged in messages:
            paths = route.arrived_by.pop(tagged.id, _BROKER)
            if paths & _BROKER:
                by_broker.append(tagged)
            if paths & _HTTP:
                by_http.append(tagged)
        unsent = by_broker and not self._try_broker(to, by_broker)
        if unsent:
            self._post_http(to, messages)
        elif by_http:
            self._post_http(to, by_http)

    def _try_broker(self, to: NodeId, messages: Sequence[TaggedMessage]) -> bool:
        try:
            self.transport.post(to, messages)
        except PeerUnreachable:
            return False
        return True

    def _post_http(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        assert self._fallback is not None
        self._fallback.post(to, messages)
        self.fallback_messages += len(messages)

    # ------------------------------------------------------------ requests in flight

    def hedge(self, now: float) -> None:
        """Resends over HTTP any request that the broker may have lost.
        Called at short intervals while any reply is due."""
        for peer, route in self._routes.items():
            if not route.in_flight:
                continue
            due_at = min(arrives_at for arrives_at, _ in route.in_flight.values())
            if not self._connected(route):
                self._divert(peer, route)
            elif now - max(due_at, route.replied_at) >= HEDGE_S:
                self._divert(peer, route, in_transit_at=now)

    def forget(self, to: NodeId, number: str) -> None:
        """Forgets a request whose deadline has passed."""
        if to in self._routes:
            self._routes[to].in_flight.pop(number, None)

    def _divert(self, peer: NodeId, route: _Route, in_transit_at: float = math.inf) -> None:
        """Repeats the unanswered requests over HTTP, except those that may be in transit."""
        if route.silent_since is None and self._connected(route):
            route.silent_since = self._clock.now()
        overdue = [
            tagged for arrives_at, tagged in route.in_flight.values() if arrives_at <= in_transit_at
        ]
        for tagged in overdue:
            del route.in_flight[tagged.id]
        try:
            self._post_http(peer, [_as_repeat(tagged) for tagged in overdue])
        except PeerUnreachable as error:
            self._sink.undeliverable(peer, str(error))

    def _returned(self, to: NodeId, reason: str, after_s: float) -> None:
        """Handles messages bounced by the broker because the peer has no queue."""
        route = self._routes.get(to)
        if route is not None:
            self._divert(to, route)
        else:
            self._sink.undeliverable(to, reason, after_s)

    # ------------------------------------------------------------ receiving

    def receive(self, path: int, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Delivers messages, dropping duplicates of requests that are still being handled."""
        if sender not in self._routes:
            return
        route = self._routes[sender]
        fresh = []
        for tagged in messages:
            if isinstance(tagged.message, TransportReply):
                route.in_flight.pop(tagged.id, None)
                if path == _BROKER:
                    route.replied_at = self._clock.now()
                    route.silent_since = None
            elif type(tagged.message) is not Commit:
                known = route.arrived_by.get(tagged.id, 0)
                route.arrived_by[tagged.id] = known | path
                if known:
                    continue
            fresh.append(tagged)
        self._sink.deliver(sender, fresh)


def _transit_s(tagged: TaggedMessage) -> float:
    message = tagged.message
    return transit_s(message.change) if isinstance(message, Prepare) else 0.0


def _as_repeat(tagged: TaggedMessage) -> TaggedMessage:
    message = tagged.message
    if not isinstance(message, Prepare):
        return tagged
    return TaggedMessage(tagged.id, replace(message, packs=carried(message.packs, repeat=True)))


@dataclass(frozen=True, slots=True)
class _Inbox:
    """The ``ports.MessageSink`` of one path."""

    router: Router
    path: int
    on_failure: Callable[[NodeId, str, float], None]

    def deliver(self, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        self.router.receive(self.path, sender, messages)

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        self.on_failure(to, reason, after_s)
