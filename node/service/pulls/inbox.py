"""Finds a person's open pull requests in all repositories, by asking every node.

Of the copies of a repository, the newest counts. A node names only the repositories in which it has
a match, so an outdated copy may be the only one that is named. If one of its voters has not named
it, all nodes are asked about that repository.

A majority of its voters has each acknowledged write. So the result is complete if the nodes that
have not answered cannot be a majority of any repository's voters.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from node.access.rules import Who
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.common.tasks import cancel_all
from node.ports.errors import NodeError
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.queries import PULLS_MAX, CopyPulls, PullQuery, PullReport
from node.pulls import waiting
from node.pulls.waiting import Item, Matches
from node.replica.parts import ClusterView
from node.service.access.authorizer import Access
from node.service.pulls.open_pulls import WAIT_S, OpenPulls

QUERY_TIMEOUT_S = WAIT_S + 1.0
PATIENCE_S = 0.25
"""After this time, a query no longer waits for nodes that the result can do without."""


@dataclass(frozen=True, slots=True)
class Found:
    """Both lists begin with the most recently updated request."""

    authored: list[Item] = field(default_factory=list)
    to_review: list[Item] = field(default_factory=list)
    has_more_authored: bool = False
    has_more_to_review: bool = False
    is_complete: bool = True
    """If not, requests may be missing or outdated."""


class Inbox:
    def __init__(
        self,
        cluster: ClusterView,
        local: OpenPulls,
        access: Access,
        limiter: ConcurrencyLimiter,
    ) -> None:
        self._nodes = cluster.nodes
        self._peers = cluster.peers
        self._catalog = cluster.catalog
        self.local = local
        self._access = access
        self._limiter = limiter

    async def search(
        self, who: Who, *, author: str = "", reviewer: str = "", client: str = ""
    ) -> Found:
        """Returns the requests of ``author``, and those that wait for ``reviewer``, in the
        repositories that ``who`` may read now. Raises ``Busy``."""
        query = PullQuery(who.holder, author, reviewer, self._catalog.version)
        async with self._limiter.turn(ANY, client):
            reports = await self._ask(query)
            copies = _newest(_copies_in(reports))
            first = self._matches(who, query, copies)
            shown = {item.repository for item in (*first.authored, *first.to_review)}
            copies = {repository: copies[repository] for repository in shown}
            is_complete = self._suffice(reports)

            if disputed := _disputed(reports, copies):
                reports = await self._ask(replace(query, repositories=disputed))
                is_complete = is_complete and self._suffice(reports)
                copies = _newest([*copies.values(), *_copies_in(reports)])

        found = self._matches(who, query, copies)
        return Found(
            authored=found.authored[:PULLS_MAX],
            to_review=found.to_review[:PULLS_MAX],
            has_more_authored=len(first.authored) > PULLS_MAX,
            has_more_to_review=len(first.to_review) > PULLS_MAX,
            is_complete=is_complete,
        )

    def _matches(self, who: Who, query: PullQuery, copies: Mapping[RepoId, CopyPulls]) -> Matches:
        state = self._access.state
        pulls = (
            (repository, pull)
            for repository, copy in copies.items()
            if waiting.is_shown(state, who, repository)
            for pull in copy.pulls
        )
        return waiting.matches(state, query, pulls)

    async def _ask(self, query: PullQuery) -> dict[NodeId, PullReport]:
        reports: dict[NodeId, PullReport] = {}
        peers = self._peers
        nodes = {self._nodes.me, *peers.others} - (peers.silent - peers.late)

        async def ask(node: NodeId) -> None:
            with suppress(NodeError, TimeoutError):
                if node == self._nodes.me:
                    async with asyncio.timeout(QUERY_TIMEOUT_S):
                        reports[node] = await self.local.report(query)
                else:
                    reports[node] = await peers.request(node, query, timeout_s=QUERY_TIMEOUT_S)

        tasks = [asyncio.create_task(ask(node)) for node in nodes]
        try:
            _, running = await asyncio.wait(tasks, timeout=PATIENCE_S)
            while running and not self._suffice(reports):
                _, running = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            for task in set(tasks) - running:
                task.result()
        finally:
            await cancel_all(tasks)
        return reports

    def _suffice(self, reports: Mapping[NodeId, PullReport]) -> bool:
        """Whether a majority of the voters of every repository has answered for it."""
        answered = {node for node, report in reports.items() if not report.is_partial}
        missing = {self._nodes.me, *self._peers.others} - answered
        unread = defaultdict[RepoId, set[NodeId]](missing.copy)
        for node, report in reports.items():
            for repository in report.unread:
                unread[repository].add(node)
        if any(self._was_moving(node) for node in missing):
            return False
        return not any(map(self._nodes.may_hold_majority, (missing, *unread.values())))

    def _was_moving(self, node: NodeId) -> bool:
        """A node that was still handing out copies may have repositories with fewer voters than
        placement wants."""
        pong = self._peers.pongs.get(node)
        return bool(pong and pong.progress and pong.progress.incoming)


def _copies_in(reports: Mapping[NodeId, PullReport]) -> list[CopyPulls]:
    return [copy for report in reports.values() for copy in report.copies]


def _newest(copies: Iterable[CopyPulls]) -> dict[RepoId, CopyPulls]:
    return {copy.repository: copy for copy in sorted(copies, key=lambda copy: copy.version)}


def _disputed(
    reports: Mapping[NodeId, PullReport], copies: Mapping[RepoId, CopyPulls]
) -> tuple[RepoId, ...]:
    """Returns the repositories that may have a newer copy without a match: one of their voters has
    found nothing, or too few of them have answered."""
    named = {
        node: {*report.unread, *(copy.repository for copy in report.copies)}
        for node, report in reports.items()
    }

    def is_confirmed(copy: CopyPulls) -> bool:
        answered = named.keys() & copy.voters.nodes
        agree = all(copy.repository in named[node] for node in answered)
        return agree and len(answered) >= copy.voters.majority

    return tuple(copy.repository for copy in copies.values() if not is_confirmed(copy))
