"""Collaborators: the accounts that have a role in a repository. A grant takes effect at once, so there are no invitations."""

import asyncio

from msgspec import Struct
from starlette.responses import Response

from api.github.repositories import owner_of
from api.github.request import ApiRequest
from api.github.settings import fixed, records
from node.access.records import Group
from node.access.rules import Right, rights
from node.access.snapshot import Snapshot
from node.protocol.model.ids import RepoId
from node.workers.objects.shapes import Json


class _Grant(Struct):
    permission: str | None = None


async def index(req: ApiRequest) -> Response:
    affiliation = req.choice("affiliation", "all", "direct", "outside")
    permission = req.choice("permission", "pull", "triage", "push", "maintain", "admin")
    access = await records.current(req)
    name = records.record_name(req)

    def select() -> list[tuple[str, Right]]:
        owner, grants = name.partition("/")[0], access.named(name).grants
        candidates = set(grants)
        if affiliation == "all":
            candidates |= {owner, *access.admins(), *(each for group in (owner, *grants) for each in access.members(group))}
        elif affiliation == "outside":
            candidates -= {owner, *access.members(owner)}
        found = ((each, _right(access, each, name)) for each in sorted(candidates))
        return [(each, right) for each, right in found if records.permissions(right)["permissions"][permission]]

    return req.answer([_shown(req, *each) for each in records.page(req, await asyncio.to_thread(select))])


async def check(req: ApiRequest) -> Response:
    access = await records.current(req)
    if not _right(access, records.account_in_path(req, access), records.record_name(req), public=False):
        raise records.not_found()
    return req.answer(None, 204)


async def permission(req: ApiRequest) -> Response:
    access = await records.current(req)
    account = records.account_in_path(req, access)
    user = _shown(req, account, _right(access, account, records.record_name(req)))
    return req.answer({"permission": user["role_name"], "role_name": user["role_name"], "user": user})


async def add(req: ApiRequest) -> Response:
    role = records.role_of(fixed.decode(req, _Grant, {}).permission or "push")
    await records.edit_repository(req, {"grants": {records.account_in_path(req, await records.current(req)): role}})
    return req.answer(None, 204)


async def remove(req: ApiRequest) -> Response:
    """Withdraws the account's own grant. The account keeps the rights that it has as a member of a group."""
    account = req.parts["account"].lower()
    if isinstance((await records.current(req)).records.get(account), Group):
        raise records.not_found(f"{account} is a group, not an account.")
    await records.edit_repository(req, {"grants": {account: None}})
    return req.answer(None, 204)


def _right(access: Snapshot, account: str, repository: str, *, public: bool = True) -> Right:
    """Returns the account's highest right. Groups and disabled accounts have none."""
    if (user := access.user(account)) is None or user.disabled:
        return Right.NONE
    found = rights(access, account, RepoId(repository))
    return max((right for right, reason in found if public or reason != "public"), default=Right.NONE)


def _shown(req: ApiRequest, account: str, right: Right) -> Json:
    return owner_of(req, account) | records.permissions(right)
