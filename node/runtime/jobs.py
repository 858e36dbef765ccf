"""The table of a node's background jobs. Each component declares its own job, with its timing."""

from collections.abc import Iterator

from node.cluster.housekeeping.certificate_renewal import certificate_renewal
from node.common.jobs import Job, Loop, Periodic
from node.migrations.trash import trash_conversion
from node.runtime.components import Components
from node.service.backups.scheduler import BackupScheduler
from node.service.facade import Service
from node.service.lfs.in_bucket import bucket_check

JOURNAL_CHECK_S = 2.0
"""The interval between checks that the journal's files still exist.
Each transaction also checks this."""


def jobs_of(node: Components, service: Service) -> Iterator[Job]:
    yield from _of_peers(node)
    yield from _of_health(node)
    yield from _of_records(node, service)
    yield from _of_copies(node, service)
    yield from _of_delivery(node)


def _of_peers(node: Components) -> Iterator[Job]:
    peers = node.cluster.peers
    yield Loop("heartbeats", peers.heartbeats.run)
    yield Loop("transport", peers.watch_transport)
    yield peers.epochs.job
    yield node.membership.upgrade.job
    yield node.membership.vouchers.job
    yield node.admin.node_list.job
    yield node.admin.addresses.job


def _of_health(node: Components) -> Iterator[Job]:
    yield node.base.disk.job
    yield node.health.slow_disk.job
    yield node.health.network.job
    yield Periodic("journal_files", node.check_journal, every_s=JOURNAL_CHECK_S)
    if bucket := node.adapters.bucket:
        yield bucket_check(bucket)
    if certificate := node.adapters.certificate:
        yield certificate_renewal(certificate, node.env.clock)


def _of_records(node: Components, service: Service) -> Iterator[Job]:
    admin = node.admin
    yield Loop("access_refresh", service.access.run)
    yield node.placement.last_uses.job
    yield node.placement.expiries.job
    yield node.list_builder.job
    yield trash_conversion(node.env.config, node.cluster.catalog, admin.writer)
    yield admin.names.transitions.takeover
    yield admin.names.transitions.expiry
    yield admin.part_removal.job
    yield admin.token_removal.job
    yield node.housekeeping.archiver.job
    yield node.housekeeping.archive_repair.job
    if not service.access.open:
        yield admin.cleanup.queue
        yield admin.cleanup.daily_pass


def _of_copies(node: Components, service: Service) -> Iterator[Job]:
    repairs = node.repairs
    yield repairs.read_repair.job
    yield repairs.scrub.passes
    yield repairs.scrub.repairs
    yield repairs.history_rotation.job
    yield repairs.backfill.job
    yield repairs.large_files.check
    yield repairs.large_files.download
    yield repairs.large_files.scrub
    yield node.placement.rebalancer.job
    yield Loop("moves", node.placement.rebalancer.keep_moving)
    yield node.housekeeping.old_history.job
    yield node.storage.changes.job
    yield from node.housekeeping.packing.jobs
    yield from node.admin.outposts.jobs
    yield from service.pulls.queue.jobs
    yield service.pulls.owners.job
    yield service.pulls.abandoned.job
    yield service.search.local.follower.job


def _of_delivery(node: Components) -> Iterator[Job]:
    admin = node.admin
    yield Loop("hook_delivery", node.hooks.run)
    yield admin.hook_upkeep.migration
    yield admin.hook_upkeep.expiry
    yield admin.mail_switch.job
    yield admin.mirror_rollbacks.job
    if runner := node.adapters.backups:
        yield BackupScheduler(node.env, node.cluster, node.readiness, admin.backups, runner).job
    if node.env.config.otlp_url:
        yield Loop("traces", node.base.traces.run)
