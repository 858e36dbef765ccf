"""Builds the service of pull requests."""

from functools import partial

from node.runtime.base import Base
from node.runtime.cluster import Replication
from node.runtime.services import GitServices
from node.service.access.authorizer import Access
from node.service.access.record_history import RecordHistory
from node.service.pulls.advice import Advice
from node.service.pulls.allowances import Allowances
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
from node.service.pulls.build_releases import BuildReleases
from node.service.pulls.built_commits import BuiltCommits
from node.service.pulls.cross_references import CrossReferences
from node.service.pulls.events import PullEvents
from node.service.pulls.former_history import FormerHistory
from node.service.pulls.imports import PullImports
from node.service.pulls.keeper import CommitKeeper
from node.service.pulls.merging import Merges
from node.service.pulls.proposals import Proposals
from node.service.pulls.push_times import PushTimes
from node.service.pulls.queue.auto_merges import AutoMerges
from node.service.pulls.queue.candidates import Candidates
from node.service.pulls.queue.intent_checks import IntentChecks
from node.service.pulls.queue.runner import QueueRunner
from node.service.pulls.queue.steps import QueueSteps
from node.service.pulls.reads import PullReader
from node.service.pulls.removal import Removals
from node.service.pulls.report import ReviewReport
from node.service.pulls.requests import Requests
from node.service.pulls.reviews import Reviews
from node.service.pulls.rule_history import RuleHistory
from node.service.pulls.service import PullService
from node.service.pulls.settlement import Settlement
from node.service.pulls.suggestions import Suggestions
from node.service.pulls.turns import RefTurns
from node.service.pulls.writes import PullWriter
from node.service.records.former_history import FormerClusters
from node.service.records.writer import RecordWriter
from node.service.write.client_pushes import ClientPushes


def pull_service(
    base: Base,
    replication: Replication,
    git: GitServices,
    pushes: ClientPushes,
    access: Access,
    former_clusters: FormerClusters,
    record_writer: RecordWriter,
) -> PullService:
    env, storage, cluster, _ = base.parts
    replicas = replication.replicas
    history = replication.history
    reads = git.reads
    metadata = git.metadata
    store = git.pulls
    commits_for = partial(base.adapters.commits, git.contents, git.published)

    former = FormerHistory(history, metadata.loader)
    pushers = Pushers(history, store)
    records = RecordHistory(history, replicas, replication.old_records, client="pull requests")
    makers = CredentialMakers(records, access)
    statuses = git.statuses
    identity = cluster.peers.identity
    reader = PullReader(
        store,
        pushers,
        PushTimes(history),
        makers,
        metadata,
        statuses,
        git.locked_files,
        access,
        identity,
    )
    settlement = Settlement(env, cluster, reads, store, git.published, access)
    allowances = Allowances(env, cluster, access, git.quotas, record_writer, settlement)
    git.lfs.charge_proposers_with(allowances.charge_files)
    turns = RefTurns(env.config.timing.limit_s)
    writer = PullWriter(env, reads, metadata, reader, access, git.quotas, turns, commits_for)
    attention = Attention(env.config.me, reader, writer, metadata, access, commits_for)
    open_pulls = OpenPulls(
        env, storage, cluster, replicas, reads, reader, attention, access, base.tasks
    )
    readings = Readings(store, writer, metadata, access)
    branches = Branches(reads, reader, pushes, access)
    proposals = Proposals(reads, reader, writer, pushes, access, allowances, git.published)
    merges = Merges(reader, writer, pushes, statuses, branches, proposals, access)
    candidates = Candidates(store, writer, git.pushes, git.protector, statuses, access)
    checks = IntentChecks(history, access)
    steps = QueueSteps(env, reader, writer, merges, candidates, checks, access)
    owners = OwnerRequests(env.config.me, reads, reader, writer, access, commits_for)
    requests = Requests(reader, writer, pushers, access, owners)
    return PullService(
        reader=reader,
        allowances=allowances,
        removals=Removals(writer),
        events=PullEvents(history, former),
        cross_references=CrossReferences(store, access, base.tasks),
        advice=Advice(reader, access),
        requests=requests,
        owners=owners,
        readings=readings,
        reviews=Reviews(reader, writer, FormerBases(history), readings, access),
        merges=merges,
        proposals=proposals,
        suggestions=Suggestions(reader, writer, merges, access),
        built_commits=BuiltCommits(
            reads, reader, writer, requests, proposals, pushes, git.writes, access
        ),
        branches=branches,
        build_releases=BuildReleases(reader, writer, access),
        auto_merges=AutoMerges(env.clock, reader, writer, checks, candidates),
        queue=QueueRunner(env, storage, cluster, steps, access),
        report=ReviewReport(
            former,
            store,
            RuleHistory(history, replication.old_records, reads, access, former_clusters),
        ),
        attention=attention,
        abandoned=AbandonedPulls(env, storage, cluster, reads, reader, writer, attention, access),
        inbox=Inbox(cluster, open_pulls, access, reads.limiter),
        keeper=CommitKeeper(
            env, storage, replicas, reads, git.contents, metadata, store, turns, access
        ),
        imports=PullImports(reads, reader, writer, pushes, access),
    )
