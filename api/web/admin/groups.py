"""The list of groups, and the page of one group. A group's admins manage its members; only cluster admins add and remove it."""

from functools import partial

from starlette.responses import Response

from api.web import forms, roles
from api.web.admin import owners
from api.web.forms import Fields, SubmittedForm
from api.web.page_request import Page, PageRequest
from node.access.records import Group


async def index(req: PageRequest, typed: SubmittedForm | None = None) -> Page:
    return await owners.index(req, Group, typed)


async def add(req: PageRequest) -> Page | Response:
    return await forms.submit(req, {"add": partial(owners.add, kind="group")}, index)


async def show(req: PageRequest, typed: SubmittedForm | None = None) -> Page:
    (name, group), typed = await owners.find(req, Group), typed or SubmittedForm()
    filled_by = [issuer.name for issuer in req.config.issuers if name in issuer.filled_groups]
    return req.page("admin_group.html", name, status=typed.status, tab="admin", typed=typed, group=group, filled_by=filled_by)


async def change(req: PageRequest) -> Page | Response:
    await owners.find(req, Group)
    return await forms.submit(req, {"remove": owners.remove, **dict.fromkeys(roles.ACTIONS, _change_member)}, show)


async def _change_member(req: PageRequest, fields: Fields) -> Page | Response | None:
    asked = await roles.change(req, req.parts["name"], fields)
    if not asked and fields.get("name") == req.who.holder:  # the viewer may no longer be allowed to see the group's page
        return forms.redirect(f"{req.root}/-/admin/groups")
    return asked
