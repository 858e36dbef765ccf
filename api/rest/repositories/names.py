"""``/repos/…/rename`` and ``/-/trash``.
Paths in the trash take ids, because several deleted repositories may share a name."""

from typing import Annotated

import msgspec
from fastapi import Request, Response

from api.authorization import ADMIN, ANYBODY, CLUSTER_ADMIN, by
from api.rest.access.records import shown_changes
from api.rest.answers import answer, at, link_to_cursor
from api.rest.bodies import read_json
from api.rest.openapi import (
    READ_PROBLEMS,
    REPOSITORY_PROBLEMS,
    WRITE_PROBLEMS,
    described,
    documented,
)
from api.rest.outcomes import note, noted, unconfirmed
from api.rest.parameters import (
    REPO_ID_SCHEMA,
    Cursor,
    Limit,
    Name,
    Owner,
    ReuseName,
    read_cursor,
    write_cursor,
)
from api.rest.router import ServiceRoutes, route
from node.common.answers.names import Named, Trashed, TrashPage, TrashSettings
from node.common.answers.outcomes import Unsettled
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.names import RepositoryName
from node.service.records.notes import changes_in
from node.service.repositories.names import TRASH_DAYS_MAX

_NAMING_PROBLEMS = (
    *REPOSITORY_PROBLEMS,
    "bad-record",
    "name-used",
    "repository-exists",
    "quota-exceeded",
    "upgrade-blocked",
    "read-unavailable",
)

_NewName = Annotated[str, described("The new name.", **REPO_ID_SCHEMA)]


class RenameRepository(msgspec.Struct, forbid_unknown_fields=True):
    to: _NewName
    keep_access: Annotated[
        bool,
        described(
            "Keep grants, tokens, deploy keys, CI jobs, webhooks and push mirrors "
            "although the owner changes."
        ),
    ] = False


class UndeleteRepository(msgspec.Struct, forbid_unknown_fields=True):
    to: _NewName | msgspec.UnsetType = msgspec.UNSET


class EditTrash(msgspec.Struct, forbid_unknown_fields=True):
    days: Annotated[int, msgspec.Meta(ge=0, le=TRASH_DAYS_MAX)]


class NameRoutes(ServiceRoutes):
    tag = "repositories"

    # The caller must also administer the old and new owners.
    @route("POST", "/repos/{owner}/{repo}/rename", ADMIN)
    @documented(
        "renameRepository",
        {200: Named, 202: Unsettled},
        _NAMING_PROBLEMS,
        body=RenameRepository,
        example={"to": "acme/shop"},
    )
    async def rename(self, request: Request, name: Name, reuse_name: ReuseName = False) -> Response:
        """Rename a repository, or transfer it to another owner.
        The old name keeps working until it is reused."""
        asked = await read_json(request, RenameRepository, self._config)
        new = RepositoryName.new(asked.to)
        outcome = await self._service.names.rename(
            name, new, by=by(request), keep_access=asked.keep_access, reuse_name=reuse_name
        )
        return self._answer(request, name, outcome)

    @route("GET", "/-/trash", ANYBODY)  # filtered to what the caller may undelete
    @documented("listTrash", {200: TrashPage}, READ_PROBLEMS, headers=("Link",))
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
        return answer(page, headers=link_to_cursor(request, following, limit=limit, owner=owner))

    @route("PATCH", "/-/trash", CLUSTER_ADMIN)
    @documented(
        "editTrash",
        {200: TrashSettings},
        ("upgrade-blocked", *READ_PROBLEMS, *WRITE_PROBLEMS),
        body=EditTrash,
        example={"days": 7},
    )
    async def configure(self, request: Request) -> Response:
        """Set how long the trash keeps repositories.
        The setting applies only to later deletions."""
        days = (await read_json(request, EditTrash, self._config)).days
        await self._service.names.set_trash_days(days, by=by(request))
        return answer(TrashSettings(days=days))

    @route("POST", "/-/trash/{owner}/{repo}/undelete", ANYBODY)  # rights depend on the last owner
    @documented(
        "undeleteRepository",
        {200: Named, 202: Unsettled},
        _NAMING_PROBLEMS,
        body=UndeleteRepository,
        example={},
    )
    async def undelete(
        self, request: Request, name: Name, reuse_name: ReuseName = False
    ) -> Response:
        """Bring a repository back from the trash, with its settings.
        The path takes its id, not its name."""
        to = (await read_json(request, UndeleteRepository, self._config)).to
        new = None if to is msgspec.UNSET else RepositoryName.new(to)
        outcome = await self._service.names.undelete(
            name.key, new, by=by(request), reuse_name=reuse_name
        )
        return self._answer(request, name, outcome)

    @route("DELETE", "/-/trash/{owner}/{repo}", ANYBODY)  # rights depend on the last owner
    @documented("purgeRepository", {200: Named, 202: Unsettled}, _NAMING_PROBLEMS)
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
