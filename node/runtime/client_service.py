"""Builds the services that only the API calls, and lists everything that it may call."""

from functools import partial

from node.common.ports.backups import BackupRunner
from node.migrations.first_changes import add_value
from node.runtime.base import Base
from node.runtime.cluster import Health, Placement, Repairs, Replication
from node.runtime.pull_service import pull_service
from node.runtime.services import Administration, GitServices, Housekeeping
from node.service.access.authorizer import Access
from node.service.backups.trials import BackupTrials
from node.service.cluster.nodes import NodeService
from node.service.cluster.overview import NodeOverview
from node.service.facade import Service
from node.service.hooks.mirrors import MirrorService
from node.service.hooks.webhooks import HookService
from node.service.lfs.archives import LargeFileArchives
from node.service.lfs.locks import LockService
from node.service.mail_choices import MailChoices
from node.service.offboarding.offboarding import Offboarding
from node.service.outposts.service import OutpostService
from node.service.pulls.keeper import CommitKeeper
from node.service.pulls.service import CommitsAdapter
from node.service.quorum_loss.recoverer import RecoveryService
from node.service.read.bundles import BundleCache
from node.service.read.inspector import Inspector
from node.service.read.upload_pack import FetchService
from node.service.records.access_log import AccessLogReader
from node.service.records.restorations import Restorations
from node.service.repositories.fork import Forks
from node.service.repositories.owner_renames import OwnerRenames
from node.service.repositories.snapshots import NodeSnapshots
from node.service.routing import NodeRouting
from node.service.sign_in.sign_ins import SignIns
from node.service.sweeps import Sweeps
from node.service.write.client_pushes import ClientPushes
from node.service.write.outcomes import Outcomes


class ReadServices:
    """The services of ``node/service/read`` that only the API calls."""

    def __init__(
        self, base: Base, replication: Replication, repairs: Repairs, git: GitServices
    ) -> None:
        env, storage, cluster, _ = base.parts
        replicas = replication.replicas
        self.fetches = FetchService(storage.store, replicas, repairs.read_repair, git.fetches)
        self.bundles = BundleCache(
            env, storage.store, cluster.nodes, replicas, git.contents, repairs.read_repair
        )
        self.inspector = Inspector(
            env.config, storage, cluster, replicas, git.reads, repairs.read_repair
        )


class WriteServices:
    """The services that take clients' pushes, merges and locks, and report their outcomes."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        git: GitServices,
        access: Access,
        commits: CommitsAdapter,
    ) -> None:
        env, storage, cluster, _ = base.parts
        self.locks = LockService(env, git.reads, git.writes, access, git.contents)
        self.pushes = ClientPushes(
            journal=storage.journal,
            catalog=cluster.catalog,
            access=access,
            protector=git.protector,
            pushes=git.pushes,
            reads=git.reads,
            writes=git.writes,
        )
        self.pulls = pull_service(base, replication, git, self.pushes, access, commits)
        self.outcomes = Outcomes(
            env=env,
            journal=storage.journal,
            cluster=cluster,
            replicas=replication.replicas,
            records=replication.records,
            access=access,
            limiter=git.reads.limiter,
        )


class RepositoryServices:
    """The services of ``node/service/repositories`` that only the API calls."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        git: GitServices,
        admin: Administration,
        housekeeping: Housekeeping,
        keeper: CommitKeeper,
        access: Access,
    ) -> None:
        env, storage, cluster, activity = base.parts
        names = admin.names
        self.owners = OwnerRenames(env, cluster.catalog, access, admin.writer, names.transitions)
        self.forks = Forks(
            env=env,
            storage=storage,
            catalog=cluster.catalog,
            replicas=replication.replicas,
            distributor=replication.distributor,
            reads=git.reads,
            contents=git.contents,
            writes=git.writes,
            access=access,
            names=names,
            quotas=git.quotas,
        )
        self.sweeps = Sweeps(
            env=env,
            storage=storage,
            peers=cluster.peers,
            reads=git.reads,
            writes=git.writes,
            contents=git.contents,
            replacing=housekeeping.replacing,
            borrowed=git.borrowed.among,
            keeper=keeper,
            access=access,
        )
        self.snapshots = NodeSnapshots(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=activity.transfers,
            replicas=replication.replicas,
            reads=git.reads,
            make_provable=partial(add_value, env, storage.journal, git.writes),
        )


class AdminServices:
    """The services that only the API calls to manage accounts, hooks and restores."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        placement: Placement,
        git: GitServices,
        admin: Administration,
        locks: LockService,
    ) -> None:
        env, storage, cluster, _ = base.parts
        access = placement.access
        edits = admin.edits
        self.hooks = HookService(env.clock, access, edits, placement.hooks)
        self.mirrors = MirrorService(cluster, access, self.hooks, placement.hooks)
        self.sign_ins = SignIns(env.config, access, edits, git.directory, admin.writer)
        self.mail_choices = MailChoices(env.config, access, edits, self.hooks.mailer)
        self.restorations = Restorations(env, access, admin.writer)
        self.access_log = AccessLogReader(replication.history, replication.old_records, git.reads)
        self.offboarding = Offboarding(
            config=env.config,
            journal=storage.journal,
            cluster=cluster,
            access=access,
            edits=edits,
            writer=admin.writer,
            directory=git.directory,
            locks=locks,
            cleanup=admin.cleanup,
        )


class ClusterServices:
    """The services that only the API calls to route requests, and to show and change the nodes."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        health: Health,
        git: GitServices,
        admin: Administration,
        housekeeping: Housekeeping,
        access: Access,
    ) -> None:
        env, storage, cluster, activity = base.parts
        replicas = replication.replicas
        transfers = activity.transfers
        self.routing = NodeRouting(
            env=env,
            fence=storage.fence,
            cluster=cluster,
            transfers=transfers,
            replicas=replicas,
            writes=git.writes.limiter,
            disk=base.disk,
            degradation=health.degradation,
        )
        self.overview = NodeOverview(
            env=env,
            journal=storage.journal,
            cluster=cluster,
            activity=activity,
            replicas=replicas,
            records=replication.records,
            disk=base.disk,
            usage=housekeeping.usage,
        )
        self.nodes = NodeService(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=transfers,
            keeper=admin.node_list,
            disk=base.disk,
            readiness=health.readiness,
            probe=admin.probe,
        )
        self.outposts = OutpostService(
            env.entropy, cluster, access, admin.names.transitions, admin.outposts
        )
        self.recovery = RecoveryService(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=transfers,
            replicas=replicas,
            access=access,
            reads=git.reads,
            writes=git.writes,
            writer=admin.writer,
            carrier=admin.carrier,
        )


def client_service(
    base: Base,
    replication: Replication,
    repairs: Repairs,
    placement: Placement,
    health: Health,
    git: GitServices,
    admin: Administration,
    housekeeping: Housekeeping,
    backup_runner: BackupRunner | None,
    commits: CommitsAdapter,
) -> Service:
    """Lists everything that the API calls."""
    env, _, _, _ = base.parts
    access = placement.access
    reading = ReadServices(base, replication, repairs, git)
    writing = WriteServices(base, replication, git, access, commits)
    repositories = RepositoryServices(
        base, replication, git, admin, housekeeping, writing.pulls.keeper, access
    )
    managing = AdminServices(base, replication, placement, git, admin, writing.locks)
    cluster = ClusterServices(base, replication, health, git, admin, housekeeping, access)
    return Service(
        status=health.status,
        links=health.links,
        access=access,
        expiries=placement.expiries,
        last_uses=placement.last_uses,
        reads=git.reads,
        contents=git.contents,
        published=git.published,
        directory=git.directory,
        fetches=reading.fetches,
        bundles=reading.bundles,
        inspector=reading.inspector,
        writes=git.writes,
        quotas=git.quotas,
        metadata=git.metadata,
        pushes=writing.pushes,
        pulls=writing.pulls,
        outcomes=writing.outcomes,
        locks=writing.locks,
        files=git.lfs,
        bucket=git.bucket,
        missing_files=git.missing_files,
        archives=LargeFileArchives(access, git.lfs),
        names=admin.names,
        owners=repositories.owners,
        forks=repositories.forks,
        sweeps=repositories.sweeps,
        snapshots=repositories.snapshots,
        edits=admin.edits,
        sign_ins=managing.sign_ins,
        mail_choices=managing.mail_choices,
        offboarding=managing.offboarding,
        access_log=managing.access_log,
        hooks=managing.hooks,
        mirrors=managing.mirrors,
        restorations=managing.restorations,
        archive_repair=housekeeping.archive_repair,
        backups=admin.backups,
        backup_trials=BackupTrials(env.config.me, backup_runner),
        routing=cluster.routing,
        overview=cluster.overview,
        nodes=cluster.nodes,
        outposts=cluster.outposts,
        recovery=cluster.recovery,
        upgrade=replication.membership.upgrade,
    )
