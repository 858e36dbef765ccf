"""The page as an ASGI application, beside REST and git: finds the address, asks the door, frames the answer.

A request is the page's if a browser asks for HTML outside of REST's paths, or if it is for a download or a file of the page.
"""

import asyncio
import re
from urllib.parse import quote

from starlette.requests import ClientDisconnect, Request
from starlette.responses import RedirectResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from api.addresses import REST_ROOTS
from api.ceiling import Ceiling
from api.hosts import check_host
from api.problems import problem
from api.rest import ssh
from api.web import addresses, door, go_import, sign_in, static, trouble
from api.web.frame import framed
from api.web.look import Look, Nothing, Page, templates
from node.config import Config
from node.pages.workers import Workers
from node.ports.service import Service

_WITHOUT_DOT_GIT = re.compile(r"(/\w[\w.-]*/[\w.-]+?)(?:\.git/?|/info/refs)", re.ASCII)


class Web:
    """The application. Its owner ends ``workers``."""

    def __init__(self, service: Service, config: Config, workers: Workers) -> None:
        self._service = service
        self._config = config
        self._workers = workers
        self._ceiling = Ceiling(config)
        self._watchers = door.Watchers(64)
        self._ready: asyncio.Task[None] | None = None

    def takes(self, scope: Scope) -> bool:
        path: str = scope["path"]
        if static.has(path):
            return True
        if not path.startswith("/") or path.split("/", 2)[1] in REST_ROOTS or path == ssh.PATH:
            return False
        if path.endswith("/info/refs") and _WITHOUT_DOT_GIT.fullmatch(path):
            return True
        if go_import.repository_of(scope):
            return True
        if any(name == b"accept" and b"text/html" in value for name, value in scope["headers"]):
            return True
        found = addresses.find(scope["method"], path)
        return found is not None and found[0].download

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        check_host(scope, self._config)
        self._ready = self._ready or asyncio.create_task(asyncio.to_thread(_load))
        await asyncio.shield(self._ready)
        look = Look(Request(scope, receive), self._service, self._config, self._workers)
        try:
            answer = await self._answer(look)
        except ClientDisconnect:
            raise
        except Exception as error:
            answer = trouble.page(look, error)
        if isinstance(answer, Page):
            answer = await framed(look, answer)
            if look.stale_cookie:
                answer.set_cookie(
                    sign_in.COOKIE, max_age=0, path=look.root or "/", httponly=True
                )  # no date: all 404s stay equal
        await answer(scope, receive, send)

    async def _answer(self, look: Look) -> Page | ASGIApp:
        scope = look.request.scope
        path, query = scope["path"], scope["query_string"].decode("latin-1")
        if static.has(path):
            return static.answer(look.request)
        if name := go_import.repository_of(scope):
            return go_import.answer(look, name)
        if moved := _WITHOUT_DOT_GIT.fullmatch(path):  # people give git the page's address, and browsers git's
            return RedirectResponse(look.root + moved[1] + (f".git/info/refs?{query}" if path.endswith("/refs") else ""), 301)
        address, look.parts = addresses.find(look.request.method, path) or (None, {})
        try:
            await door.admit(look, address, self._ceiling, self._watchers)
        except Nothing:
            if address and address.download and not (look.signed_in or look.from_browser):
                # wget, Maven and urllib send a password only when challenged. Absent repositories get the same answer.
                raise problem("unauthenticated", "Send a token, as the password or in Authorization: Bearer.") from None
            raise
        assert address is not None
        if look.found is not None and look.request.method != "POST" and look.found.name != look.parts["repository"]:
            rest = quote(path.removeprefix(f"/{look.parts['repository']}"), safe="/:")
            return RedirectResponse(f"{look.links()}{rest}?{query}".removesuffix("?"), 302)
        answer = await address.answer(look)
        if look.found is not None and look.request.method != "POST":  # the right may have ended while the page was made
            await door.may_still_see(look, look.name)
        return answer


def _load() -> None:
    """A node that nobody looks at reads and compiles nothing of the page."""
    templates()
    static.files()
