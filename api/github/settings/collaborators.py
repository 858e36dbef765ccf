"""Collaborators: the accounts that have a role in a repository. A grant takes effect at once, so there are no invitations."""

import asyncio

from api.github.repositories import PERMISSIONS, owner_of, role_of
from api.github.request import ApiRequest
from api.github.settings import records
from node.access.records import Group
from node.access.rules import Right, accounts_of
from node.workers.objects.shapes import Json


async def index(req: ApiRequest) -> list[Json]:
    affiliation = req.choice("affiliation", "all", "direct", "outside")
    least = PERMISSIONS[req.choice("permission", *PERMISSIONS)]
    rights, owner = await _rights(req), req.name.owner_id
    included = rights if affiliation == "all" else req.settings(req.register).grants
    excluded = {owner, *req.snapshot.members(owner)} if affiliation == "outside" else ()
    found = [each for each, right in rights.items() if right >= least and each in included and each not in excluded]
    return [owner_of(req, each) | role_of(rights[each]) for each in req.page_of(found)]


async def check(req: ApiRequest) -> None:
    if records.account_in_path(req) not in await _rights(req):
        raise records.not_found()


async def permission(req: ApiRequest) -> Json:
    account = records.account_in_path(req)
    of_everybody = Right.NONE if req.settings(req.register).visibility == "private" else Right.READ
    user = owner_of(req, account) | role_of((await _rights(req)).get(account, of_everybody))
    return {"permission": user["role_name"], "role_name": user["role_name"], "user": user}


async def add(req: ApiRequest) -> None:
    await records.grant(req, records.account_in_path(req), "push")


async def remove(req: ApiRequest) -> None:
    """Withdraws the account's own grant. The account keeps the rights that it has as a member of a group."""
    if isinstance(req.snapshot.records.get(account := req.parts["account"].lower()), Group):
        raise records.not_found(f"{account} is a group, not an account.")
    await records.edit(req, {"grants": {account: None}})


async def _rights(req: ApiRequest) -> dict[str, Right]:
    found = accounts_of(req.snapshot, req.register.repository)
    return await asyncio.to_thread(lambda: {account: right for account, right, _ in found})
