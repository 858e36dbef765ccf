"""Finds a person's open pull requests in all repositories, or an owner's, by asking every node.

Of the copies of a repository, the newest counts. A node names only the repositories in which it has
a match, so an outdated copy may be the only one that is named. If one of its voters has not named
it, all nodes are asked about that repository.

A majority of its voters has each acknowledged write. So the result is complete if the nodes that
have not answered cannot be a majority of any repository's voters.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from node.cluster.peers.fan_out import ask_each, covers_every_repository
from node.cluster.replica.parts import ClusterView
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.common.lru_cache import LruCache
from node.common.ports.errors import EditRefused
from node.protocol.features import Feature
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.queries import PULLS_MAX, CopyPulls, PullCursor, PullQuery, PullReport
from node.protocol.unset import UNSET
from node.records.access.rules import Who
from node.records.pulls import inbox, people
from node.records.pulls.inbox import Item, Matches
from node.records.pulls.search import PullSearch
from node.service.access.authorizer import Access
from node.service.pulls.attention.open_pulls import WAIT_S, OpenPulls

QUERY_TIMEOUT_S = WAIT_S + 1.0
PATIENCE_S = 0.25
"""After this time, a query no longer waits for nodes that the result can do without."""
COUNT_FRESH_S = 5.0
"""For this long, a count is not asked for again."""
COUNT_SHOWN_S = 60.0
"""For this long, pages begin with a count, which their script then brings up to date."""
COUNTS_MAX = 10_000
COUNTS_AT_ONCE = 4


@dataclass(frozen=True, slots=True)
class Found:
    """Both lists begin with the most recently updated pull request."""

    authored: list[Item] = field(default_factory=list)
    waiting: list[Item] = field(default_factory=list)
    has_more_authored: bool = False
    has_more_waiting: bool = False
    is_complete: bool = True
    """If not, requests may be missing or outdated."""

    @property
    def count(self) -> int:
        return PULLS_MAX + 1 if self.has_more_waiting else len(self.waiting)


@dataclass(frozen=True, slots=True)
class OfOwner:
    """A page of a search's matches, beginning with the most recently updated one."""

    items: list[Item] = field(default_factory=list)
    following: PullCursor | None = None
    """Where the next page continues. A page can be short, or empty, without being the last."""
    is_complete: bool = True


class _Counted(NamedTuple):
    number: int
    counted_at: float
    rights_version: int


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
        self._counts = LruCache[Who, _Counted](COUNTS_MAX)
        # Counts have a queue of their own, so that no page waits behind them.
        self._counting = ConcurrencyLimiter[str](
            "counts of pull requests",
            at_once=COUNTS_AT_ONCE,
            at_once_each=1,
            waiting=256,
            wait_s=QUERY_TIMEOUT_S,
            each="account",
        )

    async def search(
        self, who: Who, *, author: str = "", reviewer: str = "", client: str = ""
    ) -> Found:
        """Returns the pull requests of ``author``, and those that wait for ``reviewer``, in the
        repositories that ``who`` may read now. Raises ``Busy``."""
        async with self._limiter.turn(ANY, client):
            return await self._search(who, author, reviewer)

    async def of_owner(
        self, who: Who, text: str, client: str = "", before: PullCursor | None = None
    ) -> OfOwner:
        """Searches the owner's repositories that ``who`` may read now.
        Raises ``Busy`` and ``EditRefused``."""
        wanted = PullSearch.parse(text, people.login_of(who))
        if not wanted.owner:
            raise EditRefused("a search in several repositories needs an owner: add org:NAME")
        if wanted.ascending:
            raise EditRefused("an owner's pull requests begin with the most recently updated one")
        if refusal := Feature.OWNER_PULLS.refusal("a search with org:", self._access.state.level):
            raise EditRefused(refusal)

        version = self._catalog.version
        query = PullQuery(who.holder, "", "", version, search=text, before=before or UNSET)
        async with self._limiter.turn(ANY, client):
            reports = await self._ask(query)
        items = [
            Item(repository, pull)
            for repository, copy in _newest(_copies_in(reports)).items()
            if copy.pulls and inbox.is_shown(self._access.state, who, repository)
            for pull in copy.pulls
        ]
        items.sort(key=_cursor_of, reverse=True)

        # The page ends where the first node has stopped, since that one may have further matches.
        ends = [report.searched_to for report in reports.values() if report.searched_to]
        if len(items) > PULLS_MAX:
            ends.append(_cursor_of(items[PULLS_MAX - 1]))
        end = max(ends, default=None)
        shown = [item for item in items if end is None or _cursor_of(item) >= end]
        return OfOwner(shown, end, self._suffice(reports))

    async def count(self, who: Who, age_s_max: float = COUNT_FRESH_S) -> int | None:
        """Returns how many pull requests wait for the client, or ``None`` if too few nodes have
        answered. ``PULLS_MAX + 1`` stands for any higher number. Raises ``Busy``."""
        async with self._counting.turn(who.holder, who.holder):
            known = self.known_count(who, age_s_max)
            if known is not None:
                return known
            found = await self._search(who, "", people.login_of(who))
        return found.count if found.is_complete else None

    def known_count(self, who: Who, age_s_max: float = COUNT_SHOWN_S) -> int | None:
        """Returns a recent count without any waiting. A change of rights voids it."""
        counted = self._counts.get(who)
        if counted is None or counted.rights_version != self._catalog.rights_version:
            return None
        age_s = asyncio.get_running_loop().time() - counted.counted_at
        return counted.number if age_s < age_s_max else None

    async def _search(self, who: Who, author: str, reviewer: str) -> Found:
        began_at = asyncio.get_running_loop().time()
        rights_version = self._catalog.rights_version
        query = PullQuery(who.holder, author, reviewer, self._catalog.version)
        reports = await self._ask(query)
        copies = _newest(_copies_in(reports))
        first = self._matches(who, query, copies)
        shown = {item.repository for item in (*first.authored, *first.waiting)}
        copies = {repository: copies[repository] for repository in shown}
        is_complete = self._suffice(reports)

        if disputed := _disputed(reports, copies):
            reports = await self._ask(replace(query, repositories=disputed))
            is_complete = is_complete and self._suffice(reports)
            copies = _newest([*copies.values(), *_copies_in(reports)])

        matches = self._matches(who, query, copies)
        found = Found(
            authored=matches.authored[:PULLS_MAX],
            waiting=matches.waiting[:PULLS_MAX],
            has_more_authored=len(first.authored) > PULLS_MAX,
            has_more_waiting=len(first.waiting) > PULLS_MAX,
            is_complete=is_complete,
        )
        if reviewer == people.login_of(who):
            self._counts.discard(who)
            if is_complete:
                self._counts.put(who, _Counted(found.count, began_at, rights_version))
        return found

    def _matches(self, who: Who, query: PullQuery, copies: Mapping[RepoId, CopyPulls]) -> Matches:
        state = self._access.state
        pulls = (
            (repository, pull)
            for repository, copy in copies.items()
            if inbox.is_shown(state, who, repository)
            for pull in copy.pulls
        )
        return inbox.matches(state, query, pulls)

    async def _ask(self, query: PullQuery) -> dict[NodeId, PullReport]:
        peers = self._peers

        async def ask(node: NodeId) -> PullReport:
            if node != self._nodes.me:
                return await peers.request(node, query, timeout_s=QUERY_TIMEOUT_S)
            async with asyncio.timeout(QUERY_TIMEOUT_S):
                return await self.local.report(query)

        replies = await ask_each(
            {self._nodes.me, *peers.others},
            ask,
            skipped=peers.silent - peers.late,
            suffice=self._suffice,
            patience_s=PATIENCE_S,
        )
        return replies.by_node

    def _suffice(self, reports: Mapping[NodeId, PullReport]) -> bool:
        """Whether a majority of the voters of every repository has answered for it."""
        answered = {node for node, report in reports.items() if not report.is_partial}
        missing = {self._nodes.me, *self._peers.others} - answered
        unread = defaultdict[RepoId, set[NodeId]](missing.copy)
        for node, report in reports.items():
            for repository in report.unread:
                unread[repository].add(node)
        if not covers_every_repository(self._peers, missing):
            return False
        return not any(map(self._nodes.may_hold_majority, unread.values()))


def _cursor_of(item: Item) -> PullCursor:
    return inbox.cursor_of(item.repository, item.pull.number, item.pull.updated_ms)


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
