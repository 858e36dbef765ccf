"""Searches code. The search of one revision runs in the web UI's worker pool, under that pool's
limits."""

from typing import Annotated

import msgspec
from fastapi import Query, Request, Response

from api.authorization import ANYBODY, READ, Served, by
from api.disconnects import while_connected
from api.incomplete import require_complete
from api.problems import problem
from api.rest.answers import answer, link_to_cursor, read_headers
from api.rest.openapi import FRESHNESS_PROBLEMS, READ_HEADERS, READ_PROBLEMS, documented
from api.rest.parameters import Fresh, Limit, Name
from api.rest.router import ServiceRoutes, route
from api.shared.jobs import QUERY_LENGTH_MAX
from api.shared.revisions import rev_of
from node.common.answers.repositories import SearchResult
from node.common.answers.search import CONTEXT_MAX, FILES_MAX, LINES_MAX, CodeResults
from node.common.search.matcher import Detail
from node.config import Config
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.rules import ANONYMOUS
from node.service.facade import Service
from node.service.search.service import SearchRequest
from node.service.workers.jobs import IndexPlace
from node.service.workers.links import PATH_LENGTH_MAX
from node.service.workers.objects.calls import Search
from node.service.workers.pool import Workers
from node.service.workers.repository_jobs import RepositoryJobs

_ONE_LINE = r"^[^\x00\n]*$"

Text = Annotated[
    str,
    Query(
        min_length=1,
        max_length=QUERY_LENGTH_MAX,
        pattern=_ONE_LINE,
        description="The text to find.",
    ),
]
Revision = Annotated[str, Query(max_length=1024, description="A branch, tag or commit.")]
Below = Annotated[
    str,
    Query(
        max_length=PATH_LENGTH_MAX, pattern=_ONE_LINE, description="Only this file or directory."
    ),
]
Regex = Annotated[bool, Query(description="q is a POSIX extended regular expression.")]
IgnoreCase = Annotated[bool, Query(description="Match upper and lower case alike.")]
CodeQuery = Annotated[
    str,
    Query(
        description='Text, a "phrase" or a /regular expression/, with OR, NOT and qualifiers.',
        examples=["yaml.load( language:python"],
    ),
]
Cursor = Annotated[
    str | None,
    Query(
        max_length=2 * PATH_LENGTH_MAX,  # a cursor has a path
        description="From ``next`` or the Link header of the page before.",
    ),
]
Files = Annotated[int, Query(ge=1, le=FILES_MAX, description="The maximum number of files.")]
Lines = Annotated[
    int, Query(ge=0, le=LINES_MAX, description="The maximum number of matching lines of a file.")
]
Context = Annotated[
    int, Query(ge=0, le=CONTEXT_MAX, description="The number of lines around each matching line.")
]


class SearchRoutes(ServiceRoutes):
    tag = "repositories"

    def __init__(self, service: Service, config: Config, workers: Workers | None) -> None:
        super().__init__(service, config)
        self._workers = workers

    @route("GET", "/-/search", ANYBODY)
    @documented("searchCode", {200: CodeResults}, READ_PROBLEMS, headers=("Link",))
    async def search_all(
        self,
        request: Request,
        q: CodeQuery,
        cursor: Cursor = None,
        limit: Files = 30,
        lines: Lines = 10,
        context: Context = 0,
    ) -> Response:
        """Search the default branches of all repositories that the caller may read. A page may be
        short or empty without being the last."""
        asked = SearchRequest(q, cursor or "", limit, Detail(lines, context))
        async with while_connected(request.receive):
            results = await self._service.search.find(by(request), asked)
        link = link_to_cursor(
            request, results["next"], q=q, limit=limit, lines=lines, context=context
        )
        return answer(results, headers=link)

    @route("GET", "/repos/{owner}/{repo}/search", READ, Served.BY_NEAREST_COPY)
    @documented(
        "searchText",
        {200: SearchResult},
        ("repository-incomplete", "no-such-path", *FRESHNESS_PROBLEMS),
        headers=READ_HEADERS,
    )
    async def search(
        self,
        request: Request,
        name: Name,
        fresh: Fresh,
        q: Text,
        rev: Revision = "HEAD",
        path: Below = "",
        regex: Regex = False,
        ignore_case: IgnoreCase = False,
        limit: Limit = 100,
    ) -> Response:
        """Find lines in the text files of one revision."""
        if self._workers is None:
            raise problem("no-such-path", "This node does not serve the contents of repositories.")
        service = self._service
        register = await self._read(request, name, fresh)
        require_complete(register)
        at = rev_of(ShownRefs(service.access.state, register), rev)

        def job_of(folder: str, copy: tuple[int, ...]) -> Search:
            target = folder, copy, at.word, at.oid, path.strip("/")
            return Search(
                *target,
                query=q,
                regex=regex,
                ignore_case=ignore_case,
                matches_max=limit,
                index=IndexPlace(str(self._config.data_dir), register.repository),
            )

        client = None if request.state.who is ANONYMOUS else self._client(request)
        jobs = RepositoryJobs(
            self._workers, service.contents, service.published, by(request), client
        )
        async with while_connected(request.receive):
            result = await jobs.run(register, job_of)
        if result.problem:
            raise problem(result.problem, result.detail)
        return answer(
            msgspec.json.decode(result.body, type=SearchResult),
            headers=read_headers(register, fresh.consistency),
        )
