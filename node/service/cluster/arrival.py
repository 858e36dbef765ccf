"""Tells when the peers count this node in their quorums again, after it has started or rejoined.

Until then the node is not ready, so that nothing restarts the next one. A peer counts the node once
its own heartbeat has arrived here, and its answers no longer list the node as unheard. All releases
give both signs. The node does not wait for:

    a peer that no node hears         it is down, and its own readiness says so
    a peer that is no member yet      it counts no votes
    a peer that hears no node         if another peer counts this node: the fault is the silent
                                      peer's
    a peer in another region          the two never vote together

Once it is counted, the node stays so. Later faults must not take all nodes out of the load balancer
together.
"""

import math
from urllib.parse import urlsplit

from node.cluster.peers.peers import Peers
from node.common.platform.installation import helm_release
from node.config import Config
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import MemberState

PATIENCE = 3
"""A node outside Kubernetes waits for this many times ``suspect_after_s``. It has kept its address,
so a peer that needs longer has a fault, which ``doctor`` reports. A pod waits as long as its peers'
DNS caches take."""
ALONE_S = 120.0
"""How long a pod that hears no peer supposes that they are up, at addresses that it does not know
yet."""


class Arrival:
    """Implements ``Fenced``."""

    def __init__(self, config: Config, peers: Peers) -> None:
        self._me = config.me
        self._peers = peers
        self._is_pod = bool(helm_release(urlsplit(config.urls[config.me]).hostname or ""))
        self._patience_s = math.inf if self._is_pod else PATIENCE * config.suspect_after_s
        self._entered_at = math.inf
        self._counted = False
        self._pinged_by: set[NodeId] = set()

    async def leave(self, reason: str) -> None:
        self._entered_at = math.inf
        self._counted = False
        self._pinged_by.clear()

    def enter(self) -> None:
        self._entered_at = min(self._entered_at, self._peers.clock.now())

    def on_ping(self, sender: NodeId, *, as_member: bool) -> None:
        """``as_member`` is how this node answers the heartbeat."""
        if as_member and not self._counted and sender not in self._pinged_by:
            self._pinged_by.add(sender)
            self._peers.doubt(sender)

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        if self._counted or self._entered_at == math.inf:
            return
        if self.awaited:
            self._peers.heartbeats.watch(peer)  # a large cluster would otherwise ask it too seldom
        else:
            self._counted = any(map(self._counts, self._pongs()))

    @property
    def awaited(self) -> tuple[NodeId, ...]:
        """The peers that must still count this node."""
        waited_s = self._peers.clock.now() - self._entered_at
        if self._counted or waited_s >= self._patience_s:
            return ()
        nodes = self._peers.nodes
        pongs = self._pongs()
        near = [node for node in nodes.members_of(nodes.region) if node != self._me]
        if not pongs:
            return tuple(near) if self._is_pod and waited_s < ALONE_S else ()
        up = set(pongs).union(*(set(pong.members) - set(pong.unheard) for pong in pongs.values()))
        counting = set(filter(self._counts, pongs))
        excused = {
            node
            for node, pong in pongs.items()
            if not _is_member(pong) or (counting and _is_cut_off(pong))
        }
        return tuple(node for node in near if node in up - counting - excused)

    def _pongs(self) -> dict[NodeId, Pong]:
        return {
            node: pong
            for node in self._peers.heartbeats.heard
            if (pong := self._peers.pongs.get(node))
        }

    def _counts(self, peer: NodeId) -> bool:
        return peer in self._pinged_by and self._me not in self._peers.pongs[peer].unheard


def _is_member(pong: Pong) -> bool:
    return pong.member_record is None or pong.member_record.state is MemberState.MEMBER


def _is_cut_off(pong: Pong) -> bool:
    return 0 < len(pong.unheard) >= len(pong.members) - 1
