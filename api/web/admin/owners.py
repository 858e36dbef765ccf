"""The parts that the pages of accounts and groups share: listing, finding, adding and removing a record."""

import asyncio
from typing import TypeVar

from starlette.responses import Response

from api.web import forms
from api.web.forms import Fields, NotDone, SubmittedForm
from api.web.page_request import NotFound, Page, PageRequest
from node.access.records import Group, User
from node.access.rules import CLUSTER, Right
from node.protocol.model.ids import OwnerId
from node.protocol.model.names import check_owner

Owner = TypeVar("Owner", User, Group)


async def index(req: PageRequest, kind: type[Owner], typed: SubmittedForm | None) -> Page:
    """Lists the records of one kind that the viewer administers. ``q`` filters the list by name."""
    access, wanted, typed = req.service.access, req.query("q").strip().lower(), typed or SubmittedForm()
    await access.try_refresh()
    snapshot, everything = access.snapshot, req.may(Right.ADMIN, CLUSTER)
    names = snapshot.records if everything else [n for n in snapshot.groups.get(req.who.holder, ()) if _manages(req, n)]
    found = await asyncio.to_thread(lambda: sorted(n for n in names if wanted in n and isinstance(snapshot.records[n], kind)))
    title = "Accounts" if kind is User else "Groups"
    values = {"typed": typed, "names": req.paged(found), "wanted": wanted, "snapshot": snapshot, "adds": everything}
    return req.page("admin_owners.html", title, status=typed.status, tab="admin", **values)


async def find(req: PageRequest, kind: type[Owner]) -> tuple[str, Owner]:
    """Returns the name and record of the requested page. Raises ``NotFound`` unless the viewer administers the record."""
    access, name = req.service.access, req.parts["name"]
    await access.try_refresh()
    if not (isinstance(record := access.snapshot.records.get(name), kind) and _manages(req, name)):
        raise NotFound
    return name, record


async def add(req: PageRequest, fields: Fields, kind: str) -> Page | Response:
    await req.service.access.require(req.by, Right.ADMIN, CLUSTER)
    with forms.refusals(req, "name"):
        name, noun = check_owner(fields.get("name", "").strip()), "account" if kind == "user" else kind
        message = f"The {noun} will own every repository whose name begins with {name}/. It cannot be renamed."
        if asked := forms.question(req, fields, f"Add the {noun} {name}", message, opens=True):
            return asked
        outcome = await req.service.edits.edit(req.by, {name: {"kind": kind}})
    if outcome is None:
        raise NotDone(f"Not done: the {noun} {name} already exists.", 409, "name")
    forms.check(req, outcome)
    return forms.redirect(f"{req.here}/{name}")


async def remove(req: PageRequest, fields: Fields) -> Page | Response:
    """Removes an account or a group. The removal is permanent, so the user must enter the token again."""
    name = req.parts["name"]
    message = f"The name can never be used again. The repositories of {name} are kept, and belong to the cluster's admins."
    asked = await forms.edit(req, fields, {name: None}, f"Remove {name}", message, opens=True)
    return asked or forms.redirect(f"{req.here.rpartition('/')[0]}?done=remove")


def _manages(req: PageRequest, name: str) -> bool:
    return req.may(Right.ADMIN, OwnerId(name))
