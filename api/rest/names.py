"""``/repos/…/rename`` and ``/-/trash``.
Paths in the trash take ids, because several deleted repositories may share a name."""

from typing import Annotated, Any

import msgspec
from fastapi import Request, Response

from api.authorization import by
from api.rest.access import shown_changes
from api.rest.answers import TaggedRoute, answer, at, link_next
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.outcomes import note, noted, unconfirmed
from api.rest.parameters import (
    REPO_ID_NOT,
    REPO_ID_PATTERN,
    Cursor,
    Limit,
    Name,
    Owner,
    ReuseName,
    read_cursor,
    write_cursor,
)
from api.rest.router import RestRouter
from node.common.answers.names import Named, Trashed, TrashPage, TrashSettings
from node.common.answers.outcomes import Unsettled
from node.config import Config
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.names import FULL_NAME_LENGTH_MAX, RepositoryName
from node.service.facade import Service
from node.service.records.notes import changes_in
from node.service.repositories.names import TRASH_DAYS_MAX

TRASH = "/-/trash"


class _Rename(msgspec.Struct, forbid_unknown_fields=True):
    to: str
    keep_access: bool = False


class _Undelete(msgspec.Struct, forbid_unknown_fields=True):
    to: str | msgspec.UnsetType = msgspec.UNSET


class _Settings(msgspec.Struct, forbid_unknown_fields=True):
    days: Annotated[int, msgspec.Meta(ge=0, le=TRASH_DAYS_MAX)]


def _body(title: str, required: dict[str, Any], **properties: Any) -> dict[str, Any]:
    """Describes a request body for OpenAPI. ``required`` maps each required field to an example."""
    shape = {"title": title, "type": "object", "additionalProperties": False}
    return {**shape, "required": list(required), "properties": properties, "example": required}


_TO = {
    "type": "string",
    "pattern": REPO_ID_PATTERN,
    "not": REPO_ID_NOT,
    "maxLength": FULL_NAME_LENGTH_MAX,
    "description": "The new name.",
}
_KEEP = {
    "type": "boolean",
    "description": (
        "Keep grants, tokens, deploy keys, CI jobs, webhooks and push mirrors "
        "although the owner changes."
    ),
}
RENAME_BODY = _body("RenameRepository", {"to": "acme/shop"}, to=_TO, keep_access=_KEEP)
UNDELETE_BODY = _body("UndeleteRepository", {}, to=_TO)
SETTINGS_BODY = _body(
    "EditTrash", {"days": 7}, days={"type": "integer", "minimum": 0, "maximum": TRASH_DAYS_MAX}
)


class NameRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["repositories"], route_class=TaggedRoute)
        writing = ("upgrade-blocked", *BODY_PROBLEMS, *READ_PROBLEMS, *WRITE_PROBLEMS)
        naming = (
            "bad-name",
            "bad-record",
            "name-used",
            "repository-absent",
            "repository-exists",
            "quota-exceeded",
            *writing,
        )
        named = documented({200: Named, 202: Unsettled}, naming)
        page = documented({200: TrashPage}, READ_PROBLEMS, headers={200: ("Link",)})
        add = self.router.add

        add(
            "POST",
            "/repos/{owner}/{repo}/rename",
            self.rename,
            "renameRepository",
            named,
            query=["reuse_name"],
            body=RENAME_BODY,
        )
        add("GET", TRASH, self.trash, "listTrash", page, query=["cursor", "limit", "owner"])
        add(
            "PATCH",
            TRASH,
            self.configure,
            "editTrash",
            documented({200: TrashSettings}, writing),
            body=SETTINGS_BODY,
        )
        add(
            "POST",
            TRASH + "/{owner}/{repo}/undelete",
            self.undelete,
            "undeleteRepository",
            named,
            query=["reuse_name"],
            body=UNDELETE_BODY,
        )
        add("DELETE", TRASH + "/{owner}/{repo}", self.purge, "purgeRepository", named)

    async def rename(self, request: Request, name: Name, reuse_name: ReuseName = False) -> Response:
        """Rename a repository, or transfer it to another owner.
        The old name keeps working until it is reused."""
        asked = await read_json(request, _Rename, self._config)
        new = RepositoryName.new(asked.to)
        outcome = await self._service.names.rename(
            name, new, by=by(request), keep_access=asked.keep_access, reuse_name=reuse_name
        )
        return self._answer(request, name, outcome)

    async def trash(
        self, request: Request, cursor: Cursor = None, limit: Limit = 100, owner: Owner = None
    ) -> Response:
        """List the deleted repositories.
        The caller sees a repository only if they administer its owner."""
        found = await self._service.names.trash(
            by(request), read_cursor(cursor), limit + 1, (owner or "").lower()
        )
        shown = [
            Trashed(
                id=key,
                repo_id=each.name,
                deleted_by=last.by,
                deleted_at=at(last.at_ms),
                expires_at=at(each.until_ms),
            )
            for key, each in found[:limit]
            if (last := each.last)
        ]
        following = write_cursor(shown[-1]["id"]) if len(found) > limit else None
        days = self._service.access.state.lists.trash_days
        page = TrashPage(days=days, repositories=shown, next=following)
        if not following:
            return answer(page)
        return answer(page, headers=link_next(request, cursor=following, limit=limit, owner=owner))

    async def configure(self, request: Request) -> Response:
        """Set how long the trash keeps repositories.
        The setting applies only to later deletions."""
        days = (await read_json(request, _Settings, self._config)).days
        await self._service.names.set_trash_days(days, by=by(request))
        return answer(TrashSettings(days=days))

    async def undelete(
        self, request: Request, name: Name, reuse_name: ReuseName = False
    ) -> Response:
        """Bring a repository back from the trash, with its settings.
        The path takes its id, not its name."""
        to = (await read_json(request, _Undelete, self._config)).to
        new = None if to is msgspec.UNSET else RepositoryName.new(to)
        outcome = await self._service.names.undelete(
            name.key, new, by=by(request), reuse_name=reuse_name
        )
        return self._answer(request, name, outcome)

    async def purge(self, request: Request, name: Name) -> Response:
        """Erase a repository in the trash. This cannot be undone.
        The path takes its id, not its name."""
        outcome = await self._service.names.purge(name.key, by=by(request))
        return self._answer(request, name, outcome)

    def _answer(self, request: Request, name: RepositoryName, outcome: Outcome | None) -> Response:
        note(request, outcome)
        if outcome and outcome.kind is not OutcomeKind.COMMITTED:
            return unconfirmed(name, outcome)
        shown = self._service.access.state.lists.name_of(name.key)
        txn = outcome.txn if outcome else ""
        changes = shown_changes(changes_in(outcome))
        return answer(
            Named(
                repo_id=shown,
                id=name.key,
                changed=outcome is not None,
                transaction_id=txn,
                **noted(outcome),
                changes=changes,
            )
        )
