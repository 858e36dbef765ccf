"""``/repos/…/outposts``, ``/repos/…/conflicts`` and ``/-/outposts``."""

import asyncio
import heapq
from collections.abc import Sequence
from typing import Annotated, get_args

import msgspec
from fastapi import Path, Query, Request, Response

from api.authorization import by, client_of
from api.freshness import position_headers
from api.problems import shown_code
from api.rest.answers import TaggedRoute, answer, link_next
from api.rest.bodies import read_json
from api.rest.openapi import BODY_PROBLEMS, READ_PROBLEMS, WRITE_PROBLEMS, documented
from api.rest.parameters import Cursor, Fresh, Limit, Name, read_cursor, write_cursor
from api.rest.router import RestRouter
from node.common.answers.outposts import Conflict, ConflictPage, OutpostInfo, OutpostPage
from node.common.ports.errors import RepositoryAbsent
from node.config import Config
from node.protocol.model.names import CONFLICTS_PREFIX, RepositoryName
from node.protocol.model.outpost_refs import Policy, conflict_of
from node.protocol.reports import OutpostReport
from node.records.catalog.node_edits import REGION_PATTERN
from node.records.catalog.repositories import Writes, requested_name
from node.service.facade import Service
from node.service.outposts.service import OutpostState

_ONE = "/repos/{owner}/{repo}"

Region = Annotated[
    str, Path(description="The outpost's region.", pattern=REGION_PATTERN, examples=["eu"])
]
AcceptLoss = Annotated[
    bool, Query(description="Remove it at once, losing its unsent pushes. Only for operators.")
]


class _Settings(msgspec.Struct, forbid_unknown_fields=True):
    writes: Writes | msgspec.UnsetType = msgspec.UNSET
    policy: Policy | msgspec.UnsetType = msgspec.UNSET


SETTINGS_BODY = {
    "title": "EditOutpost",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "writes": {
            "enum": list(get_args(Writes)),
            "description": "When it accepts pushes. Initially cut-off.",
        },
        "policy": {
            "enum": list(get_args(Policy)),
            "description": "How conflicts are decided. Initially keep-both.",
        },
    },
    "example": {"writes": "always", "policy": "keep-both"},
}


class OutpostRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self.router = RestRouter(tags=["repositories"], route_class=TaggedRoute)
        reading = ("bad-name", "no-such-path", "repository-absent", *READ_PROBLEMS)
        writing = ("bad-record", "upgrade-blocked", *reading, *WRITE_PROBLEMS)
        one = f"{_ONE}/outposts/{{region}}"
        paged = ("cursor", "limit")
        link = {200: ("Link",)}
        edited = documented({200: OutpostPage}, (*writing, *BODY_PROBLEMS))
        conflicts = documented({200: ConflictPage}, reading, headers=link)
        everywhere = documented({200: OutpostPage}, READ_PROBLEMS, headers=link)
        add = self.router.add
        add(
            "GET",
            f"{_ONE}/outposts",
            self.index,
            "listOutposts",
            documented({200: OutpostPage}, reading),
        )
        add("PUT", one, self.configure, "editOutpost", edited, body=SETTINGS_BODY)
        add(
            "DELETE",
            one,
            self.remove,
            "removeOutpost",
            documented({200: OutpostPage}, writing),
            query=["accept_loss"],
        )
        add("GET", f"{_ONE}/conflicts", self.conflicts, "listConflicts", conflicts, query=paged)
        add("GET", "/-/outposts", self.everywhere, "listAllOutposts", everywhere, query=paged)

    async def index(self, name: Name) -> Response:
        """List a repository's outposts, as known to this node.
        This works even while the node is cut off."""
        return self._of(name)

    async def configure(self, request: Request, name: Name, region: Region) -> Response:
        """Add an outpost, or change its settings.
        Clients use a new outpost as soon as its state is active."""
        asked = await read_json(request, _Settings, self._config)
        await self._service.outposts.configure(
            name, region, by=by(request), writes=asked.writes or None, policy=asked.policy or None
        )
        return self._of(name)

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

    async def everywhere(
        self, request: Request, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the outposts of all repositories."""
        found = self._service.outposts.page(read_cursor(cursor), limit + 1)
        following = write_cursor(found[limit - 1].outpost.id) if len(found) > limit else None
        headers = link_next(request, cursor=following, limit=limit) if following else None
        return answer(
            OutpostPage(outposts=shown_outposts(found[:limit]), next=following), headers=headers
        )

    async def conflicts(
        self, request: Request, name: Name, fresh: Fresh, cursor: Cursor = None, limit: Limit = 100
    ) -> Response:
        """List the ref values that lost a conflict between the home region and an outpost."""
        service = self._service
        after = read_cursor(cursor)
        client = client_of(service.access, request.state.who, request.scope)
        register = await service.reads.read(name, fresh.consistency, fresh.at_least, client=client)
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
        headers = position_headers(register.position) | (
            link_next(request, cursor=following, limit=limit) if following else {}
        )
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
