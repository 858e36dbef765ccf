"""Builds what answers the queries of other nodes."""

from node.cluster.membership.rejoin_source import RejoinSource
from node.common.crypto.host_keys import HostKeys
from node.runtime.base import Base
from node.runtime.cluster import Health, Placement, Repairs, Replication
from node.runtime.services import GitServices, Housekeeping
from node.service.cluster.delegated import DelegatedWrites
from node.service.cluster.peer_heartbeats import PeerHeartbeats
from node.service.cluster.peer_history import PeerHistory
from node.service.cluster.peer_requests import PeerService
from node.service.cluster.peer_transfers import PeerTransfers
from node.service.pulls.attention.open_pulls import OpenPulls


def peer_service(
    base: Base,
    replication: Replication,
    repairs: Repairs,
    placement: Placement,
    health: Health,
    git: GitServices,
    housekeeping: Housekeeping,
    host_keys: HostKeys | None,
    open_pulls: OpenPulls,
) -> PeerService:
    env, storage, cluster, activity = base.parts
    replicas = replication.replicas
    membership = replication.membership
    heartbeats = PeerHeartbeats(
        journal=storage.journal,
        cluster=cluster,
        transfers=activity.transfers,
        disk=base.disk,
        replicas=replicas,
        membership=membership,
        anti_entropy=repairs.anti_entropy,
        access=placement.access,
        readiness=health.readiness,
        degradation=health.degradation,
        host_keys=host_keys,
    )
    history = PeerHistory(
        config=env.config,
        storage=storage,
        cluster=cluster,
        replicas=replicas,
        records=replication.records,
        anti_entropy=repairs.anti_entropy,
        last_uses=placement.last_uses,
        tasks=base.tasks,
    )
    transfers = PeerTransfers(
        config=env.config,
        storage=storage,
        nodes=cluster.nodes,
        files=activity.files,
        disk=base.disk,
        replicas=replicas,
        distributor=replication.distributor,
        relays=replication.relays,
        packing=housekeeping.packing,
    )
    return PeerService(
        fence=storage.fence,
        peers=cluster.peers,
        heartbeats=heartbeats,
        network=health.network,
        history=history,
        transfers=transfers,
        borrowed=git.borrowed,
        copies=placement.copies,
        delegated=DelegatedWrites(env, storage, activity.files, replicas, base.disk, base.tasks),
        directory=git.directory,
        open_pulls=open_pulls,
        rejoins=RejoinSource(storage, cluster, replicas),
        vouchers=membership.vouchers,
        hooks=placement.hooks,
    )
