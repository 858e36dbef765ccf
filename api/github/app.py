"""``/api/v3`` as an ASGI application: its routes, their rights, and errors in GitHub's form."""

import re
from collections.abc import Awaitable, Callable
from functools import partial

from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import compile_path
from starlette.types import ASGIApp, Receive, Scope, Send

from api.authorization import (
    ADMIN,
    ANYBODY,
    EVERYBODY,
    FETCH,
    READ,
    WRITE,
    Authorizer,
    Needs,
    Served,
)
from api.freshness import CONSISTENCY_HEADER, MIN_VERSION_HEADER, freshness_of
from api.github import code_search, contents, graphql, refs, releases, repositories, root, statuses
from api.github.pulls import imports as pull_imports
from api.github.pulls import routes as pulls
from api.github.pulls.requests import commit_or_its_requests
from api.github.pushes import UNKNOWN
from api.github.request import PREFIX, ApiRequest, Backend, from_terraform
from api.github.settings import routes as settings
from api.hosts import check_host
from api.outpost_routing import suits_outpost
from api.problems import Problem, problem
from api.rate_limiter import RateLimiter
from api.request_log import RequestLog, log_entry_of
from api.rest.bodies import check_media_type
from api.server.middleware import RequestMiddleware, noted


class Route:
    def __init__(
        self,
        method: str,
        path: str,
        needs: Needs,
        answer: Callable[[ApiRequest], Awaitable[ASGIApp]],
    ) -> None:
        self.method = method
        self.needs = needs
        self.answer = answer
        self.pattern, self.path, _ = compile_path(PREFIX + path)


_ONE = "/repos/{owner}/{repo}"

ROUTES = (
    # The settings routes come first, because the branch route would also match a branch's
    # protection URL.
    *(
        Route(method, path, needs, partial(settings.serve, handler))
        for method, path, needs, handler in settings.ROUTES
    ),
    Route("GET", "/", EVERYBODY, root.links),
    Route("GET", "/meta", EVERYBODY, root.meta),
    Route("GET", "/rate_limit", EVERYBODY, root.rate_limit),
    # Resolvers send REST requests, which are authorized separately.
    Route("POST", "/graphql", ANYBODY, graphql.answer),
    Route("GET", "/repositories/{id}", EVERYBODY, repositories.by_id),
    Route("GET", "/search/code", ANYBODY, code_search.index),
    Route("GET", "/user", ANYBODY, repositories.user),
    Route("GET", "/user/orgs", ANYBODY, repositories.organizations),
    Route("GET", "/user/repos", ANYBODY, repositories.index),
    Route("POST", "/user/repos", ANYBODY, repositories.create),
    Route("GET", "/users/{owner}", EVERYBODY, repositories.user),
    Route("GET", "/users/{owner}/orgs", EVERYBODY, repositories.public_organizations),
    Route("GET", "/users/{owner}/repos", EVERYBODY, repositories.index),
    Route("GET", "/orgs/{owner}", EVERYBODY, repositories.organization),
    Route("GET", "/orgs/{owner}/repos", EVERYBODY, repositories.index),
    # The service checks the right to create.
    Route("POST", "/orgs/{owner}/repos", ANYBODY, repositories.create),
    Route("GET", _ONE, FETCH, repositories.show),
    Route("DELETE", _ONE, ADMIN, repositories.delete),
    # The service checks further rights.
    Route("POST", _ONE + "/forks", READ, repositories.fork),
    Route("GET", _ONE + "/contents", FETCH, partial(contents.read_file, "contents")),
    Route("GET", _ONE + "/contents/{path:path}", FETCH, partial(contents.read_file, "contents")),
    Route("PUT", _ONE + "/contents/{path:path}", WRITE, partial(contents.write_file, "put_file")),
    Route(
        "DELETE", _ONE + "/contents/{path:path}", WRITE, partial(contents.write_file, "delete_file")
    ),
    Route("GET", _ONE + "/readme", FETCH, partial(contents.read_file, "readme")),
    Route("GET", _ONE + "/readme/{path:path}", FETCH, partial(contents.read_file, "readme")),
    Route("GET", _ONE + "/branches", FETCH, refs.branches),
    Route("GET", _ONE + "/branches/{ref:path}", FETCH, refs.branch),
    Route("GET", _ONE + "/tags", FETCH, refs.tags),
    *(Route(method, _ONE + path, needs, answer) for method, path, needs, answer in pulls.ROUTES),
    Route("POST", _ONE + "/statuses/{rev:path}", WRITE, statuses.create),
    Route("GET", _ONE + "/statuses/{rev:path}", FETCH, statuses.index),
    Route("GET", _ONE + "/commits/{rev:path}/statuses", FETCH, statuses.index),
    Route("GET", _ONE + "/commits/{rev:path}/status", FETCH, statuses.combined),
    Route("GET", _ONE + "/commits/{rev:path}/check-runs", FETCH, statuses.check_runs),
    Route("GET", _ONE + "/releases", FETCH, releases.index),
    Route("POST", _ONE + "/releases", WRITE, releases.create),
    Route("GET", _ONE + "/releases/tags/{tag:path}", FETCH, releases.show),
    Route("GET", _ONE + "/releases/assets/{asset}", FETCH, releases.show_asset),
    Route("DELETE", _ONE + "/releases/assets/{asset}", WRITE, releases.delete_asset),
    # {release} is an ID or "latest".
    Route("GET", _ONE + "/releases/{release}", FETCH, releases.show),
    Route("PATCH", _ONE + "/releases/{release}", WRITE, releases.update),
    Route("DELETE", _ONE + "/releases/{release}", WRITE, releases.delete),
    Route("GET", _ONE + "/releases/{release}/assets", FETCH, releases.assets),
    Route("POST", _ONE + "/releases/{release}/assets", WRITE, releases.upload_asset),
    Route("GET", _ONE + "/commits", FETCH, contents.log),
    Route("GET", _ONE + "/commits/{rev:path}", FETCH, commit_or_its_requests),
    Route("GET", _ONE + "/compare/{rev:path}", FETCH, contents.compare),
    Route("POST", _ONE + "/merges", WRITE, contents.merge),
    Route("GET", _ONE + "/git/blobs/{rev}", FETCH, partial(contents.read_object, "blob")),
    Route("GET", _ONE + "/git/trees/{rev:path}", FETCH, partial(contents.read_object, "tree")),
    Route("GET", _ONE + "/git/commits/{rev}", FETCH, partial(contents.read_object, "git_commit")),
    Route("GET", _ONE + "/git/tags/{rev}", FETCH, partial(contents.read_object, "tag")),
    Route("POST", _ONE + "/git/blobs", WRITE, partial(contents.create_object, "create_blob")),
    Route("POST", _ONE + "/git/trees", WRITE, contents.create_tree),
    Route("POST", _ONE + "/git/commits", WRITE, partial(contents.create_object, "create_commit")),
    Route("POST", _ONE + "/git/tags", WRITE, partial(contents.create_object, "create_tag")),
    Route("GET", _ONE + "/git/ref/{ref:path}", FETCH, refs.one),
    Route("GET", _ONE + "/git/matching-refs", FETCH, refs.matching),
    Route("GET", _ONE + "/git/matching-refs/{ref:path}", FETCH, refs.matching),
    Route("GET", _ONE + "/git/refs", FETCH, refs.matching),
    Route("GET", _ONE + "/git/refs/{ref:path}", FETCH, refs.one_or_matching),
    Route("POST", _ONE + "/git/refs", WRITE, refs.create),
    Route("PATCH", _ONE + "/git/refs/{ref:path}", WRITE, refs.update),
    Route("DELETE", _ONE + "/git/refs/{ref:path}", WRITE, refs.delete),
    Route("GET", _ONE + "/tarball", FETCH, partial(contents.archive_link, "tar.gz")),
    Route("GET", _ONE + "/tarball/{rev:path}", FETCH, partial(contents.archive_link, "tar.gz")),
    Route("GET", _ONE + "/zipball", FETCH, partial(contents.archive_link, "zip")),
    Route("GET", _ONE + "/zipball/{rev:path}", FETCH, partial(contents.archive_link, "zip")),
    Route("GET", _ONE + "/archive/{form}/{rev}", FETCH, contents.archive),
)


_ROOTS = frozenset(route.path.split("/")[3] for route in ROUTES) - {""}
_ALIASES = {PREFIX: f"{PREFIX}/", graphql.PATH: f"{PREFIX}/graphql"}
_BELOW_REPOSITORY = re.compile(rb"(.*?/api/v3/repos/[^/]+/[^/]+/[^/]+/)(.*)")
_AFTER_CREATION = re.compile(
    rf"(PATCH|PUT|POST) {PREFIX}/repos/[^/]+/[^/]+(/topics|/pages|/vulnerability-alerts)?"
)
"""Terraform sends these requests right after creating a repository.
If one fails, it marks the repository as tainted."""
_TAINTED = (
    " If Terraform has just created this repository, the next apply DELETES it, "
    "unless you first run terraform untaint."
)
_EMPTY_PART = (
    "A part of the path is empty, so nothing was written. Check whether a variable is unset."
)
_CONTROL = re.compile(r"[\x00-\x1f]")


class GitHubApi:
    def __init__(
        self,
        backend: Backend,
        rate_limiter: RateLimiter,
        request_log: RequestLog,
        is_page: Callable[[Scope], bool],
        routed: Callable[[ASGIApp], ASGIApp],
    ) -> None:
        self._backend = backend
        self._rate_limiter = rate_limiter
        self._is_page = is_page
        self._authorizer = Authorizer(lambda: backend.service.access, rate_limiter)
        self._app = RequestMiddleware(routed(self._serve), request_log, explain=_explain)

    def handles(self, scope: Scope) -> bool:
        """Whether the request is for this API. A repository may be named ``api/v3``, and its pages
        belong to the web UI."""
        is_graphql = scope["method"] == "POST" and scope["path"] == graphql.PATH
        if is_graphql or scope["path"] in root.OAUTH_PATHS:
            return True
        path = f"{scope['path']}/"
        if not path.startswith(f"{PREFIX}/"):
            return False
        return path.split("/")[3] in _ROOTS or not self._is_page(scope)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        found = _BELOW_REPOSITORY.fullmatch(scope.get("raw_path") or b"")
        if found:  # clients escape the slashes of paths and refs
            scope["raw_path"] = found[1] + re.sub(b"%2[fF]", b"/", found[2])
        scope["app"] = self
        scope["path"] = _ALIASES.get(scope["path"], scope["path"])
        await self._app(scope, receive, send)

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        check_host(scope, self._backend.config)
        method = "GET" if scope["method"] == "HEAD" else scope["method"]
        for route in ROUTES:
            if route.method != method:
                continue
            if found := route.pattern.match(scope["path"]):
                break
        else:
            raise root.not_offered(scope["path"])

        request = Request(
            {**scope, "method": method, "route": route, "path_params": found.groupdict()}, receive
        )
        is_nearest = suits_outpost(route.path, scope["path"])
        served = Served.BY_NEAREST_COPY if is_nearest else Served.AS_USUAL
        await self._authorizer(request, route.needs, served)
        # Require JSON: other types can bypass the CORS preflight.
        if method == "POST" and "origin" in request.headers:
            check_media_type(request)
        if method != "GET" and not all(request.path_params.values()):
            raise problem("invalid-request", _EMPTY_PART)
        if any(map(_CONTROL.search, request.query_params.values())):
            raise problem(
                "invalid-request", "The query string must not contain a control character."
            )

        given = request.headers.getlist
        fresh = freshness_of(
            given(CONSISTENCY_HEADER), given(MIN_VERSION_HEADER), self._backend.config
        )
        streams = route.answer in (releases.upload_asset, pull_imports.create)
        async with self._backend.open(request, fresh, streams=streams) as req:
            if req.media == "html":
                raise problem(
                    "not-acceptable", f"gitquorum does not offer the {req.media} media type."
                )
            if route.answer is contents.archive and not req.signed_in:
                self._rate_limiter.count_anonymous_archive(req.client)
            answer = await route.answer(req)
            req.body = b""
        await answer(scope, receive, send)


def _explain(error: Exception, scope: Scope) -> Response:
    if isinstance(error, Problem) and error.kind is UNKNOWN:
        log_entry_of(scope).record("unknown")
    what = noted(error, scope)
    kind = what.kind
    detail = what.short_detail
    body = {
        "message": detail,
        "documentation_url": kind.type,
        "status": str(kind.status),
        **what.fields,
    }
    if kind.slug == "repository-absent":
        body["message"] = "Not Found"
    elif kind.slug == "unauthenticated":
        shown = any(name == b"authorization" for name, _ in scope["headers"])
        body |= {
            "message": "Bad credentials" if shown else "Requires authentication",
            "detail": detail,
        }

    request_line = f"{scope['method']} {scope['path']}"
    if from_terraform(Headers(scope=scope)) and _AFTER_CREATION.fullmatch(request_line):
        body["message"] = f"{body['message']}{_TAINTED}"
    return JSONResponse(body, kind.status, what.all_headers)
