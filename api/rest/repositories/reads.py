"""``/repos``: lists and shows repositories, with their refs, replicas and history.

Every read of one repository begins with ``Reads.read``, which provides the requested consistency.
The list of repositories is always a ``local`` read. The writes are in ``writes.py``.
"""

import asyncio
from dataclasses import replace
from typing import Annotated, Literal

from fastapi import Query, Request, Response

from api.authorization import EVERYBODY, FETCH, READ, Served, by, client_of, is_admin, visitor
from api.freshness import CONSISTENCY_HEADER, consistency_headers
from api.incomplete import Incomplete, require_complete
from api.rest.answers import answer, link_next, link_to_cursor, read_headers
from api.rest.openapi import FRESHNESS_PROBLEMS, READ_HEADERS, READ_PROBLEMS, documented
from api.rest.parameters import (
    Cursor,
    Fresh,
    HistoryLimit,
    Limit,
    Name,
    Owner,
    Since,
    invalid_cursor,
    read_cursor,
    write_cursor,
)
from api.rest.repositories.histories import history_page
from api.rest.repositories.previews import file_set
from api.rest.repositories.ref_pages import RefPages
from api.rest.router import ServiceRoutes, route
from node.common.answers.history import HistoryAnswer
from node.common.answers.repositories import (
    Listed,
    PushLimits,
    RefPage,
    RefState,
    Replicas,
    ReplicaState,
    Repository,
    RepositoryPage,
    SweepState,
)
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.config import Config
from node.protocol.model.ids import RepoId
from node.protocol.model.names import check_repo_id
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.records.access.protection.shown_refs import ShownRefs
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Right, Who, right_of
from node.service.facade import Service
from node.service.read.incomplete import unfinished_command
from node.service.read.reads import Consistency

LIST_WAIT_S = 600.0
LISTS_MAX = 4
"""How many lists are built concurrently.
For a caller with few rights, the node has to scan all repositories."""

ProposedFiles = Annotated[
    Literal["true", "false"],
    Query(description="Also find the large files of unmerged proposals, which may take long."),
]


class RepositoryRoutes(ServiceRoutes):
    tag = "repositories"

    def __init__(self, service: Service, config: Config) -> None:
        super().__init__(service, config)
        self._listing = ConcurrencyLimiter.for_node("lists", at_once=LISTS_MAX, wait_s=LIST_WAIT_S)
        self._ref_pages = RefPages()

    def _shown(self, register: Register) -> str:
        return self._service.access.state.lists.shown(register)

    @route("GET", "/repos", EVERYBODY)  # filtered to the repositories that the caller may read
    @documented(
        "listRepositories",
        {200: RepositoryPage},
        READ_PROBLEMS,
        headers=(CONSISTENCY_HEADER, "Link"),
    )
    async def index(
        self, request: Request, cursor: Cursor = None, limit: Limit = 100, owner: Owner = None
    ) -> Response:
        """List repositories. Each entry comes from a local read on one of its voters.
        Its head, version and digest are null if no voter answers."""
        after = read_cursor(cursor)
        if after:
            _check_cursor_key(after)
        who = await visitor(self._service.access, by(request))
        prefix = f"{self._service.access.state.present_owner(owner.lower())}/" if owner else ""
        client = client_of(self._service.access, who, request.scope)
        async with self._listing.turn(ANY, client):
            found = await self._readable(who, after, limit + 1, prefix)

        shown = [_listed(register) for register in found[:limit]]
        following = write_cursor(found[limit - 1].name.lower()) if len(found) > limit else None
        headers = consistency_headers(Consistency.LOCAL)
        headers |= link_to_cursor(request, following, limit=limit, owner=owner)
        return answer(RepositoryPage(repositories=shown, next=following), headers=headers)

    async def _readable(self, who: Who, after: str, count: int, prefix: str = "") -> list[Register]:
        """Returns the next repositories that the caller may read. They are filtered before paging,
        because a page that ended at a hidden repository would reveal that repository's name in its
        cursor."""

        def readable(repository: RepoId) -> bool:
            access = self._service.access
            if repository == ACCESS_REPOSITORY.key and access.open:
                # Hide this internal repository: clients of an open cluster expect only the ones
                # they created.
                return False
            return right_of(access.state, who, repository) >= Right.FETCH

        directory = self._service.directory
        found = list[Register]()
        reach = await directory.reach(self._service.access.state, who)
        while len(found) < count:
            page = await directory.repositories(after, count, readable, reach, prefix)
            found += (register for register in page if readable(register.repository))
            if len(page) < count:
                break
            after = page[-1].name.lower()
        return found[:count]

    @route("GET", "/repos/{owner}/{repo}", FETCH)
    @documented(
        "showRepository", {200: Repository}, FRESHNESS_PROBLEMS, headers=(*READ_HEADERS, "Link")
    )
    async def show(
        self, request: Request, name: Name, fresh: Fresh, proposed_files: ProposedFiles = "false"
    ) -> Response:
        """One repository."""
        register = await self._read(request, name, fresh)
        size = await self._service.inspector.size_bytes(name)
        path = self._config.data_dir / f"{register.name}.git"
        shown = Repository(
            repo_id=self._shown(register),
            exists=True,
            head=register.head,
            version=register.position.version,
            digest=register.position.digest,
            path=str(path) if is_admin(self._service.access, request) else "",
            size=size,
            large_files=len(register.files),
            large_files_size=register.files.size_bytes,
            about=self._service.access.state.repository(name.key).about,
            unfinished=unfinished_command(register),
            object_format=register.object_format.value,
            object_format_fixed=not register.takes_any_format,
            limits=PushLimits(
                level=self._service.status.state().levels.active,
                pack_bytes_max=self._config.pack_bytes_max,
                lfs_file_bytes_max=self._config.lfs_file_bytes_max,
            ),
        )
        if withheld := ShownRefs(self._service.access.state, register).withheld():
            shown["withheld"] = {ref: register.refs[ref].oid for ref in withheld}
        if proposed_files == "true":
            shown["proposed_files"] = file_set(
                await self._service.published.proposed_files(register)
            )
            if self._service.access.is_guest(by(request), name.key):
                shown["proposed_files"]["files"] = []
        return answer(shown, headers=read_headers(register, fresh.consistency))

    @route("GET", "/repos/{owner}/{repo}/refs", FETCH, Served.BY_NEAREST_COPY)
    @documented(
        "listRefs",
        {200: RefPage},
        ("repository-incomplete", *FRESHNESS_PROBLEMS),
        headers=(*READ_HEADERS, "Link"),
    )
    async def refs(
        self,
        request: Request,
        name: Name,
        fresh: Fresh,
        cursor: Cursor = None,
        limit: Limit = 100,
        *,
        incomplete: Incomplete = False,
    ) -> Response:
        """Refs in the order of their names.
        Pages of one listing may show different versions; each page states its version."""
        after = read_cursor(cursor)
        register = await self._read(request, name, fresh)
        if not incomplete:
            require_complete(register)

        withheld = await self._service.published.withheld_refs(register, by(request))
        stored = await self._ref_pages.names_after(register, after, limit + 1 + len(withheld))
        names = [ref for ref in stored if ref not in withheld]
        following = write_cursor(names[limit - 1]) if len(names) > limit else None
        headers = read_headers(register, fresh.consistency)
        headers |= link_to_cursor(
            request, following, limit=limit, incomplete="true" if incomplete else None
        )
        states = [
            RefState(name=ref, oid=register.refs[ref].oid, peeled=register.refs[ref].peeled)
            for ref in names[:limit]
        ]
        shown = RefPage(
            repo_id=self._shown(register),
            version=register.position.version,
            head=register.head,
            refs=states,
            next=following,
        )
        return answer(shown, headers=headers)

    @route("GET", "/repos/{owner}/{repo}/replicas", READ, Served.BY_VOTER)
    @documented(
        "listReplicas", {200: Replicas}, FRESHNESS_PROBLEMS, headers=(*READ_HEADERS, "Link")
    )
    async def replicas(self, request: Request, name: Name, fresh: Fresh) -> Response:
        """Version, digest and state of the repository on every node."""
        register = await self._read(request, name, fresh)
        states = [
            ReplicaState(
                node_id=replica.node,
                state=replica.state,
                version=replica.position.version if replica.position else None,
                digest=replica.position.digest if replica.position else None,
                applied=replica.applied,
            )
            for replica in await self._service.inspector.replicas(name)
        ]
        position = register.position
        shown = Replicas(
            repo_id=self._shown(register),
            version=position.version,
            digest=position.digest,
            replicas=states,
        )
        return answer(shown, headers=read_headers(register, fresh.consistency))

    @route("GET", "/repos/{owner}/{repo}/sweep", READ, Served.BY_VOTER)
    @documented("showSweep", {200: SweepState}, FRESHNESS_PROBLEMS, headers=(*READ_HEADERS, "Link"))
    async def show_sweep(self, request: Request, name: Name, fresh: Fresh) -> Response:
        """Show the repository's size, and whether a sweep of unreachable objects is running."""
        register = await self._read(request, name, fresh)
        packs = register.needs(0).packs
        done_packs = register.needs(register.marked).packs if register.marked_packs else ()
        is_allowed = self._service.access.allows(by(request), Right.ADMIN, name.key)
        shown = SweepState(
            repo_id=self._shown(register),
            marked=register.marked,
            running=bool(register.marked_packs),
            packs=len(packs),
            size=sum(map(size_of, packs)),
            done_bytes=sum(map(size_of, done_packs)),
            large_files=len(register.files),
            sweep_days=self._config.sweep_days,
            can_start=is_allowed and not self._service.sweeps.obstacle(register),
        )
        deleted = await self._service.sweeps.dropped_count(register)
        if deleted is not None:
            shown["large_files_deleted"] = deleted
        may_write = self._service.access.allows(by(request), Right.WRITE, name.key)
        if may_write and (removed := await self._service.sweeps.removed_commits(register)):
            shown["removed_commits"] = list(removed)
        return answer(shown, headers=read_headers(register, fresh.consistency))

    @route("GET", "/repos/{owner}/{repo}/history", READ)
    @documented(
        "listHistory", {200: HistoryAnswer}, FRESHNESS_PROBLEMS, headers=(*READ_HEADERS, "Link")
    )
    async def history(
        self,
        request: Request,
        name: Name,
        fresh: Fresh,
        since: Since = 0,
        limit: HistoryLimit = 50,
    ) -> Response:
        """Committed changes with their certificates, oldest first.
        This needs a role, even in a public repository."""
        register = await self._read(request, name, fresh)
        await self._service.access.require_role(by(request), name.key)
        earlier = is_admin(self._service.access, request)
        local = fresh.consistency is Consistency.LOCAL
        found = await self._service.inspector.history(
            name, since, limit, earlier=earlier, local=local
        )
        # The journal may be one change ahead of the applied state, so omit changes newer than the
        # version in the response.
        version = register.position.version
        entries = [entry for entry in found if entry.change.position.version <= version]

        named = replace(register, name=self._shown(register))
        shown = await asyncio.to_thread(history_page, named, entries)
        headers = read_headers(register, fresh.consistency)
        if shown["next"] is not None:
            headers |= link_next(request, since=shown["next"], limit=limit)
        return answer(shown, headers=headers)


def _listed(register: Register) -> Listed:
    position = register.position
    if not position.version:
        return Listed(repo_id=register.name, head=None, version=None, digest=None)
    return Listed(
        repo_id=register.name, head=register.head, version=position.version, digest=position.digest
    )


def _check_cursor_key(after: str) -> None:
    try:
        check_repo_id(after)
    except ValueError as error:
        raise invalid_cursor() from error
