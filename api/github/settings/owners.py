"""Changes the settings of an organization, which is a group, and renames accounts and groups."""

from msgspec import Struct
from starlette.responses import Response

from api.github.repositories import organization_in_detail, owner_in_path
from api.github.request import PREFIX, ApiRequest
from api.github.settings import fixed, records
from api.github.settings.merging import MergeFields
from api.problems import problem
from node.protocol.model.names import check_owner
from node.records.access.records import Group, User
from node.records.access.rules import Right
from node.service.github.values import Json


class _Settings(MergeFields):
    members_can_create_repositories: bool | None = None


async def update(req: ApiRequest) -> Json:
    asked = fixed.decode(req, _Settings, {})
    group = owner_in_path(req)
    await req.service.access.require(req.by, Right.ADMIN, group)
    if not isinstance(req.access_state.records.get(group), Group):
        raise records.not_found(records.NOT_A_GROUP)
    creators = asked.members_can_create_repositories
    patch = {} if creators is None else {"writers_create": creators}
    if patch or asked.given:
        await records.edit(req, lambda record: patch | asked.patch_for(record), of=group)
    return organization_in_detail(req, group)


class _Rename(Struct):
    login: str


async def rename(kind: type[User | Group], req: ApiRequest) -> Response:
    """An admin route of GitHub Enterprise Server.
    Its clients expect the status 202, although the rename is complete."""
    old = check_owner(req.parts["owner"].lower())
    new = check_owner(fixed.decode(req, _Rename, {}).login.lower())
    if not isinstance(req.access_state.record(req.access_state.present_owner(old)), kind):
        raise records.not_found()
    if not (await req.service.owners.rename(old, new, by=req.by)).finished:
        raise problem(
            "busy",
            f"The name is now {new}, but repositories or records still use {old}. "
            "Repeat the request.",
        )
    url = f"{req.site_url}{PREFIX}/{'users' if kind is User else 'orgs'}/{new}"
    return req.answer({"message": f"Renamed {old} to {new}.", "url": url}, 202)
