"""The list of accounts, and the page of one account. Only cluster admins see them."""

from functools import partial

from starlette.responses import Response

from api.web import account, forms
from api.web.admin import owners
from api.web.forms import Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.access.records import User
from node.protocol.model.names import check_token_name

_FLAGS = {
    # action: (patch, question, consequence, whether the action widens access)
    "promote": ({"admin": True}, "Make {} a cluster admin", "A cluster admin controls every repository and account.", True),
    "demote": ({"admin": False}, "Withdraw the admin role from {}", "The account keeps its groups and grants.", False),
    "disable": (
        {"disabled": True},
        "Disable {}",
        "The account is locked out. Tokens that it made for others still work.",
        False,
    ),
    "enable": ({"disabled": False}, "Enable {}", "The account's tokens, keys and logins work again.", True),
}


async def index(req: PageRequest, typed: SubmittedForm | None = None) -> Page:
    return await owners.index(req, User, typed)


async def add(req: PageRequest) -> Page | Response:
    return await forms.submit(req, {"add": partial(owners.add, kind="user")}, index)


async def show(req: PageRequest, typed: SubmittedForm | None = None) -> Page:
    name, user = await owners.find(req, User)
    snapshot, typed = req.service.access.snapshot, typed or SubmittedForm()
    return req.page(
        "admin_account.html",
        name,
        status=typed.status,
        tab="admin",
        typed=typed,
        user=user,
        groups=req.paged([(group, snapshot.members(group)[name]) for group in snapshot.groups.get(name, ())]),
        MAY=account.MAY,
        DAYS=account.DAYS,
    )


async def change(req: PageRequest) -> Page | Response:
    await owners.find(req, User)
    return await forms.submit(req, _CHANGES, show)


async def _set_flag(req: PageRequest, fields: Fields) -> Page | None:
    name, (patch, title, message, opens) = req.parts["name"], _FLAGS[fields["do"]]
    if name == req.who.holder and not opens:
        message += " This is your own account, so you will lose access to this page."
    return await forms.edit(req, fields, {name: patch}, title.format(name), message, opens=opens)


async def _link(req: PageRequest, fields: Fields) -> Page | None:
    name, issuer, subject = req.parts["name"], check_token_name(fields.get("issuer", "")), fields.get("subject", "").strip()
    if not subject:
        raise NotDone("Not done: enter the subject.", at="subject")
    message = f"The person whose subject at {issuer} is {subject} can then sign in as {name}."
    return await forms.edit(req, fields, {name: {"links": {issuer: subject}}}, f"Link {name} to {issuer}", message, opens=True)


async def _unlink(req: PageRequest, fields: Fields) -> Page | None:
    name, issuer = req.parts["name"], check_token_name(fields.get("issuer", ""))
    message = "The sessions of this login end. The account keeps its tokens and keys."
    return await forms.edit(req, fields, {name: {"links": {issuer: None}}}, f"Unlink {name} from {issuer}", message)


async def _change_credentials(req: PageRequest, fields: Fields) -> Page | Response | None:
    return await account.CHANGES[fields["do"]](req, req.parts["name"], fields)


_CHANGES = {
    "link": _link,
    "unlink": _unlink,
    "remove": owners.remove,
    **dict.fromkeys(_FLAGS, _set_flag),
    **dict.fromkeys(account.CHANGES, _change_credentials),
}
