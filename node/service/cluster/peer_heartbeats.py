"""Answers the heartbeats of peers (``peers/heartbeats.py``) with this node's state."""

from dataclasses import dataclass

from msgspec import structs

from node.cluster.membership.membership import Membership
from node.cluster.repair.anti_entropy import AntiEntropy
from node.cluster.replica.parts import ClusterView
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers
from node.common.crypto.host_keys import HostKeys
from node.common.platform.system import VERSION
from node.common.ports.journal import Journal
from node.protocol.messages import Ping, Pong
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import MemberState
from node.protocol.unset import UNSET
from node.service.access.authorizer import Access
from node.service.cluster.balancers import REMOVAL_NOTICE_S, REMOVAL_S
from node.service.cluster.readiness import NodeReadiness
from node.service.health.degradation import Degradation
from node.service.health.disk import Disk


@dataclass(frozen=True, slots=True)
class PeerHeartbeats:
    journal: Journal
    cluster: ClusterView
    transfers: Transfers
    disk: Disk
    replicas: Replicas
    membership: Membership
    anti_entropy: AntiEntropy
    access: Access
    readiness: NodeReadiness
    degradation: Degradation
    host_keys: HostKeys | None

    async def pong(self, sender: NodeId, message: Ping) -> Pong:
        """Build the reply to a heartbeat.
        The node answers in any state, and the reply reports that state."""
        peers = self.cluster.peers
        if await peers.observe(sender, message):
            return self._pong_to_stranger(sender)
        if await peers.is_copy(sender, message):
            return structs.replace(self._pong_to_stranger(sender), copy=True)
        if peers.pod_addresses.on_ping(sender, message):
            peers.doubt(sender)
        if message.unreached:
            await self.membership.query_on_behalf(sender, message.unreached)
        mine = peers.heartbeats.ping(sender)
        self.membership.on_heartbeat(sender, message)
        peers.heartbeats.on_ping(sender, message)
        self.degradation.network.on_ping(sender, message)
        as_member = (
            mine.member_record is not None and mine.member_record.state is MemberState.MEMBER
        )
        self.readiness.arrival.on_ping(sender, as_member=as_member)
        if message.leave:
            self.readiness.balancers.leave(REMOVAL_S)
        if message.measure:
            self.degradation.slow_disk.on_asked()
        identity = self.journal.identity
        return Pong(
            journal=identity.journal,
            incarnation=identity.incarnation,
            sequence=self.journal.sequence,
            transport_up=peers.transport.up,
            epoch=mine.epoch,
            seen=mine.seen,
            member_record=mine.member_record,
            root=self.anti_entropy.root(sender) if self.replicas.open else "",
            granted=mine.granted,
            others=self.membership.seen_of_others(message),
            levels=mine.levels,
            members=mine.members,
            nodes_version=mine.nodes_version,
            # A probe always gets the list.
            nodes=self.cluster.nodes.encoded if message.epoch is None else mine.nodes,
            progress=self.transfers.progress if mine.nodes_version else None,
            unheard=tuple(sorted(peers.others.difference(peers.heartbeats.heard))),
            outposts=self.cluster.outposts.outgoing_reports or UNSET,
            at_ms=peers.clock.own_ms(),
            time=peers.clock.shared(),
            version=VERSION,
            http_fallback=peers.router.has_fallback,
            free_bytes=self.disk.free_bytes,
            behind_s=self.readiness.behind_s if len(self.cluster.nodes.regions) > 1 else UNSET,
            host_keys=self.host_keys.fingerprints if self.host_keys else (),
            voucher=self.membership.vouchers.issue(sender),
            access=self.access.confirmation
            if mine.nodes_version and peers.heartbeats.large
            else UNSET,
            condition=self.degradation.condition,
            links=mine.links,
            pods=peers.pod_addresses.of(peers.heartbeats.heard) or UNSET,
            leaves_in_s=self.readiness.balancers.remaining_s(REMOVAL_NOTICE_S)
            if message.leave
            else UNSET,
        )

    def _pong_to_stranger(self, sender: NodeId) -> Pong:
        """Build a heartbeat reply for a node of another cluster.
        The reply only identifies this cluster (I1)."""
        mine = self.cluster.peers.heartbeats.ping(sender)
        identity = self.journal.identity
        return Pong(
            identity.journal,
            identity.incarnation,
            0,
            False,
            mine.epoch,
            member_record=mine.member_record,
        )
