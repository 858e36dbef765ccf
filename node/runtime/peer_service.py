"""Builds what answers the queries of other nodes."""

from node.cluster.membership.rejoin_source import RejoinSource
from node.runtime.components import Components
from node.service.cluster.delegated import DelegatedWrites
from node.service.cluster.peer_heartbeats import PeerHeartbeats
from node.service.cluster.peer_history import PeerHistory
from node.service.cluster.peer_requests import PeerService
from node.service.cluster.peer_transfers import PeerTransfers
from node.service.facade import Service


def peer_service(node: Components, service: Service) -> PeerService:
    env, storage, cluster, activity = node.base.parts
    replicas = node.replication.replicas
    membership = node.replication.membership
    heartbeats = PeerHeartbeats(
        journal=storage.journal,
        cluster=cluster,
        transfers=activity.transfers,
        disk=node.base.disk,
        replicas=replicas,
        membership=membership,
        anti_entropy=node.repairs.anti_entropy,
        access=node.placement.access,
        readiness=node.health.readiness,
        degradation=node.health.degradation,
        host_keys=node.adapters.host_keys,
    )
    history = PeerHistory(
        config=env.config,
        storage=storage,
        cluster=cluster,
        replicas=replicas,
        records=node.replication.records,
        anti_entropy=node.repairs.anti_entropy,
        last_uses=node.placement.last_uses,
        tasks=node.base.tasks,
    )
    transfers = PeerTransfers(
        config=env.config,
        storage=storage,
        nodes=cluster.nodes,
        files=activity.files,
        disk=node.base.disk,
        replicas=replicas,
        distributor=node.replication.distributor,
        relays=node.replication.relays,
        packing=node.housekeeping.packing,
    )
    return PeerService(
        fence=storage.fence,
        peers=cluster.peers,
        heartbeats=heartbeats,
        network=node.health.network,
        history=history,
        transfers=transfers,
        borrowed=node.git.borrowed,
        copies=node.placement.copies,
        delegated=DelegatedWrites(
            env, storage, activity.files, replicas, node.base.disk, node.base.tasks
        ),
        directory=node.git.directory,
        feeds=service.feeds,
        open_pulls=service.pulls.inbox.local,
        settlement=service.pulls.allowances.settlement,
        search=service.search.local,
        rejoins=RejoinSource(storage, cluster, replicas),
        vouchers=membership.vouchers,
        hooks=node.placement.hooks,
    )
