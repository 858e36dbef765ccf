"""The forms of pull requests. They never lose what was typed, and they write only once.

A form carries the version of the repository that its page showed. That version and the other
fields make the key of its write. So a repeated POST writes nothing through any node, while another
text from the same page does, and pages stay cacheable.

If a form is not written, ``unsent.py`` gives it back. ``drafts.js`` adds a copy in the browser.
"""

import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any

import msgspec
from starlette.responses import Response

from api.problems import problem, shortened
from api.server.middleware import noted
from api.shared.pulls import caller_of
from api.web.forms import (
    MESSAGE_LENGTH_MAX,
    Fields,
    NotDone,
    SubmittedForm,
    Unconfirmed,
    check,
    refusals,
)
from api.web.page_request import Page, PageRequest, invalid_form, is_text
from node.common.ports.errors import EditRefused, PackRefused, PreReceiveFailed
from node.records.pulls.errors import AlreadyWritten, HeadMoved, NotMergeable, PullAbsent
from node.records.pulls.people import login_of
from node.records.pulls.records import Pull, Receipt
from node.service.pulls.writes import Caller, Written

KEY_LENGTH = 16
WRITTEN_COOKIE = "gitquorum-written"
"""Names the draft that ``drafts.js`` may now delete."""
WRITTEN_S = 3600

_PATH = re.compile(r"/[^/]+/[^/]+/(?:pull/)?(?P<rest>.+)", re.DOTALL)
_DRAFT = re.compile(r"[0-9a-f]{1,32}")
_REFUSALS = (EditRefused, PullAbsent, NotMergeable, HeadMoved, PackRefused, PreReceiveFailed)


@dataclass(slots=True)
class PullForm:
    req: PageRequest
    fields: Fields
    writes: int = 0

    def get(self, name: str) -> str:
        return self.fields.get(name, "")

    async def write(
        self,
        write: Callable[[Caller], Awaitable[Written[Any]]],
        holds: Callable[[Pull], bool] | None = None,
    ) -> Receipt:
        """Makes a write, unless an earlier POST of this form has made it.
        Raises unless it is committed.

        ``holds`` tells whether a write that can be undone is still in effect. Two tabs may have the
        same form, so a late repetition looks like a new wish, and the viewer is asked."""
        req = self.req
        try:
            written = await write(self.next_caller())
        except AlreadyWritten as earlier:
            if holds:
                await self._require_in_effect(holds, earlier.receipt)
            return earlier.receipt
        check(req, written.outcome, "Send it again.")
        assert written.receipt is not None
        return written.receipt

    def next_caller(self) -> Caller:
        """Returns the caller for the form's next write, which has that write's key."""
        key = self._next_key()
        self.writes += 1
        return caller_of(self.req, self.req.name, key)

    async def _require_in_effect(self, holds: Callable[[Pull], bool], receipt: Receipt) -> None:
        req = self.req
        await req.read_again()
        stored = await req.service.pulls.reader.get(req.register, receipt.number)
        if holds(stored.pull):
            return
        question = req.page(
            "pull_undone.html",
            "Do it again",
            status=409,
            tab="pulls",
            fields={**self.fields, "key": str(req.register.position.version)},
            action=f"{req.here}?{req.request.url.query}".removesuffix("?"),
            back=req.links.pull(receipt.number),
        )
        raise Unconfirmed(question)

    def has_written(self, pull: Pull) -> bool:
        """Whether an earlier POST of this form has made its next write."""
        key = self._next_key()
        return any(receipt.key == key for receipt in pull.receipts)

    def _next_key(self) -> str:
        if "key" not in self.fields:
            raise invalid_form()
        # The page that gives a form back leaves out its empty texts.
        filled = sorted(each for each in self.fields.items() if each[1] and each[0] != "draft")
        named = (login_of(self.req.who), _place(self.req), self.writes + 1, filled)
        return sha256(msgspec.json.encode(named)).hexdigest()[:KEY_LENGTH]


Change = Callable[[PageRequest, PullForm], Awaitable[Page | Response]]
Show = Callable[[PageRequest, SubmittedForm], Awaitable[Page]]


async def submit(
    req: PageRequest, changes: Mapping[str, Change], show: Show | None = None
) -> Page | Response:
    """Runs the handler that the field ``do`` names. ``show`` renders a refusal, and must print
    every text. Without it, and after any other failure, ``unsent.py`` does that."""
    form = PullForm(req, await req.form())
    if form.get("do") not in changes:
        raise invalid_form()
    try:
        answer = await _run(changes[form.get("do")], form)
    except Unconfirmed as question:
        return question.page
    except NotDone as why:
        if show is None or not 400 <= why.status < 500:
            raise
        return await show(req, SubmittedForm(form.fields, why))
    # A page, unlike a redirect, has unwritten texts, and names the draft itself.
    if form.writes and _DRAFT.fullmatch(form.get("draft")) and not isinstance(answer, Page):
        _release_draft(req, form.get("draft"), answer)
    return answer


def _release_draft(req: PageRequest, draft: str, answer: Response) -> None:
    attributes = f"Max-Age={WRITTEN_S}; Path={req.root or '/'}; SameSite=Lax"
    answer.headers["set-cookie"] = f"{WRITTEN_COOKIE}={draft}; {attributes}"


async def _run(change: Change, form: PullForm) -> Page | Response:
    try:
        with refusals(form.req):
            return await change(form.req, form)
    except _REFUSALS as error:
        message = f"Not done: {shortened(str(error), MESSAGE_LENGTH_MAX).rstrip('.')}."
        is_push = isinstance(error, PackRefused | PreReceiveFailed)
        cause = problem("push-refused", message) if is_push else error
        status = noted(cause, form.req.request.scope).kind.status
        # A pull request that has refused a form accepts it only with other texts.
        has_text = any(is_text(name) and text.strip() for name, text in form.fields.items())
        is_final = isinstance(error, PullAbsent) or not has_text
        raise NotDone(message, status, is_final=is_final) from error


def _place(req: PageRequest) -> str:
    """Returns the path after the repository and ``/pull/``, which no rename changes."""
    found = _PATH.fullmatch(req.request.scope["path"])
    return found["rest"] if found else ""
