"""The ASGI application. FastAPI serves REST. Git, peers and the web UI each have their own
application and middleware.

Three of FastAPI's features are switched off: its documentation pages (they load scripts from other
sites), its redirects for trailing slashes (they would change git URLs), and its telemetry (it is
not used, and costs time on every request).
"""

import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, override

from fastapi import FastAPI, Request, Response
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.routing import Match
from starlette.types import ASGIApp, Receive, Scope, Send

from api.addresses import canonical_path
from api.authorization import Authorizer
from api.forwarding.http import HttpForwarding
from api.forwarding.upstream import PATH as FORWARD_PATH
from api.forwarding.upstream import Upstream
from api.github.app import GitHubApi
from api.github.native import CommitRoutes
from api.github.request import Backend
from api.lfs.app import PATH as LFS_PATH
from api.lfs.app import Lfs
from api.list_gate import gated
from api.problems import Problem, problem
from api.rate_limiter import RateLimiter
from api.replicate import PATH as REPLICATE_PATH
from api.replicate import Replicate, require_mutual_tls
from api.request_log import RequestLog
from api.rest import openapi
from api.rest.access.last_use import LastUseRoutes
from api.rest.access.offboarding import OffboardingRoutes
from api.rest.access.owners import OwnerRoutes
from api.rest.access.protection import ProtectionRoutes
from api.rest.access.quotas import QuotaRoutes
from api.rest.access.records import AccessRoutes
from api.rest.delivery.hooks import HookRoutes
from api.rest.delivery.mail import MailRoutes
from api.rest.delivery.mirrors import MirrorRoutes
from api.rest.operations.backups import BackupRoutes
from api.rest.operations.bucket import BucketRoutes
from api.rest.operations.drills import DrillRoutes
from api.rest.operations.expiries import ExpiryRoutes
from api.rest.operations.health import HealthRoutes
from api.rest.operations.incomplete import IncompleteRoutes
from api.rest.operations.links import LinkRoutes
from api.rest.operations.lost_archives import LostArchiveRoutes
from api.rest.operations.nodes import NodeRoutes
from api.rest.operations.public_keys import PublicKeyRoutes
from api.rest.operations.recovery import RecoveryRoutes
from api.rest.operations.rejoin import RejoinRoutes
from api.rest.operations.repair import RepairRoutes
from api.rest.operations.restoration import RestorationRoutes
from api.rest.operations.shared_keys import Exchange, SharedKeyRoutes
from api.rest.operations.snapshots import SnapshotRoutes
from api.rest.operations.upgrade import UpgradeRoutes
from api.rest.repositories.missing_files import MissingFileRoutes
from api.rest.repositories.names import NameRoutes
from api.rest.repositories.outposts import OutpostRoutes
from api.rest.repositories.previews import PreviewRoutes
from api.rest.repositories.reads import RepositoryRoutes
from api.rest.repositories.reviews import ReviewRoutes
from api.rest.repositories.search import SearchRoutes
from api.rest.repositories.transactions import TransactionRoutes
from api.rest.repositories.undo import UndoRoutes
from api.rest.repositories.voters import VoterRoutes
from api.rest.repositories.writes import RepositoryWriteRoutes
from api.server.middleware import RequestMiddleware, explained
from api.ssh import commands
from api.ssh.call import SshContext
from api.ssh.forwarding import ForwardedCommands
from api.sub_path import SubPath
from api.web.app import Web
from node.cluster.membership.membership import Membership
from node.cluster.peers.partition import Isolation
from node.cluster.repair.scrub import Scrub
from node.common.ports.transport import DirectEndpoint
from node.config import Config
from node.service.facade import Service
from node.service.health.list_gate import ListGate
from node.service.health.machine import Sampler
from node.service.workers.pool import Workers

VERSION = "1.0.0"
"""The version of the API, not of the program."""

ERRORS_SHOWN_MAX = 8

_SMART_PATH = re.compile(r"/[^/]+/[^/]+\.git/.+", re.DOTALL)


def create_app(
    service: Service,
    config: Config,
    *,
    direct: DirectEndpoint | None = None,
    smart_http: ASGIApp | None = None,
    web: Web | None = None,
    rest_workers: Workers | None = None,
    integrity: Scrub | None = None,
    rejoins: Membership | None = None,
    exchange_keys: Exchange | None = None,
    isolation: Isolation | None = None,
    request_log: RequestLog | None = None,
    upstream: Upstream | None = None,
    ssh: SshContext | None = None,
    list_gate: ListGate | None = None,
) -> FastAPI:
    """Builds the application that serves the node's HTTP port.
    ``isolation`` is passed only if failure drills are enabled."""
    sampler = web.sampler if web else Sampler(config)
    request_log = request_log or RequestLog()

    @asynccontextmanager
    async def lifespan(app: FastAPI) -> AsyncIterator[None]:
        await sampler.start()
        try:
            yield
        finally:
            await sampler.stop()
            if upstream is not None:
                await upstream.close()

    lfs = None if smart_http is None else Lfs(service, config)
    forwarding = HttpForwarding(upstream, config) if upstream else None

    def routed(part: ASGIApp) -> ASGIApp:
        part = gated(list_gate, part) if list_gate else part
        return forwarding.around(part) if forwarding else part

    replicate = None if direct is None else Replicate(direct, config)
    app = _Application(
        lifespan, request_log, routed, web=web, smart_http=smart_http, replicate=replicate, lfs=lfs
    )
    if forwarding is not None:
        forwarded = _forwarded(app, config, forwarding, ssh)
        app.forwarded = RequestMiddleware(forwarded, request_log, "peer")

    rate_limiter = RateLimiter(config)
    backend = Backend(service, config, rest_workers)
    is_page = web.handles if web else lambda scope: False
    app.github = GitHubApi(backend, rate_limiter, request_log, is_page, routed)

    resources = [
        HealthRoutes(service, sampler),
        NodeRoutes(service, config),
        PublicKeyRoutes(service, config),
        NameRoutes(service, config),
        OwnerRoutes(service, config),
        RepositoryWriteRoutes(service, config),
        RepositoryRoutes(service, config),
        CommitRoutes(backend),
        UndoRoutes(service, config),
        ProtectionRoutes(service, config),
        ReviewRoutes(service, config),
        RecoveryRoutes(service, config),
        VoterRoutes(service, config),
        OutpostRoutes(service, config),
        TransactionRoutes(service, config),
        AccessRoutes(service, config),
        OffboardingRoutes(service, config),
        LastUseRoutes(service, config),
        ExpiryRoutes(service, config),
        IncompleteRoutes(service, config),
        LostArchiveRoutes(service, config),
        QuotaRoutes(service, config),
        MissingFileRoutes(service, config),
        PreviewRoutes(service, config),
        SearchRoutes(service, config, web.workers if web else None),
        HookRoutes(service, config),
        MailRoutes(service, config),
        MirrorRoutes(service, config),
        SnapshotRoutes(service, config),
        BackupRoutes(service, config),
        BucketRoutes(service, config),
        RestorationRoutes(service, config),
        LinkRoutes(service, config),
        UpgradeRoutes(service, config),
    ]
    if integrity is not None:
        resources.append(RepairRoutes(integrity))
    if rejoins is not None:
        resources.append(RejoinRoutes(rejoins, config))
    if exchange_keys is not None:
        resources.append(SharedKeyRoutes(exchange_keys, config))
    if isolation is not None:
        resources.append(DrillRoutes(isolation, config))

    authorizer = Authorizer(lambda: service.access, rate_limiter)
    routers = [each.router(authorizer) for each in resources]
    for router in routers:
        app.include_router(router)
    app.state.config = config
    app.sub_path = SubPath.of(config, service) if config else None
    # A 405 response must list the allowed methods, but FastAPI hides them.
    app.state.routers = routers
    app.add_middleware(routed)
    app.add_middleware(RequestMiddleware, request_log, rest=config)
    return app


def _forwarded(
    app: ASGIApp, config: Config, forwarding: HttpForwarding, ssh: SshContext | None
) -> ASGIApp:
    """Serves the requests that other nodes forward to this one."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        require_mutual_tls(scope, config)
        if ssh and ssh.upstream and scope["path"] == f"{FORWARD_PATH}ssh":
            serve_ssh = ForwardedCommands(ssh, ssh.upstream, commands.execute)
            return await serve_ssh(scope, receive, send)
        await app(*forwarding.unwrap(scope, receive, send))

    return serve


class _Application(FastAPI):
    """FastAPI, extended to report its own errors as problem documents. ``smart_http`` and
    ``replicate`` bypass FastAPI's routing, because the routing alone takes longer than answering a
    peer's query."""

    sub_path: SubPath | None = None
    forwarded: ASGIApp | None = None
    github: GitHubApi
    _web: ASGIApp | None = None
    _smart_http: ASGIApp | None = None
    _lfs: ASGIApp | None = None
    _replicate: ASGIApp | None = None

    def __init__(
        self,
        lifespan: Any,
        request_log: RequestLog,
        routed: Callable[[ASGIApp], ASGIApp],
        web: Web | None,
        smart_http: ASGIApp | None,
        replicate: ASGIApp | None,
        lfs: Lfs | None,
    ) -> None:
        if web is not None:
            self._is_page = web.handles
            self._web = RequestMiddleware(routed(web), request_log, "page")
        if smart_http is not None:
            self._smart_http = RequestMiddleware(routed(smart_http), request_log, "refs")
        if lfs is not None:
            self._lfs = RequestMiddleware(routed(lfs), request_log, "lfs")
        if replicate is not None:
            self._replicate = RequestMiddleware(replicate, request_log, "peer")
        super().__init__(
            title="gitquorum",
            version=VERSION,
            description=openapi.DESCRIPTION,
            docs_url=None,
            redoc_url=None,
            redirect_slashes=False,
            lifespan=lifespan,
            telemetry={"tracing": False, "metrics": False, "logs": False, "operation_spans": False},
            exception_handlers={
                Problem: _explain,
                HTTPException: _explain_status,
                RequestValidationError: _explain_validation,
            },
        )

    @override
    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            if self.forwarded is not None and scope["path"].startswith(FORWARD_PATH):
                return await self.forwarded(scope, receive, send)
            if self.sub_path is not None and "forwarded" not in scope:
                send = self.sub_path.adapt(scope, send)

            path = scope["path"] = canonical_path(scope["path"])
            if self._smart_http is not None and _SMART_PATH.fullmatch(path):
                if self._lfs is not None and "/info/lfs/" in path and LFS_PATH.fullmatch(path):
                    return await self._lfs(scope, receive, send)
                return await self._smart_http(scope, receive, send)
            if self._replicate is not None and path.startswith(REPLICATE_PATH):
                return await self._replicate(scope, receive, send)
            if self.github.handles(scope):
                return await self.github(scope, receive, send)
            if self._web is not None and self._is_page(scope):
                return await self._web(scope, receive, send)
        await super().__call__(scope, receive, send)

    @override
    def openapi(self) -> dict[str, Any]:
        servers = {"servers": [{"url": self.sub_path.root}]} if self.sub_path else {}
        return openapi.document(self) | servers


async def _explain(request: Request, error: Exception) -> Response:
    return explained(error, request.scope)


async def _explain_status(request: Request, error: Exception) -> Response:
    """Turns the router's errors, such as an unknown path or method, into problem documents."""
    assert isinstance(error, HTTPException)
    match error.status_code:
        case 404:
            return explained(problem("no-such-path"), request.scope)
        case 405:
            headers = {"Allow": ", ".join(_methods_of(request))}
            return explained(problem("method-not-allowed", headers=headers), request.scope)
        case _:
            return explained(problem("bad-framing", str(error.detail)), request.scope)


def _methods_of(request: Request) -> list[str]:
    """Returns all methods that the path allows (RFC 9110, 10.2.1).
    Starlette lists only the first matching route's methods."""
    found: set[str] = set()
    for router in request.app.state.routers:
        for route in router.routes:
            if route.matches(request.scope)[0] is not Match.NONE:
                found |= getattr(route, "methods", None) or set()
    return sorted(found)


async def _explain_validation(request: Request, error: Exception) -> Response:
    """Reports which parameters are invalid and why, without echoing their values."""
    assert isinstance(error, RequestValidationError)
    found = [
        {
            "where": " ".join(str(part)[:64] for part in one["loc"][:2]),
            "reason": str(one["msg"])[:200],
        }
        for one in error.errors()[:ERRORS_SHOWN_MAX]
    ]
    said = "; ".join(f"{one['where']}: {one['reason']}" for one in found)
    return explained(problem("invalid-request", f"{said}.", errors=found), request.scope)


def bare_app() -> FastAPI:
    """Builds the routes without a node, to generate the OpenAPI document.
    The result cannot serve requests."""
    return create_app(None, None)  # type: ignore[arg-type]
