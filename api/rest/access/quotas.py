"""The usage and quota of a repository or an owner. ``PATCH /access`` sets quotas."""

from typing import Annotated

from fastapi import Path, Request, Response

from api.authorization import ANYBODY, READ, by
from api.rest.answers import answer
from api.rest.openapi import READ_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.router import ServiceRoutes, route
from node.common.answers.access import Quota
from node.protocol.model.names import check_owner
from node.records.access.rules import Right
from node.service.read.reads import Consistency

Owner = Annotated[str, Path(description="An account or a group.", examples=["alice"])]


class QuotaRoutes(ServiceRoutes):
    tag = "access"

    @route("GET", "/repos/{owner}/{repo}/quota", READ)
    @documented("showRepositoryQuota", {200: Quota}, ("no-such-path", *READ_PROBLEMS))
    async def of_repository(self, name: Name) -> Response:
        """The usage and quota of a repository.
        The repository also counts toward its owner's quota."""
        await self._service.reads.require_exists(name, Consistency.LINEARIZABLE)
        used, limit = await self._service.quotas.usage(name.key)
        return answer(Quota(name=str(name), used_bytes=used, quota_bytes=limit))

    @route("GET", "/-/quotas/{owner}", ANYBODY)  # rights depend on the owner
    @documented(
        "showOwnerQuota",
        {200: Quota},
        ("bad-name", "no-such-path", "repository-absent", *READ_PROBLEMS),
    )
    async def of_owner(self, request: Request, owner: Owner) -> Response:
        """The usage and quota of an account or a group.
        Visible to the account itself, or to the group's members."""
        name = check_owner(owner)
        await self._service.access.require(by(request), Right.READ, name)
        used, limit = await self._service.quotas.usage(name)
        return answer(
            Quota(
                name=self._service.access.state.present_owner(name),
                used_bytes=used,
                quota_bytes=limit,
            )
        )
