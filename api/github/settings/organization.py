"""Changes the settings of an organization, which is a group."""

from msgspec import Struct

from api.github.repositories import organization_in_detail, owner_in_path
from api.github.request import ApiRequest
from api.github.settings import fixed, records
from node.access.records import Group
from node.access.rules import Right
from node.workers.objects.shapes import Json


class _Settings(Struct):
    members_can_create_repositories: bool | None = None


async def update(req: ApiRequest) -> Json:
    asked, group = fixed.decode(req, _Settings, {}), owner_in_path(req)
    await req.service.access.require(req.by, Right.ADMIN, group)
    if not isinstance(req.access_state.records.get(group), Group):
        raise records.not_found("Not Found: the organization is not a group. A cluster admin can run gitquorum group add.")
    if asked.members_can_create_repositories is not None:
        await records.edit(req, {"writers_create": asked.members_can_create_repositories}, of=group)
    return organization_in_detail(req, group)
