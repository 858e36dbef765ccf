"""The forms of pull requests. They never lose what was typed, and they write only once.

A form carries the version of the repository that its page showed. That version and the other
fields make the key of its write. So a repeated POST writes nothing through any node, while another
text from the same page does, and pages stay cacheable.

If a form is not written, the answer has its fields in a form that can be sent again. No node keeps
them, so this also works after the session has ended. ``drafts.js`` adds a copy in the browser.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from typing import Any

import msgspec
from starlette.responses import Response

from api.forwarding.http import IDEMPOTENT
from api.git.exchange import take_txn
from api.problems import Problem, problem, shortened
from api.server.middleware import noted
from api.web import error_pages
from api.web.forms import MESSAGE_LENGTH_MAX, Fields, NotDone, SubmittedForm, check, refusals
from api.web.page_request import Page, PageRequest
from api.web.pull_commits import WorkerCommits
from node.ports.errors import EditRefused, PackRefused, PreReceiveFailed
from node.pulls.errors import AlreadyWritten, HeadMoved, NotMergeable, PullAbsent
from node.pulls.people import login_of
from node.pulls.records import Receipt
from node.service.pulls.writes import Caller, Written

FORM_BYTES_MAX = 2 * 1024**2
FIELDS_MAX = 2048
KEY_LENGTH = 16
WRITTEN_COOKIE = "gitquorum-written"
"""Names the draft that ``drafts.js`` may now delete."""
WRITTEN_S = 3600

_PATH = re.compile(r"/[^/]+/[^/]+/pull/(?P<rest>.+)", re.DOTALL)
_DRAFT = re.compile(r"[0-9a-f]{1,32}")
_FIELDS = "gitquorum.form"
"""The key of the form's fields in the ASGI scope."""
_REFUSALS = (EditRefused, PullAbsent, NotMergeable, HeadMoved, PackRefused, PreReceiveFailed)


@dataclass(slots=True)
class PullForm:
    req: PageRequest
    fields: Fields
    writes: int = 0

    def get(self, name: str) -> str:
        return self.fields.get(name, "")

    async def write(self, write: Callable[[Caller], Awaitable[Written[Any]]]) -> Receipt:
        """Makes a write, unless an earlier POST of this form has made it.
        Raises unless it is committed."""
        req = self.req
        self.writes += 1
        txn = partial(take_txn, req.request.scope)
        try:
            written = await write(Caller(req.name, req.by, WorkerCommits(req), txn, self._key()))
        except AlreadyWritten as earlier:
            return earlier.receipt
        check(req, written.outcome, "Send it again.")
        assert written.receipt is not None
        return written.receipt

    def _key(self) -> str:
        if "key" not in self.fields:
            raise invalid()
        # The page that gives a form back leaves out its empty texts.
        filled = sorted(each for each in self.fields.items() if each[1] and each[0] != "draft")
        named = (login_of(self.req.who), _place(self.req), self.writes, filled)
        return sha256(msgspec.json.encode(named)).hexdigest()[:KEY_LENGTH]


Change = Callable[[PageRequest, PullForm], Awaitable[Page | Response]]
Show = Callable[[PageRequest, SubmittedForm], Awaitable[Page]]


async def submit(
    req: PageRequest, changes: Mapping[str, Change], show: Show | None = None
) -> Page | Response:
    """Runs the handler that the field ``do`` names. ``show`` renders a refusal, and must print
    every text. Without it, and after any other failure, ``not_sent`` does that."""
    form = PullForm(req, await _fields(req))
    if form.get("do") not in changes:
        raise invalid()
    try:
        answer = await _run(changes[form.get("do")], form)
    except NotDone as why:
        if show is None or not 400 <= why.status < 500:
            raise
        return await show(req, SubmittedForm(form.fields, why))
    if form.writes and _DRAFT.fullmatch(form.get("draft")):
        _release_draft(req, form.get("draft"), answer)
    return answer


def _release_draft(req: PageRequest, draft: str, answer: Page | Response) -> None:
    """A page, unlike a redirect, prints those texts of the form that were not written."""
    value = f"{draft}.partly" if isinstance(answer, Page) else draft
    attributes = f"Max-Age={WRITTEN_S}; Path={req.root or '/'}; SameSite=Lax"
    answer.headers["set-cookie"] = f"{WRITTEN_COOKIE}={value}; {attributes}"


async def _run(change: Change, form: PullForm) -> Page | Response:
    try:
        with refusals(form.req):
            return await change(form.req, form)
    except _REFUSALS as error:
        message = f"Not done: {shortened(str(error), MESSAGE_LENGTH_MAX).rstrip('.')}."
        is_push = isinstance(error, PackRefused | PreReceiveFailed)
        cause = problem("push-refused", message) if is_push else error
        raise NotDone(message, noted(cause, form.req.request.scope).kind.status) from error


async def prepare_forwarding(req: PageRequest) -> None:
    """Keeps a form that another node is to write, in case that node dies before it answers."""
    if _is_own_form(req):
        req.request.scope[IDEMPOTENT] = FORM_BYTES_MAX
        await _fields(req)


def _is_own_form(req: PageRequest) -> bool:
    """Another site's form is not given back, because one click would then send it from here."""
    return req.request.method == "POST" and bool(_place(req)) and req.is_same_origin


async def not_sent(req: PageRequest, error: Exception) -> Page | None:
    """Returns the page that gives a failed form back, or ``None`` if this is no such form."""
    if not _is_own_form(req):
        return None
    try:
        fields = await _fields(req)
    except Problem:
        return None
    why = error if isinstance(error, NotDone) else _explained(req, error)
    texts = {name: text for name, text in fields.items() if _is_text(name) and text}
    render = partial(
        req.page,
        "not_sent.html",
        "Not saved" if 400 <= why.status < 500 else "Perhaps not saved",
        status=why.status,
        typed=SubmittedForm(fields, why),
        texts=texts,
        shown=set(filter(_is_text, fields)),
        back=_page_of(req),
        query=req.request.scope["query_string"].decode("latin-1"),
    )
    page = await asyncio.to_thread(render)
    if why.status == 401:
        page.headers["www-authenticate"] = "Bearer"
    return page


def _explained(req: PageRequest, error: Exception) -> NotDone:
    trouble = error_pages.explained(req, error)
    if not req.signed_in and trouble.status in (401, 404):
        return NotDone("You are not signed in. Your session may have ended.", 401)
    return NotDone(f"{trouble.message} {trouble.command}".rstrip(), trouble.status)


async def _fields(req: PageRequest) -> Fields:
    """A body can be read only once, so the result is kept. Raises ``Problem``."""
    scope = req.request.scope
    if _FIELDS not in scope:
        scope[_FIELDS] = None
        sent = await req.form(FORM_BYTES_MAX, FIELDS_MAX)
        scope[_FIELDS] = {
            name: value.replace("\r\n", "\n") if _is_text(name) else value
            for name, value in sent.items()
        }
    fields: Fields | None = scope[_FIELDS]
    if fields is None:
        raise invalid()
    return fields


def _is_text(name: str) -> bool:
    return name == "title" or name.startswith("body")


def _place(req: PageRequest) -> str:
    """Returns the part of the path that follows ``/pull/``, which a rename does not change."""
    found = _PATH.fullmatch(req.request.scope["path"])
    return found["rest"] if found else ""


def _page_of(req: PageRequest) -> str:
    """Returns the address of the request, or of the form that opens it."""
    found = re.match(rf"{re.escape(req.root)}/[^/]+/[^/]+/pull/\d+(?=/)", req.here)
    return found[0] if found else req.here


def invalid() -> Problem:
    return problem("invalid-request", "The form data is invalid. Reload the page and try again.")
