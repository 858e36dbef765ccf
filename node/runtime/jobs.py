"""The table of a node's background jobs. Each component declares its own job, with its timing."""

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from node.cluster.housekeeping.certificate_renewal import keep_renewed
from node.common.jobs import Job, Loop
from node.migrations.trash import replace_old_default
from node.service.backups.scheduler import BackupScheduler

if TYPE_CHECKING:
    from node.runtime.runtime import Runtime


def jobs_of(node: Runtime) -> Iterator[Job]:
    """The jobs are started in this order."""
    peers = node.cluster.peers
    yield Loop("heartbeats", peers.heartbeats.run)
    yield Loop("transport", peers.watch_transport)
    yield Loop("epochs", peers.epochs.run)
    yield Loop("access_refresh", node.service.access.run)
    yield Loop("last_uses", node.placement.last_uses.run)
    yield Loop("token_expiries", node.placement.expiries.run)
    yield Loop("name_cleanup", node.admin.cleanup.run)
    yield Loop("list_building", node.list_builder.run)
    trash = partial(replace_old_default, node.env.config, node.cluster.catalog, node.admin.writer)
    yield Loop("trash_conversion", trash)
    yield Loop("name_transitions", node.service.names.transitions.run)
    yield Loop("part_removal", node.admin.part_removal.run)
    yield Loop("token_removal", node.admin.token_removal.run)
    yield Loop("archiving", node.housekeeping.archiver.run)
    yield Loop("archive_repair", node.housekeeping.archive_repair.run)
    yield Loop("disk", node.base.disk.watch)
    yield Loop("slow_disk", node.health.slow_disk.watch)
    yield Loop("sick_network", node.health.network.watch)
    yield Loop("journal_files", node.watch_journal)
    yield Loop("read_repair", node.repairs.read_repair.run)
    yield Loop("cluster_level", node.membership.upgrade.run)
    yield Loop("vouchers", node.membership.vouchers.run)
    yield Loop("node_list", node.admin.node_list.run)
    yield Loop("addresses", node.admin.addresses.run)
    yield Loop("scrub", node.integrity.run)
    yield Loop("history_scrub", node.repairs.history_rotation.run)
    yield Loop("repairs", node.integrity.run_repairs)
    yield Loop("backfill", node.repairs.backfill.run)
    yield Loop("history_compaction", node.housekeeping.old_history.run)
    yield Loop("rebalancer", node.placement.rebalancer.run)
    yield Loop("packing", node.housekeeping.packing.run)
    yield Loop("lfs_check", node.repairs.large_files.compare)
    yield Loop("lfs_download", node.repairs.large_files.fetch)
    yield Loop("lfs_scrub", node.repairs.large_files.scrub)
    yield Loop("bucket", node.service.bucket.watch)
    yield Loop("outposts", node.admin.outposts.run)
    yield Loop("merge_queue", node.service.pulls.queue.run)
    yield node.service.pulls.abandoned.job
    yield Loop("hook_delivery", node.hooks.run)
    yield Loop("hook_upkeep", node.admin.hook_upkeep.run)
    yield Loop("mail_switch", node.admin.mail_switch.run)
    yield Loop("mirror_rollbacks", node.admin.mirror_rollbacks.run)
    if runner := node.adapters.backups:
        schedules = node.admin.backups
        scheduler = BackupScheduler(node.env, node.cluster, node.readiness, schedules, runner)
        yield Loop("backups", scheduler.run)
    if certificate := node.adapters.certificate:
        renew = partial(keep_renewed, certificate, node.env.clock)
        yield Loop("certificate", renew)
    if node.env.config.otlp_url:
        yield Loop("traces", node.base.traces.run)
