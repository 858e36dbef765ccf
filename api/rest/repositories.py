"""``/repos``: creates, lists, shows and deletes repositories, collects their garbage, and shows
their refs, replicas and history.

A thin layer: it checks the request, calls the ``Service``, and translates the result into HTTP.
Every read of one repository begins with ``Reads.read``, which provides the requested consistency.
The list of repositories is always a ``local`` read.
"""

import asyncio
from dataclasses import replace
from typing import Annotated, Literal

import msgspec
from fastapi import Query, Request, Response

from api.authorization import by, client_of, is_admin, visitor
from api.freshness import (
    CONSISTENCY_HEADER,
    DIGEST_HEADER,
    VERSION_HEADER,
    Freshness,
    position_headers,
)
from api.incomplete import Incomplete, require_complete
from api.problems import problem
from api.rest.answers import TaggedRoute, answer, at, link_next, read_headers
from api.rest.bodies import read_json
from api.rest.histories import history_page
from api.rest.idempotency import Content, KeyMemory, check_outcome
from api.rest.openapi import (
    BODY_PROBLEMS,
    FRESHNESS_PROBLEMS,
    READ_PROBLEMS,
    WRITE_PROBLEMS,
    Responses,
    documented,
)
from api.rest.outcomes import committed, note, noted, unconfirmed
from api.rest.parameters import (
    REPO_ID_NOT,
    REPO_ID_PATTERN,
    Cursor,
    Fresh,
    HistoryLimit,
    KeyHeader,
    Limit,
    Name,
    Owner,
    Since,
    key_of,
    read_cursor,
    write_cursor,
)
from api.rest.ref_pages import RefPages
from api.rest.router import RestRouter
from node.access.records import ACCESS_REPOSITORY, RecordRefused
from node.access.rules import Right, Who, right_of
from node.answers.history import HistoryAnswer
from node.answers.outcomes import Created, Deleted, Edited, Marked, Parent, Unsettled
from node.answers.repositories import (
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
from node.catalog.repositories import requested_name
from node.config import Config
from node.facade import Service
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.names import (
    RESTORE_KEY_PREFIX,
    RepositoryName,
    check_repo_id,
    check_writable_ref,
)
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.service.read.incomplete import unfinished_command
from node.service.read.reads import Consistency
from node.service.repositories.fork import Forked

LISTS_MAX = 4
"""How many lists are built concurrently.
For a caller with few rights, the node has to scan all repositories."""


Permanent = Annotated[Literal["true", "false"], Query(description="Bypass the trash.")]


class CreateRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    repo_id: str
    head: str | None = None
    parent: str | None = msgspec.field(default=None, name="from")
    home: str | None = None
    object_format: str | None = None


class EditRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    head: str


class SweepRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    now: bool = False
    delete_orphans: bool | msgspec.UnsetType = msgspec.UNSET


CREATE_BODY = {
    "title": "CreateRepository",
    "type": "object",
    "additionalProperties": False,
    "required": ["repo_id"],
    "properties": {
        "repo_id": {
            "type": "string",
            "pattern": REPO_ID_PATTERN,
            "not": REPO_ID_NOT,
            "maxLength": 129,
            "description": (
                "owner/name. Each is a letter or digit and up to 63 letters, digits, '.', "
                "'_' or '-', without '..', and not ending in .git, .lock or a dot. From cluster "
                "level 2, the name may also begin with '.' or '_'. Names are case-insensitive."
            ),
        },
        "head": {
            "anyOf": [
                {"type": "string", "pattern": "^refs/heads/.", "maxLength": 1024},
                {"type": "null"},
            ],
            "description": "The default branch. If omitted, it is refs/heads/main.",
        },
        "object_format": {
            "anyOf": [
                {"type": "string", "enum": [each.value for each in ObjectFormat]},
                {"type": "null"},
            ],
            "description": (
                "The hash function that names its objects. If omitted, the first push decides. "
                "sha256 needs cluster level 3."
            ),
        },
        "from": {
            "anyOf": [
                {
                    "type": "string",
                    "pattern": REPO_ID_PATTERN,
                    "not": REPO_ID_NOT,
                    "maxLength": 129,
                },
                {"type": "null"},
            ],
            "description": (
                "The repository to fork, on which the caller needs write. "
                "Cannot be combined with head."
            ),
        },
    },
    "example": {"repo_id": "alice/project"},
}

EDIT_BODY = {
    "title": "EditRepository",
    "type": "object",
    "additionalProperties": False,
    "required": ["head"],
    "properties": {
        "head": {
            "type": "string",
            "pattern": "^refs/heads/.",
            "maxLength": 1024,
            "description": "The new default branch.",
        }
    },
    "example": {"head": "refs/heads/develop"},
}

SWEEP_BODY = {
    "title": "SweepRepository",
    "type": "object",
    "additionalProperties": False,
    "properties": {
        "now": {
            "type": "boolean",
            "description": (
                "Keep only what refs reach now, not what they reached within sweep_days."
            ),
        },
        "delete_orphans": {
            "type": "boolean",
            "description": (
                "Also delete the large files to which the repository has no pointer, "
                "although other repositories may use them through lfs.url. "
                "The default is the value of now."
            ),
        },
    },
    "example": {"now": False},
}


class RepositoryRoutes:
    def __init__(self, service: Service, config: Config) -> None:
        self._service = service
        self._config = config
        self._keys = KeyMemory()
        self._listing = asyncio.Semaphore(LISTS_MAX)
        self._ref_pages = RefPages()
        self.router = RestRouter(tags=["repositories"], route_class=TaggedRoute)
        self._add_routes()

    def _add_routes(self) -> None:
        add = self.router.add
        one = "/repos/{owner}/{repo}"
        absent = ("bad-name", "repository-absent")
        position = (VERSION_HEADER, DIGEST_HEADER)

        def write(model: type, *problems: str, status: int = 200) -> Responses:
            return documented(
                {status: model, 202: Unsettled},
                (*problems, *WRITE_PROBLEMS),
                headers={status: position},
            )

        def read(model: type, *problems: str) -> Responses:
            headers = {200: (*position, CONSISTENCY_HEADER, "Link")}
            return documented(
                {200: model}, (*absent, *problems, *FRESHNESS_PROBLEMS), headers=headers
            )

        refusals = (
            "bad-name",
            "repository-exists",
            "repository-absent",
            "repository-incomplete",
            "quota-exceeded",
        )
        created = write(Created, *refusals, "read-unavailable", *BODY_PROBLEMS, status=201)
        page = documented(
            {200: RepositoryPage}, READ_PROBLEMS, headers={200: (CONSISTENCY_HEADER, "Link")}
        )
        marked = write(Marked, *absent, "read-unavailable", *BODY_PROBLEMS)
        refs = read(RefPage, "repository-incomplete")
        add("POST", "/repos", self.create, "createRepository", created, body=CREATE_BODY)
        add(
            "GET",
            "/repos",
            self.index,
            "listRepositories",
            page,
            query=["cursor", "limit", "owner"],
        )
        add(
            "DELETE",
            one,
            self.delete,
            "deleteRepository",
            write(Deleted, *absent, "key-reused"),
            query=["permanent"],
        )
        add(
            "PATCH",
            one,
            self.edit,
            "editRepository",
            write(Edited, *absent, "read-unavailable", *BODY_PROBLEMS),
            body=EDIT_BODY,
        )
        add("POST", f"{one}/sweep", self.sweep, "sweepRepository", marked, body=SWEEP_BODY)
        add("GET", one, self.show, "showRepository", read(Repository))
        add(
            "GET",
            f"{one}/refs",
            self.refs,
            "listRefs",
            refs,
            query=["cursor", "limit", "incomplete"],
        )
        add("GET", f"{one}/replicas", self.replicas, "listReplicas", read(Replicas))
        add("GET", f"{one}/sweep", self.show_sweep, "showSweep", read(SweepState))
        add(
            "GET",
            f"{one}/history",
            self.history,
            "listHistory",
            read(HistoryAnswer),
            query=["since", "limit"],
        )

    # ------------------------------------------------------------ writes

    async def create(self, request: Request, idempotency_key: KeyHeader = None) -> Response:
        """Create a repository, or a fork if ``from`` is given.
        Responds once a quorum of nodes has it on disk."""
        key = key_of(request)
        asked = await read_json(request, CreateRepository, self._config)
        restoring = (key or "").startswith(RESTORE_KEY_PREFIX) and is_admin(
            self._service.access, request
        )
        name = (
            RepositoryName.parse(asked.repo_id) if restoring else RepositoryName.new(asked.repo_id)
        )
        head = None if asked.head is None else _branch(asked.head)
        object_format = None if asked.object_format is None else _object_format(asked.object_format)
        content = Content(ChangeKind.CREATE, name.key, head, object_format or ObjectFormat.SHA1)
        self._keys.check(_of(request, key), content)
        forked = None
        if asked.parent is None:
            try:
                outcome = await self._service.names.create(
                    name,
                    by=by(request),
                    head=head,
                    key=key,
                    home=asked.home or "",
                    object_format=object_format,
                )
            except RecordRefused as error:
                raise problem("invalid-request", str(error)) from error
        elif object_format is not None:
            raise problem(
                "invalid-request",
                "A fork has the object format of its parent: omit the object_format field.",
            )
        elif asked.home is not None:
            raise problem(
                "invalid-request",
                "A fork inherits the home region of its parent: omit the home field.",
            )
        elif head is None:
            forked = await self._service.forks.fork(
                RepositoryName.parse(asked.parent), name, by=by(request), key=key
            )
            outcome = forked.outcome
        else:
            raise problem(
                "invalid-request",
                "A fork inherits the default branch of its parent: omit the head field.",
            )
        note(request, outcome)
        check_outcome(None if forked else key, content, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                parent = _parent(forked, self._shown(forked.parent)) if forked else None
                shown = Created(
                    **committed(name, outcome, self._config.me),
                    **noted(outcome),
                    created=True,
                    parent=parent,
                )
                if parent is None:
                    del shown["parent"]
                return answer(shown, 201, _version(outcome))
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem(
                    "repository-exists",
                    f"{name} cannot be created: {outcome.reason}. Names are case-insensitive.",
                    repo_id=str(name),
                )

    async def delete(
        self,
        request: Request,
        name: Name,
        idempotency_key: KeyHeader = None,
        permanent: Permanent = "false",
    ) -> Response:
        """Move a repository to the trash.
        If the cluster has no trash, its refs are deleted and only its history is kept."""
        key = key_of(request)
        content = Content(ChangeKind.DELETE, requested_name(name).key)
        self._keys.check(_of(request, key), content)
        outcome = await self._service.names.delete(
            name, by=by(request), key=key, permanent=permanent == "true"
        )
        note(request, outcome)
        check_outcome(key, content, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                listing = self._service.access.state.lists.get(name.key)
                until = at(listing.until_ms) if listing and listing.state == "trash" else None
                shown = Deleted(
                    **committed(name, outcome, self._config.me),
                    deleted=True,
                    expires_at=until,
                    **noted(outcome),
                )
                if until is None:
                    del shown["expires_at"]
                return answer(shown, 200, _version(outcome))
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem("repository-absent", repo_id=str(name))

    async def edit(self, request: Request, name: Name) -> Response:
        """Change the default branch. Rights and all other settings are at ``/access``."""
        head = _branch((await read_json(request, EditRepository, self._config)).head)
        outcome = await self._service.pushes.set_head(name, head, by=by(request))
        note(request, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                return answer(
                    Edited(**committed(name, outcome, self._config.me), head=head),
                    200,
                    _version(outcome),
                )
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem("invalid-request", f"{name} was not changed: {outcome.reason}.")

    async def sweep(self, request: Request, name: Name) -> Response:
        """Start removing unreachable objects. Pushes continue meanwhile.
        ``GET`` on this path shows whether it has finished."""
        asked = await read_json(request, SweepRepository, self._config)
        refusal = self._service.sweeps.refuses_keeping()
        if refusal and asked.delete_orphans is False:
            raise problem("invalid-request", f"{name} was not swept: {refusal}.")
        orphans = asked.now if asked.delete_orphans is msgspec.UNSET else asked.delete_orphans
        outcome = await self._service.sweeps.start(
            name, by=by(request), now=asked.now, orphans=orphans
        )
        note(request, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                assert outcome.change is not None
                keeps_from = outcome.change.requests[0].keeps_from
                return answer(
                    Marked(**committed(name, outcome, self._config.me), keeps_from=keeps_from),
                    200,
                    _version(outcome),
                )
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem("invalid-request", f"{name} was not swept: {outcome.reason}.")

    # ------------------------------------------------------------ reads

    def _shown(self, register: Register) -> str:
        return self._service.access.state.lists.shown(register)

    async def _read(self, request: Request, name: RepositoryName, fresh: Freshness) -> Register:
        client = client_of(self._service.access, request.state.who, request.scope)
        return await self._service.reads.read(
            name, fresh.consistency, fresh.at_least, client=client
        )

    async def index(
        self, request: Request, cursor: Cursor = None, limit: Limit = 100, owner: Owner = None
    ) -> Response:
        """List repositories. Each entry comes from a local read on one of its voters.
        The version is 0 if no voter answers."""
        after = read_cursor(cursor)
        if after:
            _check_cursor_key(after)
        who = await visitor(self._service.access, by(request))
        prefix = f"{self._service.access.state.present_owner(owner.lower())}/" if owner else ""
        async with self._listing:
            found = await self._readable(who, after, limit + 1, prefix)
        shown = [_listed(register) for register in found[:limit]]
        following = write_cursor(found[limit - 1].name.lower()) if len(found) > limit else None
        headers = read_headers(None, Consistency.LOCAL)
        if following is not None:
            headers |= link_next(request, cursor=following, limit=limit, owner=owner)
        return answer(RepositoryPage(repositories=shown, next=following), headers=headers)

    async def _readable(self, who: Who, after: str, count: int, prefix: str = "") -> list[Register]:
        """Returns the next repositories that the caller may read. They are filtered before paging,
        because a page that ended at a hidden repository would reveal that repository's name in its
        cursor."""

        def readable(repository: RepoId) -> bool:
            access = self._service.access
            if repository == ACCESS_REPOSITORY.key and access.open and access.state.lists.enabled:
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

    async def show(self, request: Request, name: Name, fresh: Fresh) -> Response:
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
        return answer(shown, headers=read_headers(register, fresh.consistency))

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
        names = await self._ref_pages.names_after(register, after, limit + 1)
        following = write_cursor(names[limit - 1]) if len(names) > limit else None
        headers = read_headers(register, fresh.consistency)
        if following is not None:
            headers |= link_next(request, cursor=following, limit=limit)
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

    async def show_sweep(self, request: Request, name: Name, fresh: Fresh) -> Response:
        """Show the repository's size, and whether a sweep of unreachable objects is running."""
        register = await self._read(request, name, fresh)
        packs = register.needs(0).packs
        shown = SweepState(
            repo_id=self._shown(register),
            marked=register.marked,
            running=bool(register.marked_packs),
            packs=len(packs),
            size=sum(map(size_of, packs)),
            done_bytes=sum(map(size_of, register.needs(register.marked).packs))
            if register.marked_packs
            else 0,
            large_files=len(register.files),
            can_keep_orphans=not self._service.sweeps.refuses_keeping(),
        )
        deleted = await self._service.sweeps.dropped_count(register)
        if deleted is not None:
            shown["large_files_deleted"] = deleted
        return answer(shown, headers=read_headers(register, fresh.consistency))

    async def history(
        self,
        request: Request,
        name: Name,
        fresh: Fresh,
        since: Since = 0,
        limit: HistoryLimit = 50,
    ) -> Response:
        """Committed changes with their certificates, oldest first."""
        register = await self._read(request, name, fresh)
        # The journal may be one change ahead of the applied state, so omit changes newer than the
        # version in the response.
        entries = [
            entry
            for entry in await self._service.inspector.history(
                name, since, limit, earlier=is_admin(self._service.access, request)
            )
            if entry.change.position.version <= register.position.version
        ]
        shown = await asyncio.to_thread(
            history_page, replace(register, name=self._shown(register)), entries
        )
        headers = read_headers(register, fresh.consistency)
        if shown["next"] is not None:
            headers |= link_next(request, since=shown["next"], limit=limit)
        return answer(shown, headers=headers)


def _of(request: Request, key: str | None) -> str | None:
    """Scopes an idempotency key to its client, so that the keys of different clients never
    collide."""
    return key and f"{request.state.who.holder} {key}"


def _object_format(name: str) -> ObjectFormat:
    try:
        return ObjectFormat.parse(name)
    except ValueError as error:
        raise problem("invalid-request", f"The repository was not created: {error}.") from error


def _branch(text: str) -> RefName:
    head = check_writable_ref(text)
    if not head.startswith("refs/heads/"):
        raise problem(
            "invalid-request", "Invalid head: must be a full branch name, such as refs/heads/main."
        )
    return head


def _parent(forked: Forked, name: str) -> Parent:
    parent = forked.parent
    branches, tags = (
        sum(ref.startswith(kind) for ref in parent.refs) for kind in ("refs/heads/", "refs/tags/")
    )
    return Parent(
        repo_id=name,
        version=parent.position.version,
        branches=branches,
        tags=tags,
        large_files=len(parent.files),
        copied_bytes=forked.copied_bytes,
    )


def _version(outcome: Outcome) -> dict[str, str]:
    return position_headers(outcome.position)


def _listed(register: Register) -> Listed:
    position = register.position
    return Listed(
        repo_id=register.name, head=register.head, version=position.version, digest=position.digest
    )


def _check_cursor_key(after: str) -> None:
    try:
        check_repo_id(after)
    except ValueError as error:
        raise problem(
            "invalid-request", "The cursor is not valid. Use a cursor from an earlier response."
        ) from error
