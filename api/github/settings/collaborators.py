"""Collaborators: the accounts that have a role in a repository.
A grant takes effect at once, so there are no invitations."""

from collections.abc import Iterator

from api.github.repositories import PERMISSIONS, owner_of, role_of
from api.github.request import ApiRequest
from api.github.settings import by_name, records
from node.records.access.records import Group
from node.records.access.roles import Holder, accounts_of, role_of_account
from node.records.access.rules import Right
from node.service.github.values import Json


async def index(req: ApiRequest) -> list[Json]:
    affiliation = req.choice("affiliation", "all", "direct", "outside")
    least = PERMISSIONS[req.choice("permission", *PERMISSIONS)]
    access = req.access_state
    owner = req.name.owner_id
    grants = req.settings(req.register).grants

    def is_wanted(each: Holder) -> bool:
        is_inside = affiliation == "outside" and (
            each.who == owner or access.role_among(access.members(owner), each.who)
        )
        return (
            each.right >= least
            and not is_inside
            and (affiliation == "all" or bool(access.role_among(grants, each.who)))
        )

    def listed(after: str) -> Iterator[tuple[str, Holder]]:
        found = accounts_of(
            access, req.register.repository, after, only_granted=affiliation != "all"
        )
        return (each for each in found if is_wanted(each[1]))

    return [
        owner_of(req, each.who) | role_of(each.right) for each in await by_name.page_of(req, listed)
    ]


async def check(req: ApiRequest) -> None:
    if _right(req, records.account_in_path(req)) is None:
        raise records.not_found()


async def permission(req: ApiRequest) -> Json:
    account = records.account_in_path(req)
    of_everybody = Right.NONE if req.settings(req.register).visibility == "private" else Right.READ
    user = owner_of(req, account) | role_of(_right(req, account) or of_everybody)
    return {"permission": user["role_name"], "role_name": user["role_name"], "user": user}


async def add(req: ApiRequest) -> None:
    await records.grant(req, records.account_in_path(req), "push")


async def remove(req: ApiRequest) -> None:
    """Withdraws the account's own grant.
    The account keeps the rights that it has as a member of a group."""
    account = req.access_state.present_owner(req.parts["account"].lower())
    if isinstance(req.access_state.records.get(account), Group):
        raise records.not_found(f"{account} is a group, not an account.")
    await records.edit(req, {"grants": {account: None}})


def _right(req: ApiRequest, account: str) -> Right | None:
    found = role_of_account(req.access_state, req.register.repository, account)
    return found.right if found else None
