"""The pages that list and show accounts and groups. The route parameter ``kind`` is ``account`` or
``group``.

A group's admins manage its members and grants. Everything else needs a cluster admin.
"""

import asyncio
from itertools import chain, islice
from typing import Any

from starlette.responses import RedirectResponse, Response

from api.problems import problem
from api.web import autolinks, forms, merge_settings, offspring, paging
from api.web.account import account, mail
from api.web.admin import offboarding
from api.web.forms import UNSENT, Fields, NotDone, SubmittedForm
from api.web.page_request import NotFound, Page, PageRequest
from api.web.settings import roles, rules
from node.protocol.model.ids import OwnerId
from node.protocol.model.names import check_owner, check_token_name
from node.records.access.credentials import links
from node.records.access.offboarding.dependents import has_admin
from node.records.access.offboarding.survey import NO_ADMIN_LEFT
from node.records.access.records import Group, Record, Removed, User
from node.records.access.rules import Right
from node.records.access.terms import Term

EXAMINED_MAX = 10_000
"""One page of the list examines at most this many names.
Only a list that is no longer shows its length."""
GROUPS_SHOWN = 20

_KINDS: dict[str, type[User | Group]] = {"account": User, "group": Group}

_FLAGS = {
    # action: (patch, question, consequence, whether the action widens access)
    "promote": (
        {"admin": True},
        "Make {} a cluster admin",
        "A cluster admin controls every repository and account.",
        True,
    ),
    "demote": (
        {"admin": False},
        "Withdraw the admin role from {}",
        "The account keeps its groups and grants.",
        False,
    ),
    "enable": (
        {"disabled": False},
        "Enable {}",
        "Its tokens, keys and logins work again, and so does what it created, unless revoked.",
        True,
    ),
}


async def index(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    """Lists the accounts or groups that the viewer administers.
    The query parameter ``q`` filters them by name."""
    await req.service.access.try_refresh()
    state = req.service.access.state
    noun = req.parts["kind"]
    wanted = req.query("q").strip().lower()
    start = paging.start_of(req, "names")
    if req.is_admin:
        kind = "user" if noun == "account" else noun
        names = chain([start] if start else [], state.names(Term.KIND, kind, start))
    else:
        names = chain(
            name
            for name in state.groups_of(req.who.holder)
            if name >= start and _manages(req, name)
        )
    examined = await asyncio.to_thread(list, islice(names, EXAMINED_MAX + 1))
    present = state.present_owner(wanted)
    rest = "".join(examined[EXAMINED_MAX:])
    found = [name for name in examined[:EXAMINED_MAX] if wanted in name or name == present]
    with_records = ((name, state.record(name)) for name in found)
    rows = ((name, record) for name, record in with_records if isinstance(record, _KINDS[noun]))
    listed = paging.listed(req, "names", rows, rest)
    accounts = [name for name, record in listed.rows if isinstance(record, User)]
    title = f"{noun.title()}s"
    return req.page(
        "admin_owners.html",
        title,
        status=typed.status,
        tab="admin",
        typed=typed,
        wanted=wanted,
        names=listed,
        count=None if start or rest else len(found),
        groups={name: state.groups_of(name)[:GROUPS_SHOWN] for name in accounts},
    )


async def add(req: PageRequest) -> Page | Response:
    return await forms.submit(req, {"add": _add}, index, at="name")


async def show(req: PageRequest) -> Page | Response:
    """Shows an account or a group. A former name redirects those who may see the page."""
    present = req.service.access.state.present_owner(req.parts["name"])
    if present != req.parts["name"] and _manages(req, present):
        return RedirectResponse(f"{req.here.rpartition('/')[0]}/{present}", 302)
    return await _page(req)


async def _page(req: PageRequest, typed: SubmittedForm = UNSENT) -> Page:
    record = await _find(req)
    name = req.parts["name"]
    state = req.service.access.state
    if isinstance(record, User):
        groups = req.paged(
            [
                (group, state.role_among(state.members(group), name))
                for group in state.groups_of(name)
            ]
        )
        values: dict[str, Any] = {
            "user": record,
            "groups": groups,
            "sends_mail": req.service.hooks.mailer.is_configured,
            "MAY": account.MAY,
            "DAYS": account.DAYS,
        }
        values["logins"] = []
        for label, subject in sorted(record.links.items()):
            issuer = links.issuer_of(label)
            values["logins"].append((issuer, subject, links.further_label(issuer, subject)))
        tokens = paging.entries(req, "tokens", record.tokens)
        values["tokens"] = tokens
        values["weakened"] = forms.weakened(req, [*tokens.rows, *record.keys.items()])
        values["uses"] = await req.service.last_uses.of(
            {**dict(tokens.rows), **record.keys}, req.client
        )
    else:
        issuers = {
            issuer
            for each in state.names_of(name)
            for issuer in req.service.owners.issuers_of(each)
        }
        values = {"group": record, "filled_by": sorted(issuers)}
        values["members"] = roles.listed(req, "members", record.members)
        values["creators"] = roles.listed(req, "creators", record.creators)
    return req.page(
        f"admin_{req.parts['kind']}.html",
        name,
        status=typed.status,
        tab="admin",
        typed=typed,
        grants=roles.listed(req, "grants", record.grants),
        unmatched=await rules.unmatched_among(req, record.protect),
        **values,
    )


async def change(req: PageRequest) -> Page | Response:
    changes = _OF_AN_ACCOUNT if isinstance(await _find(req), User) else _OF_A_GROUP
    return await forms.submit(
        req, {"rename": _rename, "remove": offboarding.remove, **changes}, _page
    )


async def _find(req: PageRequest) -> User | Group:
    """Returns the account or group named in the URL. Raises ``NotFound`` unless the viewer
    administers it."""
    await req.service.access.try_refresh()
    record = req.service.access.state.records.get(req.parts["name"])
    if isinstance(record, Removed) and record.renamed_to and _manages(req, record.renamed_to):
        raise problem(
            "conflict",
            f"Nothing was changed: {req.parts['name']} was renamed to {record.renamed_to}. "
            "Use its page.",
        )
    if not (isinstance(record, _KINDS[req.parts["kind"]]) and _manages(req, req.parts["name"])):
        raise NotFound
    return record


def _manages(req: PageRequest, name: str) -> bool:
    return req.may(Right.ADMIN, OwnerId(name))


async def _add(req: PageRequest, fields: Fields) -> Response:
    name = check_owner(fields.get("name", "").strip())
    kind = req.parts["kind"]
    message = f"The {kind} will own every repository whose name begins with {name}/."
    used = await req.service.owners.why_used(name, by=req.by)
    patch: dict[str, object] = {name: {"kind": "user" if kind == "account" else kind}}
    taken = NotDone(f"Not done: the {kind} {name} already exists.", 409, "name")
    if req.service.access.state.record(name) is not None:
        # This says why if the name is reserved, or belongs to another kind of owner.
        await req.service.edits.apply(req.by, patch, dry_run=True)
        raise taken
    forms.confirm(req, fields, f"Add the {kind} {name}", message, opens=True, used=used)
    outcome = (await req.service.edits.apply(req.by, patch, reuse_name=bool(used))).outcome
    if outcome is None:
        raise taken
    forms.check(req, outcome)
    return forms.redirect(f"{req.here}/{name}")


async def _rename(req: PageRequest, fields: Fields) -> Response:
    old = OwnerId(req.parts["name"])
    new = check_owner(fields.get("to", "").strip())
    kind = req.parts["kind"]
    if old == new:
        raise NotDone("Not done: enter another name.")
    message = (
        f"Its repositories move to {new}/. Rights, credentials and old URLs keep working, "
        f"and nobody else can take {old}."
    )
    used = await req.service.owners.why_used(new, by=req.by, taker=old)
    forms.confirm(req, fields, f"Rename {old} to {new}", message, opens=True, used=used)
    if not (await req.service.owners.rename(old, new, by=req.by, reuse_name=bool(used))).finished:
        command = f"gitquorum {'user' if kind == 'account' else kind} rename {old} {new}"
        raise problem(
            "busy",
            f"The name is now {new}, but repositories or records still use {old}. To finish: "
            f"{command}",
        )
    return forms.redirect(f"{req.here.rpartition('/')[0]}/{new}?done=rename#rename")


async def _set_flag(req: PageRequest, fields: Fields) -> Response | None:
    name = req.parts["name"]
    patch, title, message, opens = _FLAGS[fields["do"]]
    locks_out = name == req.who.holder and not opens
    if locks_out:
        message += " This is your own account, so you will lose access to this page."
    is_last = not opens and not has_admin(req.service.access.state, apart_from=name)
    warning = f"Afterwards {NO_ADMIN_LEFT}." if is_last else ""
    await offspring.edit(
        req, fields, title.format(name), message, patch, opens=opens, warning=warning
    )
    return forms.note_lost_access(req, "/") if locks_out else None


async def _link(req: PageRequest, fields: Fields) -> None:
    name = req.parts["name"]
    issuer = check_token_name(fields.get("issuer", ""))
    subject = fields.get("subject", "").strip()
    if not subject:
        raise NotDone("Not done: enter the subject.", at="subject")
    message = f"The person whose subject at {issuer} is {subject} can then sign in as {name}."
    forms.confirm(req, fields, f"Link {name} to {issuer}", message, opens=True)
    await forms.edit(req, lambda user: {"links": links.adding(_links(user), issuer, subject)})


async def _unlink(req: PageRequest, fields: Fields) -> None:
    """Unlinks a login from its account.
    This can widen access: a disabled user might sign in again and get a new account."""
    label = fields.get("issuer", "")
    issuer = check_token_name(links.issuer_of(label))
    opens = any(each.name == issuer and each.create_accounts for each in req.config.issuers)
    message = "The sessions of this login end."
    message += (
        " The person can then get a new account by signing in under another name." if opens else ""
    )

    def patch_of(user: Record | None) -> object:
        linked = links.at(_links(user), issuer)
        subjects = [
            each
            for own, each in linked.items()
            if label in (own, links.further_label(issuer, each))
        ]
        return {"links": links.removing(linked, issuer, subjects[0]) if subjects else {}}

    title = f"Unlink {req.parts['name']} from {issuer}"
    await offspring.edit(req, fields, title, message, patch_of, opens=opens)


def _links(user: Record | None) -> links.Links:
    return user.links if isinstance(user, User) else {}


async def _set_creators(req: PageRequest, fields: Fields) -> None:
    name = req.parts["name"]
    writers = fields.get("to") == "writers"
    if writers:
        message = (
            "A writer becomes an admin of each repository that they create, "
            "and can make it public or delete it."
        )
        forms.confirm(
            req, fields, f"Let the writers of {name} create repositories", message, opens=True
        )
    await forms.edit(req, {"writers_create": writers})


_OF_A_GROUP: dict[str, forms.Change] = {
    "creators": _set_creators,
    **roles.CHANGES,
    **roles.OF_AN_OWNER,
    **roles.OF_CREATORS,
    **rules.CHANGES,
    **merge_settings.CHANGES,
    **autolinks.CHANGES,
}
_OF_AN_ACCOUNT: dict[str, forms.Change] = {
    "link": _link,
    "unlink": _unlink,
    "disable": offboarding.disable,
    **dict.fromkeys(_FLAGS, _set_flag),
    **roles.OF_AN_OWNER,
    **account.CHANGES,
    **mail.ADMIN_CHANGES,
}
