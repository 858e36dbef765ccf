"""A site whose people sign in through a fake issuer, and a browser that does so."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from html import unescape
from http.cookies import SimpleCookie
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from node.config import Issuer
from tests.support.asgi import Answer, ask
from tests.support.fakes.issuer import FakeIssuer, issuer
from tests.support.in_process.runtime import A
from tests.support.in_process.site import BROWSER, WebSite, site, words

ORIGIN = "https://example.org"
PUBLIC = f"{ORIGIN}/git"
SECRET = "the client's: secret+"
GROUPS = {"Staff": {"acme": "read"}, "Web team": {"acme": "write", "web": "admin"}}


class Browser:
    """A browser with several cookies, behind a load balancer that sends each request to the next
    node."""

    def __init__(self, here: WebSite, corp: FakeIssuer, *nodes: str) -> None:
        self.here = here
        self.corp = corp
        self.cookies: dict[str, str] = {}
        self._nodes = list(nodes or here.apps)

    async def send(self, url: str, fields: dict[str, str] | None = None) -> Answer:
        node = self._nodes.pop(0)
        self._nodes.append(node)
        headers = {
            **BROWSER,
            "Cookie": "; ".join(map("=".join, self.cookies.items())),
            "Origin": ORIGIN,
        }
        method, body = ("POST", urlencode(fields).encode()) if fields else ("GET", b"")
        answer = await ask(self.here.apps[node], method, url.removeprefix(ORIGIN), body, headers)
        for name, value in answer.events[0]["headers"]:
            for cookie in SimpleCookie(value.decode()).values() if name == b"set-cookie" else ():
                assert not cookie.value or (
                    cookie["secure"],
                    cookie["httponly"],
                    cookie["path"],
                ) == (True, True, "/git")
                self.cookies[cookie.key] = cookie.value
        assert SECRET not in unescape(f"{answer.body.decode()}{answer.headers}")
        return answer

    def times(self, lifetime_s: int = 600) -> dict[str, int]:
        now_s = self.here.cluster[A].clock.wall_ms() // 1000
        return {"iat": now_s, "exp": now_s + lifetime_s}

    async def callback(self, url: str = "/git/-/sign-in/corp", **claims: Any) -> str:
        return self.corp.authorize(
            (await self.send(url)).headers["location"],
            **{**self.times(), "auth_time": self.times()["iat"], **claims},
        )

    async def sign_in(self, url: str = "/git/-/sign-in/corp", **claims: Any) -> Answer:
        return await self.send(await self.callback(url, **claims))

    async def account(self) -> str:
        """Returns the name of the account that is signed in, or an empty string."""
        found = re.search(r'/-/account">(\w+)<', (await self.send("/git/")).body.decode())
        return found[1] if found else ""


@dataclass
class World:
    here: WebSite
    corp: FakeIssuer

    def browser(self, *nodes: str) -> Browser:
        """Returns a browser that reaches these nodes, or by default all."""
        return Browser(self.here, self.corp, *nodes)

    def roles(self, name: str) -> dict[str, str]:
        state = self.here.service.access.state
        return {group: state.members(group)[name] for group in state.groups_of(name)}

    async def refusal(self, status: int = 422, **claims: Any) -> str:
        """Expects a sign-in to fail, and returns the text of the page."""
        browser = self.browser()
        answer = await browser.sign_in(**claims)
        assert answer.status == status, words(answer)
        assert browser.cookies.get("gitquorum") is None, words(answer)
        return words(answer)


@asynccontextmanager
async def world(
    folder: Path, nodes: tuple[Any, ...] = (A,), path: str = "", **options: Any
) -> AsyncIterator[World]:
    async with issuer(path) as corp:
        options = {
            name: each.format(url=corp.url) if name == "graph_url" else each
            for name, each in options.items()
        }
        corp.client = "web", options.get("client_secret", "")
        issuers = (
            Issuer(name="corp", url=corp.url, audience="gitquorum", client_id="web", **options),
            Issuer(name="ci", url=f"{corp.url}/ci", audience="gitquorum"),
        )
        async with site(folder, nodes, issuers=issuers, public_url=PUBLIC) as here:
            await here.edit({"bob": {"kind": "user", "links": {"corp": "00u1"}}})
            yield World(here, corp)
