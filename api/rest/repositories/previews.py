"""Shows a repository's admins what a sweep or a deletion would remove. Nothing is written."""

import asyncio
from collections.abc import Sequence
from typing import Annotated, Literal

from fastapi import Query, Request, Response

from api.authorization import ADMIN, Served
from api.problems import problem
from api.rest.answers import answer
from api.rest.openapi import FRESHNESS_PROBLEMS, documented
from api.rest.parameters import Name
from api.rest.repositories.writes import COMMIT_ID, COMMITS_MAX, Permanent
from api.rest.router import ServiceRoutes, route
from node.common.answers.previews import (
    FILES_LISTED_MAX,
    DeletionPreview,
    LargeFileSet,
    SweepPreview,
)
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.records.access.records import SYSTEM
from node.records.catalog import wiki_edits
from node.service.read.reads import Consistency

Now = Annotated[Literal["true", "false"], Query(description="Keep only what refs reach now.")]
Commits = Annotated[
    str,
    Query(
        description="Commits with a leaked secret, separated by commas. Implies now.",
        pattern=f"^({COMMIT_ID}(,{COMMIT_ID}){{0,{COMMITS_MAX - 1}}})?$",
    ),
]


class PreviewRoutes(ServiceRoutes):
    tag = "repositories"

    @route("GET", "/repos/{owner}/{repo}/sweep-preview", ADMIN, Served.BY_VOTER)
    @documented("previewSweep", {200: SweepPreview}, FRESHNESS_PROBLEMS)
    async def sweep(self, name: Name, now: Now = "false", commits: Commits = "") -> Response:
        """Show what a sweep would delete.
        The node walks the whole history, which takes long in a large repository."""
        register = await self._service.reads.read(name, Consistency.LINEARIZABLE)
        obstacle = self._service.sweeps.obstacle(register)
        if obstacle:
            raise problem("invalid-request", f"{name} cannot be swept: {obstacle}.")
        removed = commits.split(",") if commits else []
        is_now = now == "true" or bool(removed)
        garbage = await self._service.sweeps.garbage(register, now=is_now, commits=removed)
        shown = SweepPreview(
            repo_id=self._service.access.state.lists.shown(register),
            keeps_from=garbage.keeps_from,
            objects_size=garbage.object_bytes,
            large_files=file_set(garbage.files),
            orphans=file_set(garbage.orphans),
            pull_requests=garbage.pulls,
        )
        return answer(shown)

    @route("GET", "/repos/{owner}/{repo}/deletion-preview", ADMIN)
    @documented("previewDeletion", {200: DeletionPreview}, FRESHNESS_PROBLEMS)
    async def deletion(
        self, request: Request, name: Name, permanent: Permanent = "false"
    ) -> Response:
        """Show whether deleting the repository would use the trash, and what would happen to its
        wiki."""
        register = await self._service.reads.read(name, Consistency.LINEARIZABLE)
        if not await self._service.access.try_refresh(needed=True):
            raise problem("read-unavailable", "This node cannot confirm the settings of the trash.")
        access = self._service.access.state
        repo_id = access.lists.shown(register)
        days = 0 if permanent == "true" or name.owner_id == SYSTEM else access.lists.trash_days
        wiki = wiki_edits.wiki_of(access, repo_id)
        shown = DeletionPreview(
            repo_id=repo_id,
            trash_days=days,
            branches=await asyncio.to_thread(_count, register, "refs/heads/"),
            tags=await asyncio.to_thread(_count, register, "refs/tags/"),
            wiki=wiki or "",
            deletes_wiki=bool(
                days and wiki and wiki_edits.is_admin(access, request.state.who, wiki)
            ),
        )
        return answer(shown)


def file_set(files: Sequence[LargeFile]) -> LargeFileSet:
    return LargeFileSet(
        count=len(files),
        size=sum(file.size_bytes for file in files),
        files=[file.sha256 for file in files[:FILES_LISTED_MAX]],
    )


def _count(register: Register, prefix: str) -> int:
    return sum(ref.startswith(prefix) for ref in register.refs)
