"""The forms that give and withdraw a role: a group's members on its page, and a repository's grants in its settings."""

from api.web import forms
from api.web.forms import Fields, NotDone
from api.web.page_request import Page, PageRequest
from node.access.records import ROLES
from node.protocol.model.names import check_owner

ACTIONS = ("grant", "withdraw")


async def change(req: PageRequest, record: str, fields: Fields) -> Page | None:
    """Every new role needs the token again, even a lower one, because another admin may just have withdrawn the old role."""
    name, role = check_owner(fields.get("name", "").strip().lower()), fields.get("role")
    part, scope = ("grants", record) if "/" in record else ("members", f"the group {record} and all its repositories")
    if fields["do"] == "withdraw":
        message = f"{name} keeps any access that comes from other groups and grants."
        return await forms.edit(req, fields, {record: {part: {name: None}}}, f"Remove {name} from {record}", message)
    if role not in ROLES:
        raise NotDone("Not done: choose a role.")
    title, message = f"Give {name} the {role} role", f"The role applies to {scope}."
    return await forms.edit(req, fields, {record: {part: {name: role}}}, title, message, opens=True)
