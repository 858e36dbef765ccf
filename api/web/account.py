"""The account page: the viewer's identity, groups, tokens and keys. A new token's secret is shown only once."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Literal

from starlette.responses import Response

from api.web import forms, keys, sign_in
from api.web.forms import Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.access.edit import TokenExists
from node.access.records import tokens_of
from node.access.rules import SELF, Right
from node.protocol.model.names import check_token_name
from node.service.admin.access_edits import TokenRequest

MAY: dict[Literal["read", "write", "all"], str] = {
    "read": "read",
    "write": "read and push",
    "all": "use all permissions of the account",
}
DAYS = {"7": "a week", "30": "30 days", "90": "90 days", "365": "a year", "never": "until it is revoked"}


async def show(req: PageRequest, typed: SubmittedForm | None = None) -> Page:
    """Shows the account. As in REST, only a token with full permissions can list the other tokens."""
    access, typed = req.service.access, typed or SubmittedForm()
    await access.try_refresh()  # refresh if possible; without a majority, local records are still useful
    who = req.who = await access.require(req.by, Right.FETCH, SELF)
    snapshot, current = access.snapshot, who.name.rpartition("/")[2]
    user, manages = snapshot.user(who.holder), who.may >= Right.ADMIN
    tokens = sorted(tokens_of(snapshot.records.get(who.holder)).items())
    return req.page(
        "account.html",
        "Account",
        status=typed.status,
        tab="account",
        typed=typed,
        user=user,
        manages=manages,
        current=current,
        tokens=[(name, token) for name, token in tokens if manages or name == current],
        groups=[(name, snapshot.members(name)[who.holder]) for name in snapshot.groups.get(who.holder, ())[: forms.ROWS_MAX]],
        MAY=MAY,
        DAYS=DAYS,
    )


async def change(req: PageRequest) -> Page | Response:
    fields = await req.form()
    try:
        with forms.refusals(req, "name"):
            if req.service.access.open or not req.service.access.snapshot.user(req.who.holder):
                raise NotDone("Not done: sign in with an account to create or revoke tokens.", 403)
            what = what if (what := fields.get("do", "")) in CHANGES else "make"
            return await CHANGES[what](req, req.who.holder, fields) or forms.redirect(f"{req.here}?done={what}#{what}")
    except NotDone as why:
        return await show(req, SubmittedForm(fields, why))


async def _create(req: PageRequest, holder: str, fields: Fields) -> Page:
    """Creates a token and shows it without a redirect, so the secret is never stored. Resubmitting creates no second token."""
    name, days = fields.get("name", "").strip(), fields.get("days", "")
    may = next((each for each in MAY if each == fields.get("may")), None)
    if may is None or days not in DAYS:
        raise NotDone("Not done: choose a scope and a lifetime for the token.")
    forms.check_token(req, fields)
    wish = TokenRequest(holder, check_token_name(name), may, int(days) if days.isdigit() else None, rotate=False)
    try:
        made = await req.service.edits.create_token(req.by, wish)
    except TokenExists:
        has = "you already have" if holder == req.who.holder else f"{holder} already has"
        message = f"Not done: {has} a token named {name}. Choose another name, or revoke it if you never saw it."
        raise NotDone(message, 409, "name") from None
    forms.check(req, made.outcome, then=f"If {name} appears in the list, revoke it: its secret was never shown.")
    title, tab = ("Your new token", "account") if holder == req.who.holder else (f"New token for {holder}", "admin")
    page = req.page("token.html", title, status=201, tab=tab, made=made, MAY=MAY)
    page.secret = True
    return page


async def _revoke(req: PageRequest, holder: str, fields: Fields) -> Page | Response | None:
    """Revokes a token. Like the CLI, it also revokes the token's predecessor if the token was rotated."""
    name = check_token_name(fields.get("name", ""))
    own = req.who.name in (f"{holder}/{name}", f"{holder}/{name}~")
    message = "Clients that use it lose access. That cannot be undone."
    message += " You are signed in with it: you need another token to come back." if own else ""
    asked = await forms.edit(req, fields, {holder: {"tokens": {name: None, f"{name}~": None}}}, f"Revoke {name}", message)
    return asked or (await sign_in.end(req) if own else None)


CHANGES: Mapping[str, Callable[[PageRequest, str, Fields], Awaitable[Page | Response | None]]] = {
    "make": _create,
    "revoke": _revoke,
    **keys.CHANGES,
}
"""The forms for the tokens and keys of a given account. The administration pages use them too."""
