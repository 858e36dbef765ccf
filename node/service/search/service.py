"""Searches the default branches of all repositories that a client may read.

A search sees every acknowledged push, or names the repositories that it has not covered.

1. The nodes name the next repositories that have the query's trigrams (``survey.py``).
2. This node drops those that the client may not read (``scope.py``).
3. Each of the others is searched once, on a node that has indexed its newest commit.

The steps are repeated until the page is full. Nothing that an answer says, or where it ends,
depends on a repository that the client may not read.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby

import msgspec
from cachetools import LRUCache

from node.cluster.peers.fan_out import ask_each
from node.cluster.replica.parts import ClusterView
from node.common.answers.search import (
    CodeResults,
    Excerpt,
    FilePlace,
    FoundFile,
    SkippedFiles,
    UncoveredReason,
)
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import Busy, NodeError, ReadUnavailable
from node.common.search.matcher import Detail, Matcher
from node.common.search.parser import parse
from node.common.search.query import Query
from node.common.search.tokens import with_names
from node.protocol.features import Feature
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.queries import LOCATIONS_MAX
from node.protocol.search_queries import (
    FOUND_BYTES_MAX,
    FOUND_MAX,
    CandidateQuery,
    FileKey,
    MatchedFile,
    Matches,
    MatchQuery,
)
from node.records.access.rules import SELF, Credential, Right
from node.records.catalog.index import Kind
from node.service.access.authorizer import Access
from node.service.read.directory import Directory
from node.service.search.cursor import cursor_at, end_of, key_at
from node.service.search.local import LocalSearch
from node.service.search.scope import Listed, Scope
from node.service.search.survey import Survey

SEARCH_S = 5.0
"""After this time, a page ends although it is not full."""
GIVE_UP_S = 30.0
REFRESH_S = 3.0
UNCOVERED_MAX = 1000
SCOPES_MAX = 256


@dataclass(frozen=True, slots=True)
class SearchRequest:
    text: str
    after: str = ""
    """The ``next`` of the previous page."""
    limit: int = 30
    """The number of files, at most ``FOUND_MAX``."""
    detail: Detail = field(default_factory=Detail)


class CodeSearch:
    def __init__(
        self, cluster: ClusterView, access: Access, directory: Directory, local: LocalSearch
    ) -> None:
        self.local = local
        self._limiter = ConcurrencyLimiter[str](
            "searches", at_once=6, at_once_each=2, waiting=64, wait_s=20.0, each="client"
        )
        self.outcomes = Counter(complete=0, incomplete=0)
        self._cluster = cluster
        self._access = access
        self._directory = directory
        self._scopes = LRUCache[tuple[object, ...], Listed](SCOPES_MAX)

    async def find(self, by: Credential, request: SearchRequest) -> CodeResults:
        """Returns one page, which may be short or empty although another one follows.
        Raises ``AccessRefused``, ``InvalidQuery``, ``Busy`` and ``ReadRefused``."""
        access = self._access
        who = await access.require(by, Right.READ, SELF)
        if refusal := Feature.CODE_SEARCH.refusal("searching all repositories", access.state.level):
            raise ReadUnavailable(refusal)
        async with self._limiter.turn(who.holder, who.holder):
            query, matcher = await asyncio.to_thread(_compiled, request.text)
            has_all_names = await self._refresh()
            self._cluster.catalog.require_complete()
            who = await access.require(by, Right.READ, SELF)
            revision = access.revision
            scope = Scope(access, self._directory, by, who, query, matcher)
            if names := await scope.present_names():
                request = replace(request, text=with_names(request.text, names))
                query, matcher = await asyncio.to_thread(_compiled, request.text)
                scope = Scope(access, self._directory, by, who, query, matcher)
            page = _Page(self._cluster, self.local, scope, await self._listed(scope), request)
            results = await page.fill()
            # A credential that ended meanwhile has made every later repository look unreadable.
            await access.require(by, Right.READ, SELF)
            if access.revision != revision and not all(map(scope.may_read, page.repositories)):
                raise Busy("a repository or your rights have changed during the search; try again")

        if not has_all_names:
            if not results["uncovered"]:
                raise ReadUnavailable(
                    "this node cannot confirm the list of repositories; try again"
                )
            results["has_partial_counts"] = True
        self.outcomes["incomplete" if results["uncovered"] else "complete"] += 1
        return results

    async def _refresh(self) -> bool:
        """Returns whether this node now knows every repository that existed before the call."""
        try:
            async with asyncio.timeout(REFRESH_S):
                await self._access.refresh_for_write()
        except NodeError, TimeoutError:
            return False
        return True

    async def _listed(self, scope: Scope) -> Listed:
        key = scope.who, scope.login, scope.places, self._access.revision
        listed = self._scopes.get(key)
        if listed is None:
            listed = self._scopes[key] = await scope.first()
        return listed


class _Page:
    """Collects one page of results."""

    def __init__(
        self,
        cluster: ClusterView,
        local: LocalSearch,
        scope: Scope,
        listed: Listed,
        request: SearchRequest,
    ) -> None:
        self._cluster = cluster
        self._local = local
        self._scope = scope
        self._listed = listed
        self._request = request
        self._client = scope.who.holder
        self._limit = max(1, min(request.limit, FOUND_MAX))
        self._now = asyncio.get_running_loop().time
        self._began_at = self._now()
        self._files = list[FoundFile]()
        self._shown = set[RepoId]()
        self._size = 0
        self._cursor: FileKey | None = None
        """How far this page has come, as far as the client may know."""
        self._last_file: FileKey | None = None
        self._has_more = False
        """A full page ends only when a further file is found. Otherwise its cursor would tell that
        repositories which the client may not read have the query's trigrams."""
        self._uncovered = dict[RepoId, UncoveredReason]()
        self._has_partial_counts = not listed.is_whole

    @property
    def repositories(self) -> set[RepoId]:
        """Those that the page names."""
        return self._shown.union(self._uncovered)

    async def fill(self) -> CodeResults:
        after: FileKey | None = key_at(self._request.after)
        skipped = None
        await self._note_outposts()
        while after is not None and not self._is_finished():
            survey = Survey(self._cluster.peers, self._cluster.catalog, self._local, self._client)
            listed = self._listed
            await survey.ask(
                CandidateQuery(
                    self._client,
                    self._request.text,
                    after.family,
                    listed.repositories,
                    is_confined=listed.is_whole,
                )
            )
            skipped = skipped or self._skipped(survey)
            after = await self._search(survey, after)

        assert skipped is not None
        names = sorted((self._scope.name_of(key), why) for key, why in self._uncovered.items())
        return {
            "files": sorted(self._files, key=lambda file: file["repository"].lower()),
            "next": cursor_at(self._cursor) if after and self._cursor else None,
            "skipped": skipped,
            "uncovered": [
                {"repository": name, "reason": reason} for name, reason in names[:UNCOVERED_MAX]
            ],
            "uncovered_count": len(names),
            "has_partial_counts": self._has_partial_counts,
        }

    async def _note_outposts(self) -> None:
        """An outpost is not indexed, so its pushes are found only once they have reached home.
        Heartbeats tell whether they have."""
        catalog = self._cluster.catalog
        async for repository in catalog.walk(Kind.OUTPOSTS):
            listing = catalog.get(repository)
            for outpost in listing.outposts if listing else ():
                report = self._cluster.outposts.report(outpost.id)
                if (report is None or report.unsent) and repository in self._scope:
                    self._uncovered[repository] = "indexing" if report else "unavailable"

    def _is_finished(self) -> bool:
        """Raises ``Busy``."""
        elapsed_s = self._now() - self._began_at
        if self._cursor is None:
            if elapsed_s > GIVE_UP_S:
                raise Busy(f"the search has taken {GIVE_UP_S:g} s; narrow it with org: or repo:")
            return False
        return self._has_more or elapsed_s > SEARCH_S

    @property
    def _is_full(self) -> bool:
        return len(self._files) >= self._limit or self._size >= FOUND_BYTES_MAX

    def _skipped(self, survey: Survey) -> SkippedFiles:
        rows = (row for reply in survey.replies.values() for row in reply.skipped)
        newest = {row.repository: row for row in sorted(rows, key=lambda row: row.version)}
        counted = [row for key, row in newest.items() if self._scope.is_wanted(key)]
        self._has_partial_counts |= any(row.is_partial for row in counted)
        return {
            "binary": sum(row.binary for row in counted),
            "too_large": sum(row.too_large for row in counted),
            "lfs": sum(row.lfs for row in counted),
        }

    async def _search(self, survey: Survey, after: FileKey) -> FileKey | None:
        """Searches the families that all nodes have reported on. Returns where to continue, or
        ``None`` at the end."""
        cuts = [reply.last_family for reply in survey.replies.values() if reply.last_family]
        end = end_of(min(cuts)) if cuts else None
        # A repository that was behind may have been indexed since, and now have matches.
        wanted = await self._permitted({*survey.copies, *survey.behind})
        for repository in await survey.compare(wanted):
            self._uncovered.setdefault(repository, "unavailable")
        self._note_gaps(survey, wanted)
        if not survey.is_whole:
            await self._list_gaps(survey)

        families = {
            repository: copy.family
            for repository in wanted
            if (copy := survey.newest(repository)) and copy.commit
            if after.family <= copy.family and (end is None or copy.family < end.family)
            # An outdated copy may have a commit that was removed before guests could read it.
            if not (survey.gap(repository) and self._scope.is_guest(repository))
        }
        replies = await self._match(survey, families, after)
        reached = min((reply.reached for reply in replies if reply.reached), default=None)
        found = sorted((each for reply in replies for each in reply.files), key=_key_of)
        for key, same in groupby(found, key=_key_of):
            if reached is not None and key > reached:
                break
            if self._is_full:
                self._cursor = self._last_file
                self._has_more = True
                return after
            self._add(list(same))

        if reached is not None:
            self._cursor = reached
        elif families:
            self._cursor = end_of(max(families.values()))
        return reached or end

    async def _permitted(self, repositories: Collection[RepoId]) -> list[RepoId]:
        permitted = []
        for number, repository in enumerate(repositories, 1):
            if repository in self._scope:
                permitted.append(repository)
            if number % 64 == 0:
                await asyncio.sleep(0)
        return permitted

    def _note_gaps(self, survey: Survey, repositories: Collection[RepoId]) -> None:
        for repository in repositories:
            if reason := survey.gap(repository):
                self._uncovered.setdefault(repository, reason)

    async def _list_gaps(self, survey: Survey) -> None:
        """Examines each repository of the scope, because too few nodes have answered in full."""
        batch = list[RepoId]()

        async def examine() -> None:
            await survey.compare(batch)
            self._note_gaps(survey, batch)
            batch.clear()

        async with aclosing(self._scope.readable()) as repositories:
            async for repository in repositories:
                if len(self._uncovered) >= UNCOVERED_MAX:
                    return
                if self._now() - self._began_at > GIVE_UP_S:
                    raise Busy("too few nodes can search now; narrow the search, or try again")
                if repository not in self._uncovered and self._scope.is_wanted(repository):
                    batch.append(repository)
                if len(batch) == LOCATIONS_MAX:
                    await examine()
        await examine()

    async def _match(
        self, survey: Survey, repositories: Collection[RepoId], after: FileKey
    ) -> list[Matches]:
        """Has each repository searched on one node, or on the next one if that fails."""
        holders = {repository: survey.holders(repository) for repository in repositories}
        replies = list[Matches]()
        while holders:
            shares = defaultdict[NodeId, list[RepoId]](list)
            for repository, nodes in holders.items():
                shares[nodes.pop(0)].append(repository)
            answered = await ask_each(shares, partial(self._match_on, survey, shares, after))
            replies += answered.by_node.values()
            left = {each for node in answered.missing for each in shares[node]}
            left.update(each for reply in answered.by_node.values() for each in reply.unsearched)
            for repository in left:
                if not holders[repository]:
                    self._uncovered.setdefault(repository, "unavailable")
            holders = {each: holders[each] for each in left if holders[each]}
        return replies

    async def _match_on(
        self, survey: Survey, shares: Mapping[NodeId, list[RepoId]], after: FileKey, node: NodeId
    ) -> Matches | None:
        detail = self._request.detail
        query = MatchQuery(
            client=self._client,
            text=self._request.text,
            repositories=tuple((each, self._scope.name_of(each)) for each in shares[node]),
            after=after,
            limit=self._limit - len(self._files) + 1,
            lines_max=detail.lines_max,
            context=detail.context,
            follows_match=detail.follows_match,
        )
        return await survey.matches(node, query)

    def _add(self, same: Sequence[MatchedFile]) -> None:
        """Lists a file under the family's first repository, if the client may read that."""
        key = same[0].key
        path = key.path.decode(errors="replace")
        first_of = self._cluster.catalog.placement_id
        holders = sorted(
            (repository != first_of(repository), self._scope.name_of(repository), commit)
            for file in same
            for repository, commit in file.holders
        )
        places: list[FilePlace] = [
            {"repository": name, "commit": commit, "path": path} for _, name, commit in holders
        ]
        excerpt = msgspec.msgpack.decode(same[0].excerpt, type=Excerpt)
        self._files.append({**places[0], **excerpt, "blob": key.blob, "copies": places[1:]})
        self._shown.update(repository for file in same for repository, _ in file.holders)
        self._size += len(same[0].excerpt)
        self._last_file = key


def _key_of(file: MatchedFile) -> FileKey:
    return file.key


def _compiled(text: str) -> tuple[Query, Matcher]:
    query = parse(text)
    return query, Matcher(query)
