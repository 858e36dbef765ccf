"""``/repos/…/outposts``, ``/repos/…/conflicts`` and ``/-/outposts``."""

import asyncio
import heapq
from collections.abc import Sequence
from typing import Annotated

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import ADMIN, CLUSTER_ADMIN, FETCH, READ, Served, by
from api.freshness import position_headers
from api.problems import shown_code
from api.rest.answers import answer, link_to_cursor
from api.rest.bodies import read_json
from api.rest.openapi import READ_PROBLEMS, WRITE_PROBLEMS, described, documented
from api.rest.parameters import Cursor, Fresh, Limit, Name, read_cursor, write_cursor
from api.rest.router import ServiceRoutes, route
from node.common.answers.outposts import Conflict, ConflictPage, OutpostInfo, OutpostPage
from node.common.ports.errors import RepositoryAbsent
from node.protocol.model.names import CONFLICTS_PREFIX, RepositoryName
from node.protocol.model.outpost_refs import Policy, conflict_of
from node.protocol.reports import OutpostReport
from node.records.catalog.node_edits import REGION_PATTERN
from node.records.catalog.repositories import Writes, requested_name
from node.service.outposts.service import OutpostState

_EDIT_PROBLEMS = ("bad-record", "upgrade-blocked", "no-such-path", *READ_PROBLEMS, *WRITE_PROBLEMS)

Region = Annotated[
    str, Path(description="The outpost's region.", pattern=REGION_PATTERN, examples=["eu"])
]
AcceptLoss = Annotated[
    bool, Query(description="Remove it at once, losing its unsent pushes. Only for operators.")
]


class EditOutpost(msgspec.Struct, forbid_unknown_fields=True):
    writes: Annotated[
        Writes | msgspec.UnsetType, described("When it accepts pushes. Initially cut-off.")
    ] = msgspec.UNSET
    policy: Annotated[
        Policy | msgspec.UnsetType, described("How conflicts are decided. Initially keep-both.")
    ] = msgspec.UNSET


class OutpostRoutes(ServiceRoutes):
    tag = "repositories"

    @route("GET", "/repos/{owner}/{repo}/outposts", READ, Served.WITHOUT_COPY)
    @documented("listOutposts", {200: OutpostPage}, ("no-such-path", *READ_PROBLEMS))
    async def index(self, name: Name) -> Response:
        """List a repository's outposts, as known to this node.
        This works even while the node is cut off."""
        return self._of(name)

    @route("PUT", "/repos/{owner}/{repo}/outposts/{region}", ADMIN, Served.WITHOUT_COPY)
    @documented(
        "editOutpost",
        {200: OutpostPage},
        _EDIT_PROBLEMS,
        body=EditOutpost,
        example={"writes": "always", "policy": "keep-both"},
    )
    async def configure(self, request: Request, name: Name, region: Region) -> Response:
        """Add an outpost, or change its settings.
        Clients use a new outpost as soon as its state is active."""
        asked = await read_json(request, EditOutpost, self._config)
        await self._service.outposts.configure(
            name, region, by=by(request), writes=asked.writes or None, policy=asked.policy or None
        )
        return self._of(name)

    # Only operators may set accept_loss.
    @route("DELETE", "/repos/{owner}/{repo}/outposts/{region}", ADMIN, Served.WITHOUT_COPY)
    @documented("removeOutpost", {200: OutpostPage}, _EDIT_PROBLEMS)
    async def remove(
        self, request: Request, name: Name, region: Region, accept_loss: AcceptLoss = False
    ) -> Response:
        """Start removing an outpost. The outpost refuses new pushes, and is removed once the home
        region has all its pushes.

        With accept_loss, the outpost's own id may be given instead of the repository's name."""
        await self._service.outposts.remove(name, region, by=by(request), accept_loss=accept_loss)
        home = self._service.access.state.lists.home_id(name.key)
        if home != name.key:
            return answer(
                OutpostPage(outposts=shown_outposts(self._service.outposts.of(home)), next=None)
            )
        return self._of(name)

    @route("GET", "/-/outposts", CLUSTER_ADMIN)
    @documented("listAllOutposts", {200: OutpostPage}, READ_PROBLEMS, headers=("Link",))
    async def everywhere(
        self, request: Request, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the outposts of all repositories."""
        found = self._service.outposts.page(read_cursor(cursor), limit + 1)
        following = write_cursor(found[limit - 1].outpost.id) if len(found) > limit else None
        headers = link_to_cursor(request, following, limit=limit)
        return answer(
            OutpostPage(outposts=shown_outposts(found[:limit]), next=following), headers=headers
        )

    @route("GET", "/repos/{owner}/{repo}/conflicts", FETCH, Served.BY_NEAREST_COPY)
    @documented(
        "listConflicts", {200: ConflictPage}, ("no-such-path", *READ_PROBLEMS), headers=("Link",)
    )
    async def conflicts(
        self, request: Request, name: Name, fresh: Fresh, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the ref values that lost a conflict between the home region and an outpost."""
        service = self._service
        after = read_cursor(cursor)
        register = await self._read(request, name, fresh)
        wanted = (ref for ref in register.refs if ref.startswith(CONFLICTS_PREFIX) and ref > after)
        names = await asyncio.to_thread(heapq.nsmallest, limit + 1, wanted)
        states = service.outposts.of(service.access.state.lists.home_id(name.key))
        manual = {each.outpost.region for each in states if each.outpost.policy == "manual"}
        refs = register.refs
        shown = [
            Conflict(
                name=kept,
                oid=refs[kept].oid,
                region=region,
                ref=ref,
                held=region in manual,
                ref_exists=ref in refs,
            )
            for kept, (region, ref) in zip(names[:limit], map(conflict_of, names), strict=False)
        ]
        following = write_cursor(names[limit - 1]) if len(names) > limit else None
        headers = position_headers(register.position)
        headers |= link_to_cursor(request, following, limit=limit)
        return answer(ConflictPage(conflicts=shown, next=following), headers=headers)

    def _of(self, name: RepositoryName) -> Response:
        if not self._service.access.state.lists.is_live(name.key):
            raise RepositoryAbsent(f"repository {requested_name(name)} does not exist")
        return answer(
            OutpostPage(outposts=shown_outposts(self._service.outposts.of(name.key)), next=None)
        )


def shown_outposts(states: Sequence[OutpostState]) -> list[OutpostInfo]:
    return [
        OutpostInfo(
            repo_id=each.repository,
            region=each.outpost.region,
            id=each.outpost.id,
            writes=each.outpost.writes,
            policy=each.outpost.policy,
            state=each.outpost.state,
            reachable=each.report is not None,
            in_use=each.in_use,
            unsent_refs=report.unsent,
            unsent_seconds=round(each.oldest_s, 1),
            conflicts=report.conflicts,
            problem=report.problem,
            code=shown_code(report.code),
            problem_seconds=round(each.failing_s, 1),
        )
        for each in states
        if (report := each.report or OutpostReport(each.outpost.id))
    ]
