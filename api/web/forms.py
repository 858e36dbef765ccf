"""Helpers for all forms. Errors are shown next to the submitted values, irreversible actions need
confirmation, and actions that can widen access require re-entering the token. The authorizer has
already checked the form's origin, and the service decides whether the action is allowed.
"""

import json
import re
import unicodedata
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any
from urllib.parse import unquote

from starlette.responses import RedirectResponse, Response

from api.addresses import transaction_path
from api.problems import Problem, problem, shortened
from api.request_log import log_entry_of
from api.rest.outcomes import note
from api.server.middleware import noted
from api.web.page_request import Page, PageRequest, invalid_form
from api.web.paging import position
from node.cluster.membership.upgrade import UpgradeRefused
from node.common.ports.errors import Busy, NodeError, QuotaExceeded, ReadUnavailable
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import RefName
from node.protocol.model.names import NameRefused, RepositoryName, check_writable_ref
from node.records.access.credentials.makers import Made
from node.records.access.records import Record, RecordRefused, RepositoryRecord
from node.records.access.rules import (
    RIGHTS,
    AccessRefused,
    Credential,
    Right,
    Ruling,
    allowed_by,
    has_left,
)
from node.records.access.state import AccessState
from node.service.records.notes import notes_of
from node.service.records.settlement import NO_CHOICE, Choice

ROWS_MAX = 200
LABEL_LENGTH_MAX = 64
MESSAGE_LENGTH_MAX = 400
CHANGED = "Not done: something has changed since you were asked. Check this, and confirm again."

Fields = Mapping[str, str]

_PUBLIC_KEY = re.compile(r"\s*(ssh|ecdsa|sk)-(?!.*PRIVATE KEY)", re.DOTALL)
_NOT_KEPT = ("account", "token", "sure", "repository", "viewer")


@dataclass(slots=True, eq=False)
class NotDone(Exception):
    """A change was refused, or its outcome is not known."""

    message: str
    status: int = 422
    at: str = ""
    """The name of the invalid field."""
    push: str = ""
    """If the change's outcome is unknown, the URL where the user can look it up."""
    is_final: bool = False
    """Whether the same form would always be refused."""

    @property
    def unknown(self) -> bool:
        return self.status == 202


@dataclass(frozen=True, slots=True)
class SubmittedForm:
    """A submitted form, kept so that it can be shown again."""

    fields: Fields = field(default_factory=dict)
    why: NotDone | None = None

    @property
    def status(self) -> int:
        return self.why.status if self.why else 200


UNSENT = SubmittedForm()


@dataclass(slots=True, eq=False)
class Unconfirmed(Exception):
    """A change must first be confirmed on ``page``."""

    page: Page


Change = Callable[[PageRequest, Fields], Awaitable[Page | Response | None]]
"""A form handler.
It returns ``None`` if the change is done and the form's page should be shown again."""


async def submit(
    req: PageRequest,
    changes: Mapping[str, Change],
    show: Callable[[PageRequest, SubmittedForm], Awaitable[Page]],
    at: str = "",
) -> Page | Response:
    """Runs the handler named by the form's ``do`` field.
    If the change is refused, ``show`` renders the page and the reason."""
    fields = await req.form()
    if (what := fields.get("do", "")) not in changes:
        raise invalid_form()
    try:
        with refusals(req, at):
            result = await changes[what](req, fields) or redirect(
                f"{_address(req)}{position(req, done=what)}#{what}"
            )
    except Unconfirmed as question:
        return question.page
    except NotDone as why:
        try:
            return await show(req, SubmittedForm(without_secrets(fields), why))
        except NodeError:  # the page may need the majority that the change has lacked
            raise why from None
    if req.notes and isinstance(result, RedirectResponse):
        req.found = None  # the repository may be gone
        return req.page("done.html", "Done", following=result.headers["location"])
    return result


def without_secrets(fields: Fields) -> Fields:
    """Returns the fields that a page may print again."""
    secrets = {"account", "token", "target_token"}
    action = fields.get("do")
    if action == "mirror" and "@" in fields.get("url", ""):
        secrets.add("url")
    if action == "key" and not _PUBLIC_KEY.match(fields.get("key", "")):
        secrets.add("key")
    return {name: value for name, value in fields.items() if name not in secrets}


def record_of(req: PageRequest) -> str:
    """Returns the name of the access record that the page manages: a repository, a named owner, or
    the viewer's account."""
    return str(req.name).lower() if req.found else req.parts.get("name", req.who.holder)


def weakened(req: PageRequest, credentials: Iterable[tuple[str, Made]]) -> dict[str, str]:
    """Returns a warning, by their labels, for those tokens and keys of the page's record that allow
    less than their scope says."""
    access = req.service.access.state
    holder = record_of(req)
    if has_left(access, holder):  # the page says so once, for all credentials
        return {}
    warnings = {}
    for label, credential in credentials:
        may, _ = allowed_by(access, holder, credential)
        if may < Right.READ:
            warnings[label] = "It has stopped, because its creator has lost access."
        elif may < min(RIGHTS[credential.may], Right.WRITE):
            warnings[label] = "It cannot push, because its creator may only read."
    return warnings


async def edit(
    req: PageRequest,
    patch: object,
    expect: Callable[[Record | None], None] = lambda record: None,
    choice: Choice = NO_CHOICE,
) -> None:
    """Applies a merge patch to the access record that the page manages. A patch that depends on the
    record is given as a function of it. ``expect`` gets the record too, and may raise."""
    name = record_of(req)

    def require_shown(access: AccessState) -> None:
        if req.found and access.lists.id_of(name) != req.found.repository:
            raise RecordRefused(f"{name} has just been renamed or deleted")
        expect(access.record(name))

    done = await req.service.edits.apply(req.by, {name: patch}, require_shown, choice=choice)
    check(req, done.outcome)


def note_lost_access(req: PageRequest, to: str) -> Response:
    """Ends a change that has cost the viewer the access to the form's page. A note makes ``submit``
    say that the change is saved, and the viewer then continues at the path ``to``."""
    req.notes.append("you no longer have access to the page that you came from")
    return redirect(req.root + to)


@contextmanager
def refusals(req: PageRequest, at: str = "") -> Iterator[None]:
    """Turns fixable or temporary errors into ``NotDone``.
    ``at`` names the form field to mark if a value is invalid."""
    try:
        yield
    except (
        RecordRefused,
        NameRefused,
        AccessRefused,
        Busy,
        QuotaExceeded,
        ReadUnavailable,
        UpgradeRefused,
        Problem,
    ) as error:
        if isinstance(error, AccessRefused) and error.decision.answer is not Ruling.FORBIDDEN:
            raise
        what = noted(error, req.request.scope)
        message = (
            what.detail
            if isinstance(error, Problem)
            else f"Not done: {shortened(str(error), MESSAGE_LENGTH_MAX)}."
        )
        raise NotDone(
            message, what.kind.status, at if what.kind.status in (409, 422) else ""
        ) from error


def check(req: PageRequest, outcome: Outcome | None, then: str = "") -> None:
    """Raises unless the change is committed or unnecessary.
    ``then`` tells the user what to do if the outcome is unknown."""
    note(req.request, outcome)
    req.notes += notes_of(outcome)
    if outcome is None or outcome.kind is OutcomeKind.COMMITTED:
        return
    if outcome.kind is OutcomeKind.UNKNOWN:
        push = transaction_path(outcome).replace("/transactions/", f"{req.root}/-/push/", 1)
        message = (
            "The outcome is unknown: too few nodes answered in time, "
            "and the change may still take effect."
        )
        raise NotDone(f"{message} {then or 'It is safe to send it again.'}", 202, push=push)
    if outcome.kind is OutcomeKind.ABORTED:
        raise problem(
            "quorum-not-reached",
            f"Not done: {outcome.reason or 'quorum not reached'}. Send it again.",
        )
    raise problem("invalid-request", f"Not done: {outcome.reason}.")


def check_token(req: PageRequest, fields: Fields) -> None:
    """Requires the user to re-enter the token that started this session. Someone who steals the
    cookie thus cannot widen access, even with another valid token. A user who signed in through an
    issuer has no token, and must sign in again."""
    if req.login_words:
        if not req.confirmed:
            raise NotDone(
                f"Not done: confirm with {req.login_words[0]} first, then submit the form again.",
                403,
            )
        return
    # An operator may paste the whole address.
    secret = unquote(fields.get("token", "").rpartition("#")[2].strip())
    shown = req.service.access.signing_in(secret)
    if not (shown.operator if req.by.operator else shown == Credential(req.by.sha256)):
        log_entry_of(req.request.scope).sign_in_failed = True
        wanted = (
            "an address that gitquorum open printed in the last minute"
            if req.by.operator
            else f"the token {req.who.name}"
        )
        raise NotDone(f"Not done: the value you entered is not {wanted}.", 403, "token")


def confirm(
    req: PageRequest,
    fields: Fields,
    title: str,
    message: str,
    *,
    opens: bool = False,
    warning: str = "",
    used: str = "",
    effects: Sequence[object] = (),
    why: NotDone | None = None,
    template: str = "question.html",
    details: Mapping[str, Any] | None = None,
) -> None:
    """Raises ``Unconfirmed`` until the user confirms. The confirmation page resubmits the form and
    adds the field ``sure``. ``template`` may extend the usual one, and gets ``details``.

    The user is asked again if the question or the ``effects`` that it lists have changed since,
    unless no effect is left. The same happens with a refusal, ``why``. ``used`` says why reusing a
    name needs consent, which even an open cluster asks for."""
    if req.service.access.open:
        if not used:
            return
        opens = False
    if used:
        warning = f"{warning} {used[0].upper()}{used[1:]}.".lstrip()
    words = digest([title, message, warning])
    seen = words + digest(effects)
    is_same = fields.get("seen", seen).startswith(seen if effects else words)
    if "sure" in fields and not why:
        try:
            if not is_same:
                raise NotDone(CHANGED, 409)
            return check_token(req, fields) if opens else None
        except NotDone as refusal:
            why = refusal
    typed = SubmittedForm(fields, why)
    kept = {name: value for name, value in fields.items() if name not in _NOT_KEPT}
    kept["seen"] = seen
    # Such as "account" or "admin".
    tab = "settings" if req.found else req.request.scope["path"].split("/")[2]
    back = _address(req) + position(req)
    values: dict[str, Any] = {
        "message": message,
        "warning": warning,
        "opens": opens,
        "kept": kept,
        "back": back,
        "typed": typed,
    }
    raise Unconfirmed(
        req.page(template, title, status=typed.status, tab=tab, **values, **details or {})
    )


def digest(shown: Sequence[object]) -> str:
    """Returns a short value that tells whether a page would still show the same."""
    return sha256(json.dumps(shown, default=repr).encode()).hexdigest()[:32]


def unknown_owner(req: PageRequest, name: RepositoryName) -> str:
    """Returns a warning if nobody has the owner's name, which is probably mistyped. Only a cluster
    admin can use such a name."""
    if not req.is_admin or req.service.access.state.record(name.owner_id):
        return ""
    return f"No account or group is called {name.owner}. Check the spelling."


def _address(req: PageRequest) -> str:
    """Returns the URL of the form's page.
    If the repository was just renamed, the URL has the new name."""
    return req.links("settings") if req.found else req.here


def redirect(address: str) -> Response:
    """Redirects after a change, so that reloading the resulting page does not repeat the change."""
    return RedirectResponse(address, 303)


def branch_in(fields: Fields) -> RefName:
    """Returns the form's branch as a full ref name. Raises ``NameRefused``."""
    return check_writable_ref(f"refs/heads/{fields.get('branch', '').strip()}")


def label_in(fields: Fields) -> str:
    """Returns the form's name for a new token or key. Such a name is one word in commands and logs,
    so ``My Laptop`` becomes ``My-Laptop``. Raises ``NotDone``."""
    typed = unicodedata.normalize("NFKD", fields.get("name", ""))
    plain = typed.encode("ascii", "ignore").decode().replace("'", "")
    label = re.sub(r"[^\w.-]+", "-", plain.strip()).lstrip("._-")[:LABEL_LENGTH_MAX]
    if not label:
        raise NotDone("Not done: the name needs a letter from a to z, or a digit.", at="name")
    return label


def about_in(fields: Fields) -> str:
    """Returns the form's description, collapsed to one line. Raises ``NotDone``."""
    try:
        return RepositoryRecord(about=" ".join(fields.get("about", "").split())).about
    except ValueError as error:
        raise NotDone(f"Not done: {error}.", at="about") from error
