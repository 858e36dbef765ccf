"""One request for a page after the authorizer has let it in, and what its handler may answer."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from jinja2 import Environment
from starlette.requests import Request

from api.problems import problem
from api.rest.bodies import read_body
from api.sub_path import root_of
from node.access.records import Name
from node.access.rules import ANONYMOUS, Credential, Right, Who, right_of
from node.config import Config
from node.pages.html import environment
from node.pages.links import Links
from node.pages.workers import Workers
from node.ports.service import Service
from node.protocol.names import RepositoryName
from node.protocol.register import Register

FORM_BYTES_MAX = 16 * 1024
FIELDS_MAX = 64


@cache
def templates() -> Environment:
    """All of them, compiled. The first call takes a tenth of a second, so it is made in a thread."""
    made = environment(Path(__file__).with_name("templates"))
    for file in Path(__file__).with_name("templates").iterdir():
        made.get_template(file.name)
    return made


@dataclass(slots=True)
class Page:
    """The middle of a page. ``frame.py`` puts the rest around it."""

    title: str
    html: bytes
    status: int = 200
    tab: str = ""
    """Which entry of the menus is the current one."""
    rev: str = ""
    """The branch that the menu of a repository stays on."""
    secret: bool = False
    """It shows a secret: no browser keeps it, and it is not compressed."""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class NotFound(Exception):
    """There is nothing here, or the viewer may not see it. Both get the same page, byte for byte."""


@dataclass(slots=True)
class PageRequest:
    """``parts`` are the named groups of the address."""

    request: Request
    service: Service
    config: Config
    workers: Workers
    parts: Mapping[str, str] = field(default_factory=dict)
    by: Credential = field(default_factory=Credential)
    who: Who = ANONYMOUS
    stale_cookie: bool = False
    """Its token has ended. The browser is told to drop it: each refusal costs a question to a majority."""
    client: str = ""
    """Whose turn it is when many wait."""
    found: Register | None = None
    """The repository that the address names, once the viewer is known to see it."""
    old: bool = False
    """No majority has confirmed ``found``."""

    @property
    def register(self) -> Register:
        assert self.found is not None, "only for addresses of a repository"
        return self.found

    @property
    def name(self) -> RepositoryName:
        """Its present name, with its id as ``key``."""
        return self.service.access.snapshot.lists.named(self.register)

    @property
    def links(self) -> Links:
        return Links(str(self.name), root=self.root)

    @property
    def root(self) -> str:
        """The prefix of every address in a link or a redirect."""
        return root_of(self.config)

    @property
    def from_browser(self) -> bool:
        """Java's HTTP client asks for HTML too."""
        accept, agent = (self.request.headers.get(name, "") for name in ("accept", "user-agent"))
        return ("text/html" in accept or accept.startswith("image/")) and not agent.startswith("Java")

    @property
    def signed_in(self) -> bool:
        """In an open cluster everybody is."""
        return self.who is not ANONYMOUS

    @property
    def clone_url(self) -> str:
        """SSH's for a viewer who has a key."""
        user = self.service.access.snapshot.user(self.who.holder)
        return (user and user.keys and self.config.ssh_url) or self.config.client_url

    def may(self, right: Right, on: Name) -> bool:
        """For lists and links. The authorizer and the service decide what is done."""
        return right_of(self.service.access.snapshot, self.who, on) >= right

    def query(self, name: str) -> str:
        return self.request.query_params.get(name, "")

    def number(self, name: str, least: int, most: int) -> int:
        """A parameter that counts. What is no number counts as ``least``."""
        text = self.query(name)
        return min(max(int(text), least), most) if text.isascii() and text.isdigit() and len(text) < 10 else least

    async def form(self) -> Mapping[str, str]:
        """The fields of a POST; the authorizer has checked where it came from. Raises ``Problem``."""
        body = await read_body(self.request, bytes_max=FORM_BYTES_MAX, timeout_s=self.config.body_timeout_s)
        try:
            return dict(parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=FIELDS_MAX))
        except ValueError:
            raise problem("invalid-request", "The form cannot be read. Load its page again.") from None

    def render(self, template: str, **values: Any) -> bytes:
        return templates().get_template(template).render(req=self, **values).encode("utf-8", "replace")

    def page(self, template: str, title: str, *, status: int = 200, tab: str = "", **values: Any) -> Page:
        return Page(title, self.render(template, title=title, **values), status, tab)
