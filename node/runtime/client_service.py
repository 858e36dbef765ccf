"""Builds the services that only the API calls, and lists everything that it may call."""

from functools import partial

from node.migrations.first_changes import add_value
from node.runtime.components import Components
from node.runtime.pull_service import pull_service
from node.service.backups.trials import BackupTrials
from node.service.cluster.nodes import NodeService
from node.service.cluster.overview import NodeOverview
from node.service.facade import Service
from node.service.hooks.mail_choices import MailChoices
from node.service.hooks.mirrors import MirrorService
from node.service.hooks.webhooks import HookService
from node.service.lfs.archives import LargeFileArchives
from node.service.lfs.in_bucket import BucketUpkeep
from node.service.lfs.locks import LockService
from node.service.offboarding.offboarding import Offboarding
from node.service.outposts.service import OutpostService
from node.service.pulls.viewed_files import ViewedFiles
from node.service.quorum_loss.recoverer import RecoveryService
from node.service.read.bundles import BundleCache
from node.service.read.inspector import Inspector
from node.service.read.upload_pack import FetchService
from node.service.records.access_log import AccessLogReader
from node.service.records.former_history import FormerClusters, FormerHistoryWriter
from node.service.records.restorations import Restorations
from node.service.repositories.feeds import NodeFeeds
from node.service.repositories.fork import Forks
from node.service.repositories.history_blocks import HistoryBlocks
from node.service.repositories.owner_renames import OwnerRenames
from node.service.repositories.restored import BatchRestores
from node.service.repositories.snapshots import NodeSnapshots
from node.service.routing import NodeRouting
from node.service.search.follower import IndexFollower
from node.service.search.local import LocalSearch
from node.service.search.service import CodeSearch
from node.service.sign_in.sign_ins import SignIns
from node.service.sweeps import Sweeps
from node.service.write.client_pushes import ClientPushes
from node.service.write.outcomes import Outcomes
from node.service.write.spools import Spools


def client_service(node: Components) -> Service:
    env, storage, cluster, activity = node.base.parts
    config = env.config
    journal = storage.journal
    replication = node.replication
    replicas = replication.replicas
    read_repair = node.repairs.read_repair
    placement = node.placement
    access = placement.access
    git = node.git
    admin = node.admin

    pushes = ClientPushes(
        journal, cluster.catalog, access, git.protector, git.pushes, git.reads, git.writes
    )
    old_records = replication.old_records
    former = FormerClusters(replicas, old_records, access)
    pulls = pull_service(node.base, replication, git, pushes, access, former, admin.writer)
    inspector = Inspector(config, storage, cluster, replicas, git.reads, read_repair)
    history_blocks = HistoryBlocks(journal, inspector, old_records, git.reads, access)
    locks = LockService(env, git.reads, git.writes, access, git.contents)
    hooks = HookService(env.clock, access, admin.edits, placement.hooks)
    return Service(
        # Reads
        reads=git.reads,
        contents=git.contents,
        published=git.published,
        directory=git.directory,
        fetches=FetchService(storage.store, replicas, read_repair, git.fetches),
        bundles=BundleCache(env, storage.store, cluster.nodes, replicas, git.contents, read_repair),
        inspector=inspector,
        search=_code_search(node),
        # Writes
        writes=git.writes,
        quotas=git.quotas,
        spools=Spools(config, storage.store),
        metadata=git.metadata,
        pushes=pushes,
        pulls=pulls,
        outcomes=Outcomes(
            env=env,
            journal=journal,
            cluster=cluster,
            replicas=replicas,
            records=replication.records,
            access=access,
            limiter=git.reads.limiter,
        ),
        # Large files
        locks=locks,
        files=git.lfs,
        bucket=BucketUpkeep(env, storage, cluster, node.adapters.bucket),
        missing_files=git.missing_files,
        archives=LargeFileArchives(access, git.lfs),
        # Repositories
        names=admin.names,
        owners=OwnerRenames(env, cluster.catalog, access, admin.writer, admin.names.transitions),
        forks=Forks(
            env=env,
            storage=storage,
            catalog=cluster.catalog,
            replicas=replicas,
            distributor=replication.distributor,
            reads=git.reads,
            contents=git.contents,
            writes=git.writes,
            access=access,
            names=admin.names,
            quotas=git.quotas,
        ),
        sweeps=Sweeps(
            env=env,
            storage=storage,
            peers=cluster.peers,
            reads=git.reads,
            writes=git.writes,
            contents=git.contents,
            replacing=node.housekeeping.replacing,
            borrowed=git.borrowed.among,
            keeper=pulls.keeper,
            access=access,
        ),
        # Accounts and hooks
        access=access,
        expiries=placement.expiries,
        last_uses=placement.last_uses,
        edits=admin.edits,
        viewed_files=ViewedFiles(access, admin.writer),
        sign_ins=SignIns(config, access, admin.edits, git.directory, admin.writer),
        mail_choices=MailChoices(config, access, admin.edits, hooks.mailer),
        offboarding=Offboarding(
            config=config,
            journal=journal,
            cluster=cluster,
            access=access,
            edits=admin.edits,
            writer=admin.writer,
            directory=git.directory,
            locks=locks,
            cleanup=admin.cleanup,
        ),
        access_log=AccessLogReader(replication.history, old_records, git.reads, former),
        archive_repair=node.housekeeping.archive_repair,
        hooks=hooks,
        mirrors=MirrorService(cluster, access, hooks, placement.hooks),
        # Backups
        snapshots=NodeSnapshots(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=activity.transfers,
            replicas=replicas,
            reads=git.reads,
            make_provable=partial(add_value, env, journal, git.writes),
            tail_of=history_blocks.tail,
        ),
        history_blocks=history_blocks,
        feeds=NodeFeeds(storage, cluster, node.repairs.anti_entropy),
        restorations=Restorations(env, access, admin.writer),
        batch_restores=BatchRestores(env, storage.store, cluster, access, admin.names, pushes),
        former_history=FormerHistoryWriter(
            env, storage, replication.relays, access, git.reads, git.writes, admin.writer, former
        ),
        backups=admin.backups,
        backup_trials=BackupTrials(config.me, node.adapters.backups),
        # Nodes
        status=node.health.status,
        links=node.health.links,
        routing=NodeRouting(
            env=env,
            fence=storage.fence,
            cluster=cluster,
            transfers=activity.transfers,
            replicas=replicas,
            writes=git.writes.limiter,
            disk=node.base.disk,
            degradation=node.health.degradation,
        ),
        overview=NodeOverview(
            env=env,
            journal=journal,
            cluster=cluster,
            activity=activity,
            replicas=replicas,
            records=replication.records,
            disk=node.base.disk,
            usage=node.housekeeping.usage,
        ),
        nodes=NodeService(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=activity.transfers,
            keeper=admin.node_list,
            disk=node.base.disk,
            readiness=node.health.readiness,
            probe=admin.probe,
        ),
        outposts=OutpostService(
            env.entropy, cluster, access, admin.names.transitions, admin.outposts
        ),
        recovery=RecoveryService(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=activity.transfers,
            replicas=replicas,
            access=access,
            reads=git.reads,
            writes=git.writes,
            writer=admin.writer,
            carrier=admin.carrier,
        ),
        upgrade=replication.membership.upgrade,
    )


def _code_search(node: Components) -> CodeSearch:
    env, storage, cluster, _ = node.base.parts
    replicas = node.replication.replicas
    index = node.adapters.search_index
    follower = IndexFollower(env, storage, cluster, replicas, index, node.base.disk)
    local = LocalSearch(storage.fence, replicas, follower)
    return CodeSearch(cluster, node.placement.access, node.git.directory, local)
