"""An authorized GitHub API request: reads the body and the repository, runs operations in a worker,
and builds the response."""

import gzip
import re
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from io import BytesIO
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import msgspec
from cachetools import FIFOCache
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from api.authorization import by, client_of, named, visitor
from api.etags import REVALIDATE, etag_of, is_cached
from api.freshness import Freshness, consistency_headers, position_headers
from api.git.budget import Budget, Share
from api.incomplete import is_about_content, require_complete
from api.problems import problem
from api.rest.bodies import as_utf8, read_body, too_large
from api.shared.jobs import run_job
from api.shared.request import PAGES_MAX, ClientRequest
from api.shared.revisions import Rev, rev_of
from api.site import base_url
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.pacing import Pacing
from node.common.tasks import offloaded
from node.config import Config
from node.config.capacity import Capacity
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import RepoId
from node.protocol.model.names import HIDDEN_PREFIX, RepositoryName
from node.protocol.model.register import Register
from node.protocol.timing import Timing
from node.records.access import rules
from node.records.access.mail import commit_address
from node.records.access.protection.protect import Rule, rules_of
from node.records.access.records import RepositoryRecord
from node.records.access.rules import ANONYMOUS, Right
from node.records.access.state import AccessState
from node.service.facade import Service
from node.service.read.reads import Consistency
from node.service.workers.lanes import Lanes
from node.service.workers.objects.calls import Call, CallResult, Refused, decoded
from node.service.workers.pool import Workers

PREFIX = "/api/v3"
JSON = "application/json; charset=utf-8"
BODY_BYTES_MAX = 8 * 1024**2
NUMBERS_MAX = 10_000
BODY_COPIES = 3
"""How many copies of a request body are in memory at once: the original, one in the worker's job,
and one in the pack."""
QUERY_SHARE = 0.25
QUERY_CREDIT_S = 1.0
"""How much CPU time a client's GraphQL queries may use beyond their share. Usual ones need less."""
NO_REV = Rev("", "")
LATEST = Freshness(Consistency.LINEARIZABLE)


_MEDIA = re.compile(r"application/vnd\.github(?:\.\w+)?\.(raw|object|sha|diff|patch|html)\b")
_PULL_HEAD = re.compile(r"refs/pull/[0-9]+/head")
_WITH_SUFFIX = re.compile(r"([^~^]+)((?:[~^][0-9]{0,9}|\^\{(?:commit|tree)?\}){1,32})")


class Paging(NamedTuple):
    page: int
    size: int

    @property
    def window(self) -> slice:
        return slice((self.page - 1) * self.size, self.page * self.size)


def from_terraform(headers: Mapping[str, str]) -> bool:
    """Whether the client is GitHub's Terraform provider, recognized by an API preview that it
    always requests."""
    return "stone-crop-preview" in headers.get("accept", "")


def rest_workers(environment: Mapping[str, str], capacity: Capacity | None = None) -> Workers:
    """Creates REST's own worker pool.
    API bursts then cannot slow the web UI, and the UI's git blame cannot delay commits."""
    return Workers(environment, nice=0, capacity=capacity, lanes=Lanes.for_rest)


class Backend:
    """The state that a node's API requests share."""

    def __init__(self, service: Service, config: Config, workers: Workers | None) -> None:
        """``workers`` is ``None`` only in an application that has no storage."""
        self.service = service
        self.config = config
        self.workers = workers
        self.turns = ConcurrencyLimiter[str](
            "REST writes",
            at_once=64,
            at_once_each=1,
            waiting=512,
            wait_s=Timing().limit_s,
            each="ref",
        )
        """A write waits for the previous one, which gives up by itself if the voters are silent."""
        self.lists = ConcurrencyLimiter[str](
            "lists", at_once=4, at_once_each=2, waiting=512, wait_s=10.0, each="client"
        )
        self.queries = ConcurrencyLimiter[str](
            "GraphQL queries", at_once=8, at_once_each=2, waiting=512, wait_s=10.0, each="client"
        )
        self.pacing = Pacing(QUERY_SHARE, QUERY_CREDIT_S)
        self.numbers = FIFOCache[str, RepoId](NUMBERS_MAX)
        """A cache from numeric ID to repository.
        It contains the IDs in this node's recent responses."""
        self.budget = Budget(BODY_BYTES_MAX, waiting_max=128)

    @asynccontextmanager
    async def open(
        self, request: Request, fresh: Freshness = LATEST, *, streams: bool = False
    ) -> AsyncIterator[ApiRequest]:
        """Prepares an authorized request. For a write, reads the request body.
        For a read, looks up the repository."""
        if self.workers is None:
            raise problem("no-such-path", "This node does not serve the contents of repositories.")
        req = ApiRequest(
            request,
            self.service,
            self.config,
            self.workers,
            request.path_params,
            by(request),
            backend=self,
        )
        req.who = getattr(request.state, "who", ANONYMOUS)
        req.client = client_of(self.service.access, req.who, request.scope)

        if "transfer-encoding" in request.headers:
            size = BODY_BYTES_MAX
        else:
            size = int(request.headers.get("content-length", "0"))
        with Share(self.budget, BODY_COPIES * size, req.client) as share:
            if streams:
                pass  # the handler reads the body, which may be large
            elif not req.reads:
                # read_body refuses a larger body without reading it.
                await share.charge(size if size <= BODY_BYTES_MAX else 0)
                req.body = await read_body(
                    request, bytes_max=BODY_BYTES_MAX, timeout_s=self.config.body_timeout_s
                )
                req.body = await offloaded(req.body, partial(as_utf8, req.body))
                if len(req.body) > BODY_BYTES_MAX:
                    raise too_large(BODY_BYTES_MAX)
            elif "repo" in req.parts:
                await req.read_repository(fresh)
            yield req


@dataclass(slots=True, kw_only=True)
class ApiRequest(ClientRequest):
    backend: Backend
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    """The response headers."""
    created: RepositoryName | None = None
    """The repository that this request has created.
    If set, it is used instead of the repository in the path."""

    async def identify(self) -> None:
        """Identifies the caller of a route that needs no token. An invalid token is refused."""
        self.who = await visitor(self.service.access, self.by)
        self.client = client_of(self.service.access, self.who, self.request.scope)

    async def target(self) -> RepositoryName:
        """Returns the resolved name of the repository in the path."""
        return self.created or named(self.request)

    def full_name(self, register: Register) -> str:
        """Returns the repository's name as shown to clients."""
        return self.access_state.lists.shown(register)

    def settings(self, register: Register) -> RepositoryRecord:
        return self.access_state.repository(register.repository)

    @property
    def rules(self) -> list[Rule]:
        """The protection rules that apply to the repository, including its owner's."""
        if self.service.access.open:
            return []
        return rules_of(self.access_state, self.register.repository)

    async def read_repository(self, fresh: Freshness = LATEST) -> None:
        """Reads the repository into ``register``.
        Checks access again, because the request may have waited a long time."""
        name = await self.target()
        self.found = await self.service.reads.read(
            name, fresh.consistency, fresh.at_least, client=self.client
        )
        await self.service.access.require(self.by, Right.FETCH, name)
        if is_about_content(self.request.scope["path"]):
            require_complete(self.found)
        self.headers |= position_headers(self.found.position)
        self.headers |= consistency_headers(fresh.consistency)

    async def read_after(self, written: Outcome | None) -> None:
        """Like ``read_repository``, after this request's own write. That has asked a majority, so
        its version includes every change that was acknowledged before the request."""
        if written is None or written.position is None:
            return await self.read_repository()
        await self.read_repository(Freshness(Consistency.LOCAL, written.position.version))
        self.headers |= consistency_headers(LATEST.consistency)

    @property
    def reads(self) -> bool:
        return self.request.method in ("GET", "HEAD")

    @property
    def access_state(self) -> AccessState:
        return self.service.access.state

    @property
    def login(self) -> str:
        return rules.client_of(self.who.name) or self.who.name

    @property
    def site_url(self) -> str:
        """The base URL for links.
        It must match the client's configured host, because clients do not follow other links."""
        host = self.request.headers.get("host")
        if self.config.public_url or not host:
            return base_url(self.config, self.request.scope)
        return f"{self.config.client_url.partition(':')[0]}://{host}"

    @property
    def api_url(self) -> str:
        return f"{self.site_url}{PREFIX}/repos/{self.full_name(self.register)}"

    @property
    def web_url(self) -> str:
        return f"{self.site_url}/{self.full_name(self.register)}"

    @property
    def media(self) -> str:
        """The media type variant that ``Accept`` requests, or an empty string for plain JSON."""
        found = _MEDIA.search(self.request.headers.get("accept", ""))
        return found[1] if found else ""

    def decode_body[Body](self, shape: type[Body]) -> Body:
        """Decodes a few fields of the body. Workers decode the large fields."""
        try:
            return decoded(self.body, shape)
        except Refused as refused:
            raise problem(refused.problem, str(refused)) from refused

    def rev(self, word: str) -> Rev:
        """Resolves a revision. An empty string means the default branch."""
        return rev_of(self.refs, word or "HEAD")

    async def revision(self, word: str) -> Rev:
        """Resolves a revision that may end in git's suffixes for ancestors and trees, such as
        ``main~2`` or ``v1^{tree}``. It may also be a pull request's head."""
        if _PULL_HEAD.fullmatch(word):
            heads = await self.service.pulls.reader.head_refs(self.register, [word], self.by)
            for head in heads.values():
                return Rev(head, head)
        found = _WITH_SUFFIX.fullmatch(word)
        if not found:
            return self.rev(word)
        start = self.rev(found[1])
        if not start.oid:
            return self.rev(word)
        oid = (await self.run("navigate", start, found[2])).oid
        return Rev(oid or word, oid)

    @property
    def is_empty(self) -> bool:
        """Whether the repository has no ref that clients can see."""
        if self.register.head in self.register.refs:
            return False
        return all(ref.startswith(HIDDEN_PREFIX) for ref in self.register.refs)

    def require_refs(self) -> None:
        if self.is_empty:
            raise problem("conflict", "Git Repository is empty.")

    @property
    def reuses_name(self) -> bool:
        """Whether the caller agrees to take a used name. GitHub has no such parameter."""
        return self.query("reuse_name") == "true"

    def choice(self, name: str, *allowed: str) -> str:
        """Returns a query parameter that must have one of these values.
        The first value is the default."""
        value = self.query(name).lower() or allowed[0]
        if value not in allowed:
            raise problem(
                "invalid-request",
                f"Invalid {name}: must be one of {', '.join(filter(None, allowed))}.",
            )
        return value

    def paging(self, default: int = 30) -> Paging:
        page = self.number("page", 1, PAGES_MAX)
        size = self.number("per_page", 0, max(100, default))
        return Paging(page, size or default)

    def page_of[Item](self, items: Sequence[Item]) -> Sequence[Item]:
        """Returns the requested page of a list, and sets the ``Link`` header."""
        paging = self.paging()
        self.link(paging, len(items))
        return items[paging.window]

    async def run(
        self, operation: str, rev: Rev = NO_REV, path: str = "", base: Rev = NO_REV, **more: Any
    ) -> CallResult:
        """Runs one of ``node.service.workers.objects.operations``.
        Raises ``Problem`` if the operation is refused."""
        call = partial(
            Call,
            operation=operation,
            api_url=self.api_url,
            web_url=self.web_url,
            media=self.media,
            body=self.body,
        )
        if not self.reads:
            more["login"] = self.login
            more["email"] = commit_address(self.access_state, self.login)
        more["own_urls"] = (
            self.site_url,
            self.config.client_url,
            self.config.ssh_url,
            *self.config.original_urls,
        )
        job_of = partial(call, base=base.word, base_oid=base.oid, **more)
        result = await run_job(self, job_of, rev, path)
        if result.problem:
            raise problem(result.problem, result.detail)
        return result

    def link(self, paging: Paging, total: int | None, cursor: str = "") -> None:
        """Sets the ``Link`` header for paging. Pass ``None`` as ``total`` if an unknown number of
        items follows. ``cursor`` is added only to the link to the next page."""
        pages = {"prev": paging.page - 1, "first": 1} if paging.page > 1 else {}
        if total is None:
            pages["next"] = paging.page + 1
        elif total > paging.window.stop:
            last_page = (total + paging.size - 1) // paging.size
            pages |= {"next": paging.page + 1, "last": last_page}

        url = self.site_url + quote(self.request.scope["path"])
        query = dict(self.request.query_params)
        query.pop("after", None)
        queries = {rel: {**query, "page": page} for rel, page in pages.items()}
        if cursor and "next" in queries:
            queries["next"]["after"] = cursor
        if queries:
            self.headers["link"] = ", ".join(
                f'<{url}?{urlencode(each)}>; rel="{rel}"' for rel, each in queries.items()
            )

    def answer(self, content: object, status: int = 200, media_type: str = JSON) -> Response:
        """Builds the response. ``content`` is a worker's result, or a value to encode as JSON."""
        result = (
            content if isinstance(content, CallResult) else CallResult(msgspec.json.encode(content))
        )
        headers = {
            **self.headers,
            "cache-control": REVALIDATE,
            "vary": "Accept",
            "x-content-type-options": "nosniff",
        }
        if status == 204:
            return Response(None, status, headers)
        if self.reads:
            headers.setdefault("etag", etag_of(result.body + headers.get("link", "").encode()))
            cached = is_cached(self.request, headers["etag"])
            # Terraform caches settings even if they were refused. A 304 would tell it that this
            # wrong cache is current.
            if cached and not from_terraform(self.request.headers):
                return Response(None, 304, headers)
        if result.compressed:
            return StreamingResponse(inflated(result.body), status, headers, media_type)
        return Response(result.body, status, headers, media_type)


def inflated(compressed: bytes) -> Iterator[bytes]:
    with gzip.open(BytesIO(compressed)) as file:
        while piece := file.read(256 * 1024):
            yield piece
