"""One node: connects its components (``_subscribe``), starts them in order (``start``), and ends
every task (``stop``)."""

from collections.abc import Iterator
from contextlib import AsyncExitStack

import structlog

from node.config import Config
from node.protocol.recovery.epochs import MemberState
from node.runtime.adapters import Adapters
from node.runtime.client_service import client_service
from node.runtime.components import Components
from node.runtime.jobs import jobs_of
from node.runtime.peer_service import peer_service
from node.runtime.telemetry import readings
from node.runtime.telemetry.text import Reading
from node.service.cluster.peer_messages import PeerMessages
from node.service.pulls.attention.announcements import AnnouncedPulls
from node.service.pulls.attention.news import PullNewsReader

log = structlog.get_logger()


class Runtime(Components):
    """One node. The API calls ``service``, the transports call ``messages`` and ``serving``, and
    scrapes call ``readings``."""

    def __init__(self, config: Config, adapters: Adapters, grace_s: float = 0.0) -> None:
        super().__init__(config, adapters, grace_s)
        self.service = client_service(self)
        self.serving = peer_service(self, self.service)
        self.messages = PeerMessages(
            self.cluster.peers.outbox,
            self.storage.fence,
            self.base.disk,
            self.replication.replicas,
            self.placement.read_replicas,
            self.base.tasks,
        )
        self._subscribe()
        self.jobs = {job.name: job for job in jobs_of(self, self.service)}

    def _subscribe(self) -> None:
        """Connects lower layers to higher ones.
        Subscribers are notified in the order given here, and not before ``start``."""
        repairs = self.repairs
        placement = self.placement
        admin = self.admin
        peers = self.cluster.peers
        replicas = self.replication.replicas
        restorer = self.membership.restorer
        rebalancer = placement.rebalancer
        search_index = self.service.search.local.follower

        fenced = (
            replicas,
            restorer,
            repairs.large_files,
            repairs.scrub,
            self.activity.alarms,
            repairs.backfill,
            rebalancer,
            self.list_builder,
            search_index,
        )
        self.storage.fence.subscribe(self.membership, restorer, self.readiness.arrival, *fenced)

        node_followers = (
            peers,
            self.membership.upgrade,
            admin.node_list,
            admin.addresses,
            admin.outposts,
            rebalancer,
            placement.last_uses,
        )
        for follower in node_followers:
            self.nodes.subscribe(follower.on_nodes_changed)
        ignored_settings = self.service.status.ignored_settings
        self.nodes.subscribe(ignored_settings.log_new)

        self.cluster.catalog.subscribe(
            placement.access,
            lambda tags: admin.node_list.on_lists_changed(),
            lambda tags: self.list_builder.on_lists_changed(),
            lambda tags: admin.mirror_rollbacks.on_lists_changed(),
            lambda tags: admin.mail_switch.on_lists_changed(),
            admin.outposts.on_lists_changed,
            rebalancer.on_lists_changed,
            lambda tags: ignored_settings.log_new(),
        )
        pulls = self.service.pulls
        announced = AnnouncedPulls(pulls.reader)
        placement.hooks.delivery.subscribe_to_pulls(announced)
        news = PullNewsReader(pulls.reader, pulls.attention, pulls.auto_merges, self.git.metadata)
        placement.hooks.mail.subscribe_to_pulls(announced, news)
        keeper = self.service.pulls.keeper
        self.git.pushes.subscribe(keeper.before_push)
        packing = self.housekeeping.packing
        changes = self.storage.changes
        changes.subscribe(packing.on_change)
        changes.subscribe(rebalancer.on_change, rebalancer.enter)
        changes.subscribe(pulls.queue.on_change, pulls.queue.on_reset)
        changes.subscribe(pulls.owners.on_change)
        changes.subscribe(search_index.on_change, search_index.on_reset)
        changes.subscribe(admin.outposts.on_change, admin.outposts.on_reset)
        self.storage.inspections.subscribe(packing.on_inspection)
        packing.collector.subscribe(keeper.before_collection)
        admin.edits.subscribe_to_removals(admin.cleanup.on_removal)
        placement.hooks.mirrors.read_files_with(self.git.lfs.download)
        self.membership.subscribe_to_losses(admin.mirror_rollbacks.on_loss_accepted)
        self.cluster.locator.subscribe(self.git.directory.locations)

        peers.heartbeats.subscribe(placement.lag_detector.since)
        peers.heartbeats.subscribe_to_stalls(self.health.network.suspect, self.health.network.state)
        peers.subscribe_to_suspicion(replicas.suspect)
        peers.subscribe_to_pongs(self.membership.on_heartbeat)
        peers.subscribe_to_pongs(self.health.slow_disk.on_pong)
        peers.subscribe_to_pongs(self.health.network.on_pong)
        peers.subscribe_to_pongs(self.readiness.arrival.on_pong)
        if self.adapters.host_keys is not None:
            peers.subscribe_to_pongs(self.adapters.host_keys.on_pong)
        peers.subscribe_to_pongs(placement.access.on_pong)
        peers.subscribe_to_pongs(placement.lag_detector.on_pong)
        peers.subscribe_to_pongs(repairs.anti_entropy.on_pong)

    async def start(self) -> None:
        """Replay the journal, remove leftover files, and connect to the peers. Then settle the
        changes that are in doubt. A rejoining node restores its journal before it replays it.
        Raises ``StorageError``."""
        if self.storage.journal.epochs.member_record.state is not MemberState.REJOINING:
            await self.replication.replicas.replay_once()
        peers = self.cluster.peers
        await self.placement.last_uses.resume()
        await peers.outbox.start(self.messages)
        for job in self.jobs.values():
            self.base.tasks.spawn(self.base.supervisor.run(job))
        await self.membership.start()
        self.readiness.started = True

        identity = self.storage.journal.identity
        self.service.status.ignored_settings.log_new()
        log.info(
            "node started",
            node=identity.node,
            transport=peers.transport.name,
            journal=identity.journal,
        )

    def drain(self) -> None:
        """Fail the readiness probe, and forward new requests to other voters.
        The node keeps voting until ``stop``."""
        self.readiness.stopping = True
        self.service.routing.stopping = True
        self.readiness.balancers.leave()

    async def stop(self) -> None:
        """Stop accepting requests, end every task, and close the journal last.
        Every step runs even if an earlier one fails."""
        self.readiness.started = False
        service = self.service
        cluster = self.cluster
        bucket = self.adapters.bucket
        steps = (
            cluster.peers.outbox.stop,
            self.base.tasks.end,
            self.hooks.close,
            service.last_uses.close,
            cluster.majority.close,
            service.access.close,
            service.files.ranges.close,
            service.fetches.shared.close,
            service.missing_files.close,
            service.files.losses.close,
            service.bundles.close,
            service.search.local.close,
            self.repairs.read_repair.close,
            self.membership.close,
            self.replication.replicas.close,
            self.activity.files.close,
            *([] if bucket is None else [bucket.close]),
            cluster.peers.stop,
            self.storage.store.close,
            self.storage.journal.close,
        )
        async with AsyncExitStack() as stack:
            for step in reversed(steps):
                stack.push_async_callback(step)

    def readings(self) -> Iterator[Reading]:
        config = self.env.config
        report = self.activity.report
        access = self.placement.access
        yield from readings.of_requests(report, self.service)
        yield from readings.of_state(
            self.env, self.storage, self.readiness, self.membership, self.replication.replicas
        )
        yield from readings.of_credentials(
            access, self.placement.expiries, self.adapters.certificate
        )
        yield from readings.of_peers(report, self.cluster.peers)
        yield from readings.of_trouble(
            self.activity.alarms, access, self.readiness.ssh, self.base.traces
        )
        yield from readings.of_data(config, report, self.health.data)
        yield from readings.of_sizes(config, self.housekeeping.usage)
        yield from readings.of_moves(self.activity.transfers)
        yield from readings.of_outposts(self.cluster.outposts, self.env.clock.wall_ms())
        yield from readings.of_hooks(self.hooks)
        yield from readings.of_mirrors(self.hooks)
        yield from readings.of_backups(self.admin.backups.reports())
        yield from readings.of_jobs(self.jobs.values())
