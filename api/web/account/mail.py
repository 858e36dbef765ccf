"""The forms for an account's address and mail, and the pages to which links in mails lead.

Mail scanners open every link, so those pages change nothing until their button is pressed.
"""

from starlette.responses import Response

from api.web import forms
from api.web.forms import UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.records.access.addresses import check_address
from node.records.access.mail_edits import TooManyConfirmations
from node.records.access.records import Record, RecordRefused, User
from node.service.hooks.mail_choices import MailNotSent, Subscription


async def _ask(req: PageRequest, fields: Fields) -> None:
    email = _email_in(fields)
    message = "Once you have followed the link, mail there quotes your private repositories."
    forms.confirm(req, fields, f"Send a link to {email}", message, opens=True)
    try:
        outcome = await req.service.mail_choices.ask(req.by, email)
    except TooManyConfirmations as error:
        raise NotDone(f"Not done: {error}.", 429) from error
    except MailNotSent as error:
        raise NotDone(f"Not done: {error}.", 503) from error
    forms.check(req, outcome, then="No link was sent, so ask for another.")


async def _set(req: PageRequest, fields: Fields) -> None:
    name = forms.record_of(req)
    email = _email_in(fields)
    message = f"The address needs no confirmation, and mail there quotes what {name} may read."
    forms.confirm(req, fields, f"Send the mail of {name} to {email}", message, opens=True)
    await forms.edit(req, {"email": email})


async def _remove(req: PageRequest, fields: Fields) -> None:
    name = forms.record_of(req)
    forms.confirm(req, fields, f"Remove the address of {name}", "The account then gets no mail.")
    await forms.edit(req, {"email": None})


async def _switch(req: PageRequest, fields: Fields) -> None:
    await forms.edit(req, {"mail_off": fields.get("to") != "on"})


async def _credit(req: PageRequest, fields: Fields) -> None:
    """The form names the address that it has shown, so no other is published in its place."""
    email = fields.get("to", "")
    if email:
        title = f"Use {email} in the commits of {forms.record_of(req)}"
        message = "Everyone who can read such a commit sees the address, and that cannot be undone."
        forms.confirm(req, fields, title, message, opens=True)

    def require_present(record: Record | None) -> None:
        if email and not (isinstance(record, User) and record.email == email):
            raise RecordRefused("the account's address has changed meanwhile")

    await forms.edit(req, {"commit_email": email}, require_present)


def _email_in(fields: Fields) -> str:
    try:
        return check_address(fields.get("email", "").strip())
    except ValueError as error:
        raise NotDone(f"Not done: {error}.", at="email") from error


OWN_CHANGES: dict[str, forms.Change] = {
    "email": _ask,
    "unemail": _remove,
    "mail": _switch,
    "credit": _credit,
}
ADMIN_CHANGES: dict[str, forms.Change] = {**OWN_CHANGES, "email": _set}


async def show_confirmation(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    access = req.service.access
    await access.require_fresh()  # another node may just have sent the link
    user = access.state.user(req.who.holder)
    try:
        email = req.service.mail_choices.confirmation(user, req.query("token")).email
    except RecordRefused:
        email = ""
    return req.page(
        "confirm_email.html",
        "Confirm your address",
        status=typed.status if email else 410,
        tab="account",
        secret=True,
        typed=typed,
        email=email,
    )


async def confirm(req: PageRequest) -> Page | Response:
    return await forms.submit(req, {"confirm": _confirm}, show_confirmation)


async def _confirm(req: PageRequest, fields: Fields) -> Response:
    forms.check(req, await req.service.mail_choices.confirm(req.by, req.query("token")))
    return forms.redirect(f"{req.root}/-/account?done=confirm#mail")


async def show_subscription(req: PageRequest) -> Page:
    return _subscription_page(req, await _subscription(req))


async def unsubscribe(req: PageRequest) -> Page:
    """A mail program sends no field ``do``, and must get no redirect (RFC 8058)."""
    only_pull = (await req.form()).get("do") == "mute"
    found = await _subscription(req)
    if found is None or (only_pull and not found.pull_key):
        return _subscription_page(req, None)
    try:
        with forms.refusals(req):
            outcome = await req.service.mail_choices.unsubscribe(found, only_pull=only_pull)
            forms.check(req, outcome)
    except NotDone as why:
        # A mail program would take 202 for success.
        status = 503 if why.unknown else why.status
        return _subscription_page(req, found, SubmittedForm(why=NotDone(why.message, status)))
    return _subscription_page(req, await _subscription(req))


async def _subscription(req: PageRequest) -> Subscription | None:
    choices = req.service.mail_choices
    token = req.query("token")
    if not choices.is_signed(token):  # a stranger must not cause a query of the majority
        return None
    await req.service.access.try_refresh()
    return choices.subscription(token)


def _subscription_page(
    req: PageRequest, found: Subscription | None, typed: SubmittedForm = UNSENT
) -> Page:
    status = typed.status if found else 410
    return req.page(
        "unsubscribe.html", "Unsubscribe", status=status, secret=True, typed=typed, found=found
    )
