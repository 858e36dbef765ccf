"""The list of roles, and the forms that grant and withdraw them, on an owner's page and in a
repository's settings."""

from collections.abc import Mapping
from typing import NamedTuple

from starlette.responses import Response

from api.web import forms, paging
from api.web.forms import Fields, NotDone
from api.web.page_request import PageRequest
from api.web.settings import removals
from node.protocol.model.ids import OwnerId
from node.protocol.model.names import check_owner
from node.records.access.records import ROLES, Group, Record, Removed, User
from node.records.access.rules import Right


class RoleRow(NamedTuple):
    role: str
    remark: str
    """What the holder is, unless it is an enabled account."""


def listed(req: PageRequest, name: str, roles: Mapping[str, str]) -> paging.Listed[RoleRow]:
    """Returns one page of a record's members, grants or creators."""
    page = paging.entries(req, name, roles)
    records = req.service.access.state.records
    rows = [(holder, RoleRow(role, _remark(records.get(holder)))) for holder, role in page.rows]
    return paging.Listed(page.parameter, page.start, rows, page.following)


def _remark(holder: Record | None) -> str:
    if isinstance(holder, User):
        return "disabled" if holder.disabled else ""
    if isinstance(holder, Group):
        return "group"
    if isinstance(holder, Removed) and holder.renamed_to:
        return f"now {holder.renamed_to}"
    return "removed"


async def _change(req: PageRequest, fields: Fields) -> Response | None:
    """Changes a role. Even a demotion needs the token again, because another admin may just have
    withdrawn the old role."""
    record = forms.record_of(req)
    name = _name_in(fields)
    role = None
    if req.found:
        part, place, scope = "grants", record, record
    elif fields["do"] in OF_AN_OWNER:
        part, place = "grants", f"the grants of {record}"
        scope = f"all repositories of {record}, including those that are created later"
    else:
        part, place, scope = "members", record, f"the group {record} and all its repositories"
    if fields["do"].startswith("withdraw"):
        title = f"Remove {name} from {place}"
        message = f"{name} keeps any access from other groups and grants."
    elif (role := fields.get("role")) in ROLES:
        title = f"Give {name} the {role} role"
        message = f"The role applies to {scope}."
    else:
        raise NotDone("Not done: choose a role.")
    patch = {part: {name: role}}
    await removals.edit(req, fields, lambda _: patch, title, message, opens=role is not None)
    await req.service.access.try_refresh()
    # The viewer may have lost access.
    if not req.may(Right.ADMIN, req.name.key if req.found else OwnerId(record)):
        return forms.note_lost_access(req, "/" if req.found else "/-/admin/groups")
    return None


async def _add_creator(req: PageRequest, fields: Fields) -> None:
    name = _name_in(fields)
    title = f"Let {name} create repositories in {forms.record_of(req)}"
    message = "The creator of a repository becomes its admin, and can make it public or delete it."
    forms.confirm(req, fields, title, message, opens=True)
    await forms.edit(req, {"creators": {name: "admin"}})


async def _remove_creator(req: PageRequest, fields: Fields) -> None:
    name = _name_in(fields)
    title = f"No longer let {name} create repositories in {forms.record_of(req)}"
    forms.confirm(req, fields, title, "The roles in existing repositories stay as they are.")
    await forms.edit(req, {"creators": {name: None}})


def _name_in(fields: Fields) -> OwnerId:
    return check_owner(fields.get("name", "").strip().lower())


CHANGES: dict[str, forms.Change] = {"grant": _change, "withdraw": _change}
OF_AN_OWNER: dict[str, forms.Change] = {"grant-all": _change, "withdraw-all": _change}
OF_CREATORS: dict[str, forms.Change] = {
    "grant-creator": _add_creator,
    "withdraw-creator": _remove_creator,
}
