"""The parts of the service of pull requests, and how they are connected."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NoReturn

from node.cluster.replica.history import HistoryReader
from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.records.access.rules import Credential
from node.records.pulls.commits import Commits
from node.service.access.authorizer import Access
from node.service.access.record_history import RecordHistory
from node.service.metadata.required import RequiredStatuses
from node.service.metadata.store import MetadataStore
from node.service.pulls.advice import Advice
from node.service.pulls.approvals.former_bases import FormerBases
from node.service.pulls.approvals.makers import CredentialMakers
from node.service.pulls.approvals.pushers import Pushers
from node.service.pulls.approvals.readings import Readings
from node.service.pulls.attention.abandoned import AbandonedPulls
from node.service.pulls.attention.facts import Attention
from node.service.pulls.attention.inbox import Inbox
from node.service.pulls.attention.open_pulls import OpenPulls
from node.service.pulls.attention.owner_requests import OwnerRequests
from node.service.pulls.branches import Branches
from node.service.pulls.events import PullEvents
from node.service.pulls.keeper import CommitKeeper
from node.service.pulls.merging import Merges
from node.service.pulls.push_times import PushTimes
from node.service.pulls.queue.auto_merges import AutoMerges
from node.service.pulls.queue.candidates import Candidates
from node.service.pulls.queue.intent_checks import IntentChecks
from node.service.pulls.queue.runner import QueueRunner
from node.service.pulls.queue.steps import QueueSteps
from node.service.pulls.reads import PullReader
from node.service.pulls.report import ReviewReport
from node.service.pulls.requests import Requests
from node.service.pulls.reviews import Reviews
from node.service.pulls.rule_history import RuleHistory
from node.service.pulls.store import PullStore
from node.service.pulls.turns import RefTurns
from node.service.pulls.writes import CommitsFor, PullWriter
from node.service.read.contents import RepositoryContents
from node.service.read.published import PublishedObjects
from node.service.read.reads import Reads
from node.service.write.client_pushes import ClientPushes
from node.service.write.locked_files import LockedFiles
from node.service.write.protection import Protector
from node.service.write.push import Pushes
from node.service.write.quotas import QuotaService

CommitsAdapter = Callable[[RepositoryContents, PublishedObjects, Credential, str], Commits]
"""Runs git for writes, in workers of a higher layer. The last arguments are ``CommitsFor``'s."""


def without_workers(*_: object) -> NoReturn:
    raise NodeError("this node has no workers, so it cannot write pull requests")


@dataclass(frozen=True, slots=True)
class PullService:
    reader: PullReader
    events: PullEvents
    advice: Advice
    requests: Requests
    owners: OwnerRequests
    readings: Readings
    reviews: Reviews
    merges: Merges
    branches: Branches
    auto_merges: AutoMerges
    queue: QueueRunner
    report: ReviewReport
    attention: Attention
    abandoned: AbandonedPulls
    inbox: Inbox
    keeper: CommitKeeper


def pull_service(
    env: Environment,
    storage: Storage,
    cluster: ClusterView,
    replicas: Replicas,
    tasks: Tasks,
    history: HistoryReader,
    old_records: OldRecords,
    reads: Reads,
    contents: RepositoryContents,
    metadata: MetadataStore,
    store: PullStore,
    pushes: ClientPushes,
    own_pushes: Pushes,
    protector: Protector,
    locks: LockedFiles,
    access: Access,
    quotas: QuotaService,
    commits_for: CommitsFor,
) -> PullService:
    pushers = Pushers(history, store)
    records = RecordHistory(history, replicas, old_records, client="pull requests")
    makers = CredentialMakers(records, access)
    statuses = RequiredStatuses(reads, metadata, access)
    identity = cluster.peers.identity
    reader = PullReader(
        store, pushers, PushTimes(history), makers, metadata, statuses, locks, access, identity
    )
    turns = RefTurns(env.config.timing.limit_s)
    writer = PullWriter(env, reads, metadata, reader, access, quotas, turns, commits_for)
    attention = Attention(env.config.me, reader, writer, metadata, access, commits_for)
    open_pulls = OpenPulls(env, storage, cluster, replicas, reads, reader, attention, access, tasks)
    readings = Readings(store, writer, metadata, access)
    branches = Branches(reads, reader, pushes, access)
    merges = Merges(reader, writer, pushes, statuses, branches, access)
    candidates = Candidates(store, writer, own_pushes, protector, statuses, access)
    checks = IntentChecks(history, access)
    steps = QueueSteps(env, reader, writer, merges, candidates, checks, access)
    owners = OwnerRequests(env.config.me, reads, reader, writer, access, commits_for)
    return PullService(
        reader=reader,
        events=PullEvents(history),
        advice=Advice(reader, access),
        requests=Requests(reader, writer, pushers, access, owners),
        owners=owners,
        readings=readings,
        reviews=Reviews(reader, writer, FormerBases(history), readings, access),
        merges=merges,
        branches=branches,
        auto_merges=AutoMerges(env.clock, reader, writer, checks, candidates),
        queue=QueueRunner(env, storage, cluster, steps, access),
        report=ReviewReport(history, store, RuleHistory(history, old_records, reads, access)),
        attention=attention,
        abandoned=AbandonedPulls(env, storage, cluster, reads, reader, writer, attention, access),
        inbox=Inbox(cluster, open_pulls, access, reads.limiter),
        keeper=CommitKeeper(env, storage, replicas, reads, contents, metadata, store, turns),
    )
