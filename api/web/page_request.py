"""An authorized request to the web UI, and the results that its handler can return."""

import asyncio
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from jinja2 import Environment

from api.problems import Problem, problem
from api.rest.bodies import read_body
from api.shared.request import ClientRequest
from api.web.uploads import Uploads
from node.records.access.credentials import sessions
from node.records.access.protection.fields import FIELDS
from node.records.access.rules import CLUSTER, Right
from node.service.health.machine import Sampler
from node.service.read.reads import Consistency
from node.service.workers.html.formatting import environment
from node.service.workers.links import Links

FORM_BYTES_MAX = 16 * 1024
FIELDS_MAX = 64
PULL_FORM_BYTES_MAX = 2 * 1024**2
PULL_FIELDS_MAX = 2048
READER_FILES_BYTES_MAX = 100 * 1000**2
"""How much somebody who may not push can send with one form."""
PAGE_ROWS = 50

CONFIRMATION_COOKIE = "gitquorum-confirmed"

_FIELDS = "gitquorum.form"
"""The key of the form's fields in the ASGI scope."""
_PULL_PATH = re.compile(r"/[^/]+/[^/]+/pull/.")


class FormKind(NamedTuple):
    """What a route's form may have."""

    bytes_max: int = FORM_BYTES_MAX
    """Its files do not count."""
    fields_max: int = FIELDS_MAX
    has_key: bool = False
    """Whether it writes only once, however often it is sent."""
    has_files: bool = False


SMALL_FORM = FormKind()
PULL_FORM = FormKind(PULL_FORM_BYTES_MAX, PULL_FIELDS_MAX, has_key=True)


@cache
def templates() -> Environment:
    """Compiles all templates.
    The first call takes a tenth of a second, so it is made in a thread."""
    made = environment(Path(__file__).with_name("templates"))
    made.globals["RULE_FIELDS"] = FIELDS
    for file in Path(__file__).with_name("templates").iterdir():
        made.get_template(file.name)
    return made


@dataclass(slots=True)
class Page:
    """The body of a page. ``frame.py`` wraps it in the common layout."""

    title: str
    html: bytes
    status: int = 200
    tab: str = ""
    """The menu entry that is highlighted."""
    rev: str = ""
    """The branch that the links in the repository's menu refer to."""
    secret: bool = False
    """Whether the page shows a secret, and so must be neither cached nor compressed."""
    headers: dict[str, str] = field(default_factory=dict)
    has_diff: bool = False
    """Whether the page needs ``diff.css`` and ``diff.js``. It then has the window's width."""
    is_search: bool = False
    """Whether the page needs ``search.css``."""
    is_editor: bool = False
    """Whether the page needs ``editing.css`` and ``editing.js``."""


@dataclass(frozen=True, slots=True)
class Paged:
    """One page of a list that has ``count`` rows in all."""

    rows: Sequence[object]
    count: int
    page: int
    more: bool


@dataclass(slots=True, eq=False)
class NotFound(Exception):
    """The page does not exist, or the viewer may not see it.
    Both cases get the same response, byte for byte."""


@dataclass(slots=True, kw_only=True)
class PageRequest(ClientRequest):
    """One request to the web UI."""

    sampler: Sampler
    stale_cookie: bool = False
    """Whether the cookie's token is invalid, or its session has ended.
    Such a cookie is deleted, because every use of it would cost a majority read."""
    old: bool = False
    """Whether ``found`` may be stale, because no majority has confirmed it."""
    notes: list[str] = field(default_factory=list)
    """What the viewer should know about a form's change, such as its effect on a wiki."""
    show_preview: Callable[[Callable[[], Page]], None] = lambda preview: None
    """Sends what a slow page has so far (``streaming.py``)."""
    declared_form: FormKind | None = None
    uploads: Uploads = field(default_factory=Uploads)
    """The form's files, once ``form`` has returned."""

    @property
    def form_kind(self) -> FormKind:
        return self.declared_form or (PULL_FORM if self.is_about_pull else SMALL_FORM)

    @property
    def files_bytes_max(self) -> int:
        """The limit on all files of one form."""
        if self.is_open or self.may(Right.WRITE, self.register.repository):
            return max(READER_FILES_BYTES_MAX, self.config.lfs_file_bytes_max)
        return READER_FILES_BYTES_MAX

    @property
    def links(self) -> Links:
        return Links(str(self.name), root=self.root)

    @property
    def here(self) -> str:
        """The address of the requested page, without its query."""
        return self.root + quote(self.request.scope["path"])

    @property
    def is_about_pull(self) -> bool:
        """Whether the address belongs to a pull request, or to the form that opens one."""
        return bool(_PULL_PATH.match(self.request.scope["path"]))

    @property
    def issuer_site_url(self) -> str:
        """Where a sign-in through an issuer begins and ends, because the issuer knows only one
        redirect URL."""
        return self.config.client_url if self.config.public_url else self.site_url

    @property
    def login_words(self) -> list[str]:
        """The issuer and subject of a session that began at an issuer.
        The list is empty for any other session."""
        return (
            [self.by.login.issuer, self.by.login.subject]
            if self.by.login and not self.by.sha256
            else []
        )

    @property
    def confirmed(self) -> bool:
        """Whether the viewer has just repeated the sign-in at the issuer."""
        cookie = self.request.cookies.get(CONFIRMATION_COOKIE, "")
        return self.service.access.unseal(sessions.CONFIRMATION, cookie) == self.login_words

    @property
    def now(self) -> datetime:
        """The time by which tokens and keys expire."""
        return self.service.access.now

    @property
    def is_admin(self) -> bool:
        """Whether the viewer is a cluster admin or an operator.
        Always false in a cluster without accounts."""
        return not self.is_open and self.may(Right.ADMIN, CLUSTER)

    @property
    def from_browser(self) -> bool:
        """Whether the client is a browser.
        Checks the user agent too, because Java's HTTP client also accepts HTML."""
        accept = self.request.headers.get("accept", "")
        agent = self.request.headers.get("user-agent", "")
        wants_page_or_image = "text/html" in accept or accept.startswith("image/")
        return wants_page_or_image and not agent.startswith("Java")

    @property
    def is_same_origin(self) -> bool:
        """Whether a form comes from a page of this server.
        ``SameSite`` is not enough, because it treats all ports of this host as the same site."""
        public = urlsplit(self.config.client_url)
        host = self.request.headers.get("host", "")
        own = [f"{public.scheme}://{public.netloc}", f"{public.scheme}://{host}", f"https://{host}"]
        if self.config.public_url:
            site = urlsplit(self.site_url)
            own.append(f"{site.scheme}://{site.netloc}")
        origin = self.request.headers.get("origin", "").lower()
        return origin in (each.lower() for each in own)

    @property
    def clone_urls(self) -> dict[str, str]:
        """The base URLs for cloning, by the name of their protocol.
        SSH needs an account, so guests get only HTTP."""
        http = self.site_url if self.config.public_url else self.config.client_url
        ssh = self.config.ssh_url
        return {
            http.partition(":")[0].upper(): http,
            **({"SSH": ssh} if ssh and self.signed_in else {}),
        }

    def kept_query(self, *names: str) -> str:
        """Returns a query with those of these parameters that the request has, for a link."""
        kept = {name: self.query(name) for name in names if self.query(name)}
        return f"?{urlencode(kept)}" if kept else ""

    def paged(self, rows: Sequence[object]) -> Paged:
        """Returns the rows that the query parameter ``page`` selects."""
        page = self.number("page", 1, max(1, -(-len(rows) // PAGE_ROWS)))
        return Paged(
            rows[(page - 1) * PAGE_ROWS : page * PAGE_ROWS],
            len(rows),
            page,
            len(rows) > page * PAGE_ROWS,
        )

    async def read_again(self) -> None:
        """Replaces ``found`` with what a majority has now."""
        self.found = await self.service.reads.read(self.name, Consistency.LINEARIZABLE)

    async def form(self) -> Mapping[str, str]:
        """Returns the fields of a POST. A body can be read only once, so the result is kept.
        Raises ``Problem``."""
        scope = self.request.scope
        if _FIELDS not in scope:
            scope[_FIELDS] = None
            scope[_FIELDS] = await self._read_form()
        fields: Mapping[str, str] | None = scope[_FIELDS]
        if fields is None:
            raise invalid_form()
        return fields

    async def end(self) -> None:
        """Removes the form's files. A handler that runs again must therefore read them again."""
        if self.form_kind.has_files:
            self.request.scope.pop(_FIELDS, None)
            await self.uploads.close()

    async def _read_form(self) -> Mapping[str, str]:
        try:
            pairs = await self._read_pairs(self.form_kind)
        except ValueError:
            raise invalid_form() from None
        return {
            name: value.replace("\r\n", "\n") if is_text(name) else value for name, value in pairs
        }

    async def _read_pairs(self, kind: FormKind) -> list[tuple[str, str]]:
        media_type = self.request.headers.get("content-type", "")
        if kind.has_files and media_type.startswith("multipart/form-data"):
            return await self.uploads.read(
                self.request, self.config, kind.bytes_max, kind.fields_max
            )
        body = await read_body(
            self.request, bytes_max=kind.bytes_max, timeout_s=self.config.body_timeout_s
        )
        parse = partial(parse_qsl, keep_blank_values=True, max_num_fields=kind.fields_max)
        text = body.decode()
        return parse(text) if len(body) <= FORM_BYTES_MAX else await asyncio.to_thread(parse, text)

    def render(self, template: str, **values: Any) -> bytes:
        return (
            templates().get_template(template).render(req=self, **values).encode("utf-8", "replace")
        )

    def page(
        self,
        template: str,
        title: str,
        *,
        status: int = 200,
        tab: str = "",
        secret: bool = False,
        **values: Any,
    ) -> Page:
        return Page(title, self.render(template, title=title, **values), status, tab, secret=secret)


def is_text(name: str) -> bool:
    """Whether the field of this name holds a title, or a text that may have several lines."""
    return name == "title" or name.startswith("body")


def invalid_form() -> Problem:
    return problem("invalid-request", "The form data is invalid. Reload the page and try again.")
