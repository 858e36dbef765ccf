"""Lists large files that a repository references but cannot deliver.
Admins can mark them as lost with ``PATCH /access``."""

import time
from bisect import bisect_right

from fastapi import Request, Response

from api.authorization import FETCH
from api.rest.answers import answer, link_to_cursor
from api.rest.openapi import FRESHNESS_PROBLEMS, documented
from api.rest.parameters import Cursor, Fresh, Limit, Name, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.repositories import MissingFilePage
from node.service.read.reads import Consistency

SEARCH_WAIT_S = 1.5
"""How long a request waits for the search.
The search continues after the timeout, so a later request can use the result."""


class MissingFileRoutes(ServiceRoutes):
    tag = "repositories"

    @route("GET", "/repos/{owner}/{repo}/missing-files", FETCH)
    @documented("listMissingFiles", {200: MissingFilePage}, FRESHNESS_PROBLEMS, headers=("Link",))
    async def list_missing_files(
        self, request: Request, name: Name, fresh: Fresh, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the Git LFS files that are referenced by the repository's commits but were never
        uploaded, and the uploaded files that the cluster has lost."""
        service = self._service
        after = read_cursor(cursor)
        register = await self._read(request, name, fresh)
        began_at = time.monotonic()
        checked = await service.files.losses.of(register, SEARCH_WAIT_S)
        lost = checked or set()
        left_s = max(0.0, began_at + SEARCH_WAIT_S - time.monotonic())
        missing = await service.missing_files.of(register, left_s, lost)
        if (
            missing.files
            and fresh.consistency is Consistency.LINEARIZABLE
            and await service.access.try_refresh()
        ):
            # An admin may have just marked the files as lost.
            missing = await service.missing_files.of(register, 0, lost)
        first = bisect_right(missing.files, after)
        following = (
            write_cursor(missing.files[first + limit - 1])
            if first + limit < len(missing.files)
            else None
        )
        page = MissingFilePage(
            repo_id=service.access.state.lists.shown(register),
            complete=missing.complete and checked is not None,
            count=len(missing.files),
            undeliverable=len(lost.intersection(missing.files)),
            accepted=missing.accepted,
            files=list(missing.files[first : first + limit]),
            next=following,
            lost_files=list(missing.acceptance),
            obstacle=service.missing_files.obstacle,
        )
        return answer(page, headers=link_to_cursor(request, following, limit=limit))
