"""Notices that this node cannot move data although its peers can. If all nodes are equally cut off,
none of them counts as sick.

Heartbeats are small and reuse their connections, so they miss a port that is blocked in one
direction, and a path that drops large packets. A probe opens a connection of its own, carries a
large payload each way, and makes the peer connect back. The link is *sound* if all of that works.

A node probes only after a sign of trouble: a request has failed or stalled although the peer
answers heartbeats, or heartbeats work in one direction only. It stops once it has sound links to a
majority. Until then its heartbeats say ``doubtful``, which makes its peers probe their own links.
It is sick if no probe of several rounds has given it a majority, and a peer's heartbeat says
``sound``.

Probes must not add to congestion or overload, since either also looks like trouble. So each peer
gets one probe at a time, and none while its last result is recent. A round that has run late says
nothing about the network: it does not count, and no probe follows it.

Only peers in this node's region count. The verdict is a hint: safety never depends on it.
"""

import asyncio
import math
from collections.abc import Mapping

import structlog

from node.cluster.peers.heartbeats import STALLED_S
from node.cluster.peers.peers import Peers
from node.common.jobs import Periodic
from node.common.ports.errors import PeerRefused, TransportError
from node.common.ports.transport import Direct
from node.common.tasks import Tasks
from node.common.timeouts import OVERDUE_S
from node.protocol.messages import LARGE_PROBE_BYTES, LinkProbe, LinkReport, LinkState, Ping, Pong
from node.protocol.model.ids import NodeId
from node.protocol.unset import UNSET, Unset

ROUND_S = 1.0
SICK_ROUNDS = 5
"""A node is sick after this many rounds without a majority.
Rounds are counted instead of seconds, because the process may have been suspended."""
RECOVERY_ROUNDS = 4
"""A sick node has recovered after this many rounds in a row with a majority."""
PROBE_TIMEOUT_S = 5.0
CALL_BACK_TIMEOUT_S = 2.5
FRESH_S = 4.0
"""How long the result of a probe counts. It is renewed after half of that time."""
CONFIRMED_S = 6.0
"""How long a peer's word that its links are sound counts."""
REST_S = 5.0
"""After a check, signs of trouble are ignored for this long. Slow disks and large transfers give
such signs all the time."""
PROBED_MAX = 4

log = structlog.get_logger()


class SickNetwork:
    """Compares this node's links with its peers'. Without a sign of trouble, it has no timer and
    sends nothing."""

    def __init__(self, me: NodeId, peers: Peers, direct: Direct, tasks: Tasks) -> None:
        """Probes use ``direct``, so that circuit breakers neither stop nor count them."""
        self._me = me
        self._clock = peers.clock
        self._peers = peers
        self._direct = direct
        self._tasks = tasks
        self._wanted = asyncio.Event()
        self._doubtful = False
        self._rests_until = -math.inf
        self._confirmed_at = -math.inf
        self._pinged_at = -math.inf
        self._probing: set[NodeId] = set()
        self._one_way_since: dict[NodeId, float] = {}
        self._delivered_at: dict[NodeId, float] = {}
        """When a large payload last went to each peer and back."""
        self._sound_at: dict[NodeId, float] = {}
        self._refused_at: dict[NodeId, float] = {}
        """When each peer last refused a probe, as a busy one does. Its link is then unknown."""
        self.job = Periodic("sick_network", self._investigate, woken_by=self._wanted)

    @property
    def sick(self) -> bool:
        return self._peers.network_is_faulty

    def can_send_to(self, peer: NodeId) -> bool:
        """Whether a request that is forwarded to ``peer`` can be expected to arrive."""
        return not self.sick or self._is_fresh(self._delivered_at, peer)

    def state(self) -> LinkState | Unset:
        """Returns the value of ``Ping.links`` and ``Pong.links``."""
        if self._doubtful:
            return "doubtful"
        if self._sound_at and self._has_majority(self._sound_at):
            return "sound"
        return UNSET

    # ------------------------------------------------------------ signs of trouble

    def suspect(self) -> None:
        if self._clock.now() >= self._rests_until:
            self._wanted.set()

    def on_ping(self, peer: NodeId, ping: Ping) -> None:
        self._pinged_at = self._clock.now()
        if peer in self._peers.others and peer not in self._peers.heartbeats.heard:
            self._on_one_way(peer)
        self._on_state(peer, ping.links)

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        if self._me in pong.unheard:
            self._on_one_way(peer)
        else:
            self._one_way_since.pop(peer, None)
        self._on_state(peer, pong.links)

    def _on_one_way(self, peer: NodeId) -> None:
        """For a moment after a start, it is normal that heartbeats work in one direction only."""
        now = self._clock.now()
        if now - self._one_way_since.setdefault(peer, now) >= STALLED_S:
            self.suspect()

    def _on_state(self, peer: NodeId, state: LinkState | Unset) -> None:
        if not state or peer not in self._region():
            return
        if state == "sound":
            self._confirmed_at = self._clock.now()
        else:
            self._wanted.set()
            # If the peer cannot connect, only this node's pings can bring it the result.
            self._peers.heartbeats.mark_active()
            self._peers.heartbeats.watch(peer)

    # ------------------------------------------------------------ the verdict

    async def _investigate(self) -> None:
        try:
            # A single link is as bad for one end as for the other.
            if len(self._region()) > 1:
                await self._check()
        finally:
            self._doubtful = False
            self._set_sick(False)
            self._rests_until = self._clock.now() + REST_S
            self._wanted.clear()

    async def _check(self) -> None:
        """Probes until this node has a majority, or has no peer left to compare itself with."""
        failed_rounds = 0
        sound_rounds = 0
        is_overloaded = False
        while self._is_in_contact():
            if not is_overloaded:
                self._start_probes()
            due_at = self._clock.now() + ROUND_S
            await asyncio.sleep(ROUND_S)
            is_overloaded = self._clock.now() > due_at + OVERDUE_S
            if is_overloaded:
                continue

            self._doubtful = not self._has_majority(self._sound_at, self._refused_at)
            if self._doubtful:
                failed_rounds += 1
                sound_rounds = 0
                for peer in self._probed():
                    self._peers.doubt(peer)
                is_confirmed = self._clock.now() - self._confirmed_at <= CONFIRMED_S
                self._set_sick(is_confirmed and failed_rounds >= SICK_ROUNDS)
            else:
                sound_rounds += 1
                if not self.sick or sound_rounds >= RECOVERY_ROUNDS:
                    return

    def _set_sick(self, sick: bool) -> None:
        if sick and not self.sick:
            log.warning("network is faulty")
        elif self.sick and not sick:
            log.info("network is no longer faulty")
        self._peers.network_is_faulty = sick

    def _is_in_contact(self) -> bool:
        is_pinged = self._clock.now() - self._pinged_at <= CONFIRMED_S
        return is_pinged or bool(self._peers.heartbeats.heard)

    def _has_majority(self, *results: Mapping[NodeId, float]) -> bool:
        """Whether this node and the peers with a fresh result are a majority of those probed."""
        probed = self._probed()
        count = sum(any(self._is_fresh(each, peer) for each in results) for peer in probed)
        return 2 * count >= len(probed)

    def _is_fresh(self, times: Mapping[NodeId, float], peer: NodeId) -> bool:
        return self._clock.now() - times.get(peer, -math.inf) <= FRESH_S

    def _region(self) -> frozenset[NodeId]:
        nodes = self._peers.nodes
        return self._peers.others.intersection(nodes.members_of(nodes.region))

    def _probed(self) -> list[NodeId]:
        """Returns the next peers in name order, and prefers those that answer heartbeats."""
        heard = set(self._peers.heartbeats.heard)
        ranked = sorted(self._region(), key=lambda peer: (peer not in heard, peer < self._me, peer))
        return ranked[:PROBED_MAX]

    # ------------------------------------------------------------ probes

    def _start_probes(self) -> None:
        """Probes just enough peers for a majority, and all of them once that has failed."""
        probed = self._probed()
        if not (self._doubtful or self.sick):
            probed = probed[: math.ceil(len(probed) / 2)]
        renew_before = self._clock.now() - FRESH_S / 2
        for peer in probed:
            answered_at = max(
                self._delivered_at.get(peer, -math.inf), self._refused_at.get(peer, -math.inf)
            )
            if peer not in self._probing and answered_at <= renew_before:
                self._probing.add(peer)
                self._tasks.spawn(self._probe(peer))

    async def _probe(self, peer: NodeId) -> None:
        probe = LinkProbe(bytes(LARGE_PROBE_BYTES), LARGE_PROBE_BYTES, call_back=True)
        try:
            report = await self._direct.request(peer, probe, timeout_s=PROBE_TIMEOUT_S)
        except PeerRefused:
            self._refused_at[peer] = self._clock.now()
        except TransportError:
            return
        else:
            self._delivered_at[peer] = self._clock.now()
            if isinstance(report, LinkReport) and report.called_back:
                self._sound_at[peer] = self._clock.now()
        finally:
            self._probing.discard(peer)

    async def answer(self, sender: NodeId, probe: LinkProbe) -> LinkReport:
        called_back = probe.call_back and await self._can_connect(sender)
        return LinkReport(bytes(probe.answer_bytes), called_back)

    async def _can_connect(self, peer: NodeId) -> bool:
        try:
            await self._direct.request(peer, LinkProbe(), timeout_s=CALL_BACK_TIMEOUT_S)
        except TransportError as error:
            return isinstance(error, PeerRefused)
        return True
