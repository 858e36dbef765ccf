"""The parts of the service of pull requests. ``node/runtime/pull_service.py`` connects them."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NoReturn

from node.common.ports.errors import NodeError
from node.records.access.rules import Credential
from node.records.pulls.commits import Commits
from node.service.pulls.advice import Advice
from node.service.pulls.allowances import Allowances
from node.service.pulls.approvals.readings import Readings
from node.service.pulls.attention.abandoned import AbandonedPulls
from node.service.pulls.attention.facts import Attention
from node.service.pulls.attention.inbox import Inbox
from node.service.pulls.attention.owner_requests import OwnerRequests
from node.service.pulls.branches import Branches
from node.service.pulls.build_releases import BuildReleases
from node.service.pulls.built_commits import BuiltCommits
from node.service.pulls.cross_references import CrossReferences
from node.service.pulls.events import PullEvents
from node.service.pulls.imports import PullImports
from node.service.pulls.keeper import CommitKeeper
from node.service.pulls.merging import Merges
from node.service.pulls.proposals import Proposals
from node.service.pulls.queue.auto_merges import AutoMerges
from node.service.pulls.queue.runner import QueueRunner
from node.service.pulls.reads import PullReader
from node.service.pulls.removal import Removals
from node.service.pulls.report import ReviewReport
from node.service.pulls.requests import Requests
from node.service.pulls.reviews import Reviews
from node.service.pulls.suggestions import Suggestions
from node.service.read.contents import RepositoryContents
from node.service.read.published import PublishedObjects

CommitsAdapter = Callable[[RepositoryContents, PublishedObjects, Credential, str], Commits]
"""Runs git for writes, in workers of a higher layer. The last arguments are ``CommitsFor``'s."""


def without_workers(*_: object) -> NoReturn:
    raise NodeError("this node has no workers, so it cannot write pull requests")


@dataclass(frozen=True, slots=True)
class PullService:
    reader: PullReader
    allowances: Allowances
    removals: Removals
    events: PullEvents
    cross_references: CrossReferences
    advice: Advice
    requests: Requests
    owners: OwnerRequests
    readings: Readings
    reviews: Reviews
    merges: Merges
    suggestions: Suggestions
    proposals: Proposals
    built_commits: BuiltCommits
    branches: Branches
    build_releases: BuildReleases
    auto_merges: AutoMerges
    queue: QueueRunner
    report: ReviewReport
    attention: Attention
    abandoned: AbandonedPulls
    inbox: Inbox
    keeper: CommitKeeper
    imports: PullImports
