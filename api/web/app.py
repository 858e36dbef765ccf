"""The web UI as an ASGI application: finds the route, authorizes the request, and wraps the result
in the page layout.

It handles static files, the routes that programs use, and browser requests for HTML on any path
that is not a REST path.
"""

import asyncio
import re
from urllib.parse import quote

from starlette.requests import ClientDisconnect, Request
from starlette.responses import RedirectResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from api.addresses import REST_ROOTS
from api.hosts import check_host
from api.problems import Problem, problem
from api.rate_limiter import RateLimiter
from api.rest.operations import public_keys
from api.web import addresses, authorization, error_pages, shown, static, unsent
from api.web.account import sign_in
from api.web.browse import go_import
from api.web.frame import framed
from api.web.page_request import NotFound, Page, PageRequest, templates
from api.web.references import with_references
from api.web.statuses import with_statuses
from api.web.streaming import PageStream
from node.common import manual
from node.common.ports.errors import Busy
from node.config import Config
from node.service.facade import Service
from node.service.health.machine import Sampler
from node.service.routing import Elsewhere
from node.service.workers.pool import Workers

_CLONE_URL = re.compile(r"(/\w[\w.-]*/[\w.-]+?)\.git/?", re.ASCII)


class Web:
    """Serves the web UI. The caller is responsible for stopping ``workers``."""

    def __init__(self, service: Service, config: Config, workers: Workers) -> None:
        self._service = service
        self._config = config
        self.workers = workers
        self.sampler = Sampler(config)
        """The application starts it, and uses it for /health too."""
        self._rate_limiter = RateLimiter(config)
        self._watchers = authorization.Watchers(64)
        self._ready: asyncio.Task[None] | None = None

    def handles(self, scope: Scope) -> bool:
        path: str = scope["path"]
        if static.has(path):
            return True
        if not path.startswith("/") or path == public_keys.SSH_PATH:
            return False
        if path.split("/", 2)[1] in REST_ROOTS:
            return False
        if go_import.repository_of(scope):
            return True
        if any(name == b"accept" and b"text/html" in value for name, value in scope["headers"]):
            return True
        found = addresses.find(scope["method"], path)
        return found is not None and found[0].for_programs

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        check_host(scope, self._config)
        if self._ready is None:
            self._ready = asyncio.create_task(asyncio.to_thread(_load))
        await asyncio.shield(self._ready)

        req = PageRequest(
            Request(scope, receive), self._service, self._config, self.workers, sampler=self.sampler
        )
        stream = PageStream(req, send)
        if req.request.method == "GET":
            req.show_preview = stream.show
        try:
            answer = await self._answer_or_error(req, stream)
        finally:
            await stream.close()
            await req.end()

        if stream.has_begun:
            assert isinstance(answer, Page), "a handler that shows a preview returns a page"
            return await stream.finish(answer)
        if isinstance(answer, Page):
            answer = await framed(req, answer)
            if req.stale_cookie:
                # Omit the expiry date, so that all 404s stay identical.
                answer.set_cookie(sign_in.COOKIE, max_age=0, path=req.root or "/", httponly=True)
        await answer(scope, receive, send)

    async def _answer_or_error(self, req: PageRequest, stream: PageStream) -> Page | ASGIApp:
        try:
            answer = await self._answer(req)
        except ClientDisconnect:
            raise
        except Exception as error:
            await stream.stop()
            if not isinstance(error, Elsewhere):
                return await unsent.page(req, error) or error_pages.page(req, error)
            if not stream.has_begun:
                try:
                    await unsent.prepare_forwarding(req)
                except Problem as unread:
                    return error_pages.page(req, unread)
                raise
            return error_pages.page(req, Busy("the repository has moved to another node"))
        await stream.stop()
        return answer

    async def _answer(self, req: PageRequest) -> Page | ASGIApp:
        scope = req.request.scope
        path = scope["path"]
        query = scope["query_string"].decode("latin-1")
        if static.has(path):
            return static.answer(req.request)
        name = go_import.repository_of(scope)
        if name:
            return go_import.answer(req, name)
        if moved := _CLONE_URL.fullmatch(path):  # users mix up web URLs and clone URLs
            return RedirectResponse(req.root + moved[1], 301)

        address, req.parts = addresses.find(req.request.method, path) or (None, {})
        req.declared_form = address.form if address else None
        try:
            await authorization.admit(req, address, self._rate_limiter, self._watchers)
        except NotFound:
            if address and address.for_programs and not (req.signed_in or req.from_browser):
                # wget, Maven and urllib send a password only after a 401. Private and missing
                # repositories get the same 401.
                raise problem(
                    "unauthenticated", "Send a token, either as the password or as a Bearer token."
                ) from None
            raise
        assert address is not None

        is_form = req.request.method == "POST"
        if req.found is not None and not is_form and str(req.name) != req.parts["repository"]:
            rest = quote(path.removeprefix(f"/{req.parts['repository']}"), safe="/:")
            return RedirectResponse(f"{req.links()}{rest}?{query}".removesuffix("?"), 302)

        if req.form_kind.has_files:
            req.uploads.allow(req.service.spools, req.client, req.files_bytes_max)
        if req.found is not None and is_form:
            await shown.require_same_repository(req)
            await shown.require_same_viewer(req)
        answer = await address.answer(req)
        if req.found is not None and isinstance(answer, Page):
            answer.html = await with_statuses(req, answer.html)
            answer.html = await with_references(req, answer.html)
            if req.signed_in:
                answer.html = shown.with_identities(req, answer.html)
        # Access may have been revoked during rendering.
        if req.found is not None and not is_form:
            await authorization.require_visible(req, req.name)
        return answer


def _load() -> None:
    """Loads the templates and static files, and lists the manual.
    It is called on first use, so the cost is avoided if nobody uses the web UI."""
    templates()
    static.files()
    manual.files()
