"""Renames accounts and groups, and lists the renames that are unfinished."""

from typing import Annotated

import msgspec
from fastapi import Path, Request, Response

from api.authorization import by
from api.rest.answers import TaggedRoute, answer, link_next
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.parameters import Cursor, Limit, ReuseName, read_cursor, write_cursor
from api.rest.router import RestRouter
from node.common.answers.names import OwnerRenamed, RenamePage, UnfinishedRename
from node.config import Config
from node.protocol.model.names import check_owner
from node.service.facade import Service

Owner = Annotated[str, Path(description="An account or a group.", examples=["alice"])]

RENAME_BODY = {
    "title": "RenameOwner",
    "type": "object",
    "additionalProperties": False,
    "required": ["to"],
    "properties": {
        "to": {"type": "string", "maxLength": 64, "description": "The new name, in lower case."}
    },
    "example": {"to": "alicia"},
}


class _Rename(msgspec.Struct, forbid_unknown_fields=True):
    to: str


class OwnerRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["access"], route_class=TaggedRoute)
        renamed = documented(
            {200: OwnerRenamed},
            (
                "bad-name",
                "bad-record",
                "name-used",
                *BODY_PROBLEMS,
                *READ_PROBLEMS,
                *WRITE_PROBLEMS,
            ),
        )
        page = documented({200: RenamePage}, READ_PROBLEMS, headers={200: ("Link",)})
        self.router.add(
            "POST",
            "/-/owners/{owner}/rename",
            self.rename,
            "renameOwner",
            renamed,
            query=["reuse_name"],
            body=RENAME_BODY,
        )
        self.router.add(
            "GET",
            "/-/renames",
            self.unfinished,
            "listUnfinishedRenames",
            page,
            query=["cursor", "limit"],
        )

    async def rename(
        self, request: Request, owner: Owner, reuse_name: ReuseName = False
    ) -> Response:
        """Rename an account or a group.
        A request works for a few seconds, so repeat it until `finished` is true."""
        old = check_owner(owner)
        new = check_owner((await read_json(request, _Rename, self._config)).to)
        done = await self._service.owners.rename(old, new, by=by(request), reuse_name=reuse_name)
        shown = OwnerRenamed(
            name=new,
            changed=bool(done.renamed or done.steps),
            repositories=done.repositories,
            finished=done.finished,
            issuers=self._service.owners.issuers_of(old) if old != new else [],
        )
        return answer(shown)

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
        headers = link_next(request, cursor=following, limit=limit) if following else None
        return answer(RenamePage(renames=renames, next=following), headers=headers)
