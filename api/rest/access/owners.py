"""Renames accounts and groups, and lists the renames that are unfinished."""

from typing import Annotated

import msgspec
from fastapi import Path, Request, Response

from api.authorization import CLUSTER_ADMIN, by
from api.rest.answers import answer, link_to_cursor
from api.rest.bodies import read_json
from api.rest.openapi import READ_PROBLEMS, WRITE_PROBLEMS, described, documented
from api.rest.parameters import Cursor, Limit, ReuseName, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.names import OwnerRenamed, RenamePage, UnfinishedRename
from node.protocol.model.names import check_owner

Owner = Annotated[str, Path(description="An account or a group.", examples=["alice"])]


class RenameOwner(msgspec.Struct, forbid_unknown_fields=True):
    to: Annotated[str, described("The new name, in lower case.", maxLength=64)]


class OwnerRoutes(ServiceRoutes):
    tag = "access"

    @route("POST", "/-/owners/{owner}/rename", CLUSTER_ADMIN)
    @documented(
        "renameOwner",
        {200: OwnerRenamed},
        ("bad-name", "bad-record", "name-used", *READ_PROBLEMS, *WRITE_PROBLEMS),
        body=RenameOwner,
        example={"to": "alicia"},
    )
    async def rename(
        self, request: Request, owner: Owner, reuse_name: ReuseName = False
    ) -> Response:
        """Rename an account or a group.
        A request works for a few seconds, so repeat it until `finished` is true."""
        old = check_owner(owner)
        new = check_owner((await read_json(request, RenameOwner, self._config)).to)
        done = await self._service.owners.rename(old, new, by=by(request), reuse_name=reuse_name)
        shown = OwnerRenamed(
            name=new,
            changed=bool(done.renamed or done.steps),
            repositories=done.repositories,
            finished=done.finished,
            issuers=self._service.owners.issuers_of(old) if old != new else [],
        )
        return answer(shown)

    @route("GET", "/-/renames", CLUSTER_ADMIN)
    @documented("listUnfinishedRenames", {200: RenamePage}, READ_PROBLEMS, headers=("Link",))
    async def unfinished(
        self, request: Request, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the renames that must be repeated."""
        found, last = await self._service.owners.unfinished(read_cursor(cursor), limit)
        access = self._service.access.state
        following = last and write_cursor(last)
        renames = [
            UnfinishedRename(kind="user" if access.user(new) else "group", former=old, name=new)
            for old, new in found
        ]
        headers = link_to_cursor(request, following, limit=limit)
        return answer(RenamePage(renames=renames, next=following), headers=headers)
