"""Lists large files that a repository references but cannot deliver.
Admins can mark them as lost with ``PATCH /access``."""

import time
from bisect import bisect_right

from fastapi import Request, Response

from api.authorization import client_of
from api.rest.answers import TaggedRoute, answer, link_next
from api.rest.openapi import FRESHNESS_PROBLEMS, documented
from api.rest.parameters import Cursor, Fresh, Limit, Name, read_cursor, write_cursor
from api.rest.router import RestRouter
from node.common.answers.repositories import MissingFilePage
from node.service.facade import Service
from node.service.read.reads import Consistency

SEARCH_WAIT_S = 1.5
"""How long a request waits for the search.
The search continues after the timeout, so a later request can use the result."""


class MissingFileRoutes:
    def __init__(self, service: Service) -> None:
        self._service = service
        self.router = RestRouter(tags=["repositories"], route_class=TaggedRoute)
        self.router.add(
            "GET",
            "/repos/{owner}/{repo}/missing-files",
            self.list_missing_files,
            "listMissingFiles",
            documented(
                {200: MissingFilePage},
                ("bad-name", "repository-absent", *FRESHNESS_PROBLEMS),
                headers={200: ("Link",)},
            ),
            query=["cursor", "limit"],
        )

    async def list_missing_files(
        self, request: Request, name: Name, fresh: Fresh, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the Git LFS files that are referenced by the repository's commits but were never
        uploaded, and the uploaded files that the cluster has lost."""
        service = self._service
        after = read_cursor(cursor)
        client = client_of(service.access, request.state.who, request.scope)
        register = await service.reads.read(name, fresh.consistency, fresh.at_least, client=client)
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
        return answer(
            page, headers=link_next(request, cursor=following, limit=limit) if following else {}
        )
