"""The account page: the viewer's identity, groups, mail, tokens and keys.
A new token's secret is shown only once."""

from starlette.responses import Response

from api.web import autolinks, forms, merge_settings, offspring, paging, shown
from api.web.account import keys, mail, sign_in
from api.web.forms import UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from api.web.settings import rules
from node.protocol.model.names import check_token_name
from node.records.access.credentials.tokens import TokenScope
from node.records.access.edit import TokenExists
from node.records.access.records import Record, keys_of, tokens_of
from node.records.access.rules import SELF, Right
from node.service.records.access_edits import TokenRequest

MAY: dict[TokenScope, str] = {
    "read": "read",
    "propose": "read and propose changes",
    "write": "read and push",
    "all": "use all permissions of the account",
}
DAYS = {
    "7": "a week",
    "30": "30 days",
    "90": "90 days",
    "365": "a year",
    "never": "until it is revoked",
}


async def show(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    """Shows the account.
    As in REST, only a token with full permissions can list the other tokens."""
    access = req.service.access
    # Refresh if possible; without a majority, local records are still useful.
    await access.try_refresh()
    who = req.who = await access.require(req.by, Right.FETCH, SELF)
    state = access.state
    current = who.name.rpartition("/")[2]
    user = state.user(who.holder)
    manages = who.may >= Right.ADMIN
    held = tokens_of(state.records.get(who.holder))
    tokens = paging.entries(
        req,
        "tokens",
        held if manages else {name: held[name] for name in (current,) if name in held},
    )
    uses = await req.service.last_uses.of(
        {**dict(tokens.rows), **keys_of(user if manages else None)}, req.client
    )
    return req.page(
        "account.html",
        "Account",
        status=typed.status,
        tab="account",
        typed=typed,
        user=user,
        manages=manages,
        current=current,
        sends_mail=req.service.hooks.mailer.is_configured,
        tokens=tokens,
        uses=uses,
        weakened=forms.weakened(req, [*tokens.rows, *keys_of(user).items()]),
        unmatched=await rules.unmatched_among(req, user.protect if user and manages else ()),
        groups=[
            (name, state.role_among(state.members(name), who.holder))
            for name in state.groups_of(who.holder)[: forms.ROWS_MAX]
        ],
        MAY=MAY,
        DAYS=DAYS,
    )


async def change(req: PageRequest) -> Page | Response:
    changes = {"": _create, **CHANGES, **mail.OWN_CHANGES}
    has_account = req.service.access.state.user(req.who.holder)
    return await forms.submit(
        req, changes if has_account else dict.fromkeys(changes, _refuse), show, at="name"
    )


async def _refuse(req: PageRequest, fields: Fields) -> None:
    raise NotDone("Not done: sign in with an account to create or revoke tokens.", 403)


async def _create(req: PageRequest, fields: Fields) -> Page:
    """Creates a token. Shows it directly, as a redirect would require storing the secret.
    A resubmission creates no token."""
    holder = forms.record_of(req)
    name = forms.label_in(fields)
    days = fields.get("days", "")
    may = next((each for each in MAY if each == fields.get("may")), None)
    if may is None or days not in DAYS:
        raise NotDone("Not done: choose a scope and a lifetime for the token.")
    forms.check_token(req, fields)
    wish = TokenRequest(holder, name, may, int(days) if days.isdigit() else None, rotate=False)
    try:
        made = await req.service.edits.create_token(req.by, wish)
    except TokenExists:
        has = "you already have" if holder == req.who.holder else f"{holder} already has"
        message = (
            f"Not done: {has} a token named {name}. Choose another name, "
            "or revoke it if you never saw it."
        )
        raise NotDone(message, 409, "name") from None
    forms.check(
        req,
        made.outcome,
        then=f"If {name} appears in the list, revoke it: its secret was never shown.",
    )
    title, tab = (
        ("Your new token", "account")
        if holder == req.who.holder
        else (f"New token for {holder}", "admin")
    )
    return req.page("secret.html", title, status=201, tab=tab, secret=True, made=made, MAY=MAY)


async def _revoke(req: PageRequest, fields: Fields) -> Response | None:
    """Revokes a token.
    Like the CLI, it also revokes the token's predecessor if the token was rotated."""
    holder = forms.record_of(req)
    name = check_token_name(fields.get("name", ""))
    own = not req.by.login and req.who.name in (f"{holder}/{name}", f"{holder}/{name}~")
    message = (
        "Clients that use it lose access, and its automatic merges end. That cannot be undone."
    )
    message += " You are signed in with it: you need another token to come back." if own else ""

    def require_shown(record: Record | None) -> None:
        token = tokens_of(record).get(name)
        shown.require_same(fields, "token", token and token.sha256[:8])

    patch = {"tokens": {name: None, f"{name}~": None}}
    await offspring.edit(req, fields, f"Revoke {name}", message, patch, require_shown)
    return sign_in.without_cookie(req) if own else None


CHANGES: dict[str, forms.Change] = {
    "make": _create,
    "revoke": _revoke,
    **keys.CHANGES,
    **rules.CHANGES,
    **merge_settings.CHANGES,
    **autolinks.CHANGES,
}
"""The forms for the tokens, keys and rules of an account. The administration pages use them too."""
