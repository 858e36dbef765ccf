"""The services that a node offers to its front ends. ``node/runtime`` builds them."""

from dataclasses import dataclass

from node.cluster.membership.upgrade import Upgrade
from node.service.access.authorizer import Access
from node.service.access.expiries import Expiries
from node.service.access.last_uses import LastUses
from node.service.archives.repair import ArchiveRepair
from node.service.backups.schedules import BackupSchedules
from node.service.backups.trials import BackupTrials
from node.service.cluster.link_survey import LinkSurvey
from node.service.cluster.nodes import NodeService
from node.service.cluster.overview import NodeOverview
from node.service.cluster.status import NodeStatus
from node.service.hooks.mail_choices import MailChoices
from node.service.hooks.mirrors import MirrorService
from node.service.hooks.webhooks import HookService
from node.service.lfs.archives import LargeFileArchives
from node.service.lfs.files import LargeFileService
from node.service.lfs.in_bucket import BucketUpkeep
from node.service.lfs.locks import LockService
from node.service.lfs.missing import MissingFiles
from node.service.metadata.store import MetadataStore
from node.service.offboarding.offboarding import Offboarding
from node.service.outposts.service import OutpostService
from node.service.pulls.service import PullService
from node.service.pulls.viewed_files import ViewedFiles
from node.service.quorum_loss.recoverer import RecoveryService
from node.service.read.bundles import BundleCache
from node.service.read.contents import RepositoryContents
from node.service.read.directory import Directory
from node.service.read.inspector import Inspector
from node.service.read.published import PublishedObjects
from node.service.read.reads import Reads
from node.service.read.upload_pack import FetchService
from node.service.records.access_edits import AccessEdits
from node.service.records.access_log import AccessLogReader
from node.service.records.former_history import FormerHistoryWriter
from node.service.records.restorations import Restorations
from node.service.repositories.feeds import NodeFeeds
from node.service.repositories.fork import Forks
from node.service.repositories.history_blocks import HistoryBlocks
from node.service.repositories.names import NameService
from node.service.repositories.owner_renames import OwnerRenames
from node.service.repositories.restored import BatchRestores
from node.service.repositories.snapshots import NodeSnapshots
from node.service.routing import NodeRouting
from node.service.search.service import CodeSearch
from node.service.sign_in.sign_ins import SignIns
from node.service.sweeps import Sweeps
from node.service.write.client_pushes import ClientPushes
from node.service.write.outcomes import Outcomes
from node.service.write.quotas import QuotaService
from node.service.write.spools import Spools
from node.service.write.writes import Writes


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """A running node as the API sees it."""

    status: NodeStatus
    access: Access
    expiries: Expiries
    last_uses: LastUses
    routing: NodeRouting
    reads: Reads
    fetches: FetchService
    bundles: BundleCache
    contents: RepositoryContents
    published: PublishedObjects
    directory: Directory
    inspector: Inspector
    search: CodeSearch
    writes: Writes
    pushes: ClientPushes
    outcomes: Outcomes
    quotas: QuotaService
    spools: Spools
    files: LargeFileService
    bucket: BucketUpkeep
    missing_files: MissingFiles
    archives: LargeFileArchives
    locks: LockService
    metadata: MetadataStore
    pulls: PullService
    names: NameService
    owners: OwnerRenames
    forks: Forks
    sweeps: Sweeps
    snapshots: NodeSnapshots
    feeds: NodeFeeds
    history_blocks: HistoryBlocks
    restorations: Restorations
    batch_restores: BatchRestores
    former_history: FormerHistoryWriter
    archive_repair: ArchiveRepair
    edits: AccessEdits
    offboarding: Offboarding
    access_log: AccessLogReader
    hooks: HookService
    mirrors: MirrorService
    backups: BackupSchedules
    backup_trials: BackupTrials
    viewed_files: ViewedFiles
    sign_ins: SignIns
    mail_choices: MailChoices
    overview: NodeOverview
    nodes: NodeService
    links: LinkSurvey
    upgrade: Upgrade
    outposts: OutpostService
    recovery: RecoveryService
