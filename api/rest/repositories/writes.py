"""``/repos``: creates, forks, edits and deletes repositories, and collects their garbage.

A thin layer: it checks the request, calls the ``Service``, and translates the outcome into HTTP.
The reads are in ``reads.py``.
"""

from typing import Annotated, Literal

import msgspec
from fastapi import Query, Request, Response

from api.authorization import ADMIN, ANYBODY, by, is_admin
from api.freshness import position_headers
from api.problems import problem
from api.rest.answers import answer, at
from api.rest.bodies import read_json
from api.rest.openapi import POSITION_HEADERS, described, documented
from api.rest.outcomes import committed, note, noted, unconfirmed
from api.rest.parameters import REPO_ID_SCHEMA, KeyHeader, Name, ReuseName, key_of
from api.rest.repositories.idempotency import Content, KeyMemory, check_outcome
from api.rest.router import ServiceRoutes, route
from node.common.answers.outcomes import Created, Deleted, Edited, Marked, Parent, Unsettled
from node.config import Config
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import RefName
from node.protocol.model.names import RESTORE_KEY_PREFIX, RepositoryName, check_writable_ref
from node.protocol.model.object_format import ObjectFormat
from node.records.access.records import RecordRefused
from node.records.catalog.repositories import requested_name
from node.records.catalog.used_names import NameUsed
from node.service.facade import Service
from node.service.repositories.fork import Forked

Permanent = Annotated[Literal["true", "false"], Query(description="Bypass the trash.")]


_RepoId = Annotated[str, described(**REPO_ID_SCHEMA)]
_Branch = Annotated[str, described(pattern="^refs/heads/.", maxLength=1024)]
_ObjectFormat = Annotated[str, described(enum=[each.value for each in ObjectFormat])]


class CreateRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    repo_id: Annotated[
        _RepoId,
        described(
            "owner/name. Each is a letter or digit and up to 63 letters, digits, '.', "
            "'_' or '-', without '..', and not ending in .git, .lock or a dot. The name may "
            "also begin with '.' or '_', and may have 100 characters. "
            "Names are case-insensitive."
        ),
    ]
    head: Annotated[
        _Branch | None, described("The default branch. If omitted, it is refs/heads/main.")
    ] = None
    parent: Annotated[
        _RepoId | None,
        described(
            "The repository to fork, on which the caller needs write. Cannot be combined with head."
        ),
    ] = msgspec.field(default=None, name="from")
    home: Annotated[
        str | None,
        described("The region whose nodes vote on it. Default: the cluster's home region."),
    ] = None
    object_format: Annotated[
        _ObjectFormat | None,
        described("The hash function that names its objects. If omitted, the first push decides."),
    ] = None


class EditRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    head: Annotated[_Branch, described("The new default branch.")]


COMMIT_ID = "[0-9a-fA-F]{7,64}"
COMMITS_MAX = 100
_Commit = Annotated[str, msgspec.Meta(pattern=f"^{COMMIT_ID}$")]


class SweepRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    now: Annotated[
        bool, described("Keep only what refs reach now, not what they reached within sweep_days.")
    ] = False
    commits: Annotated[
        tuple[_Commit, ...],
        msgspec.Meta(max_length=COMMITS_MAX),
        described(
            "Commits with a leaked secret. Pull requests give up these commits and their "
            "descendants. Implies now, and is refused while a ref reaches one of them."
        ),
    ] = ()
    delete_orphans: Annotated[
        bool,
        described(
            "Also delete the large files to which the repository has no pointer, "
            "although other repositories may use them through lfs.url. "
            "The default is false."
        ),
    ] = False


class RepositoryWriteRoutes(ServiceRoutes):
    tag = "repositories"

    def __init__(self, service: Service, config: Config) -> None:
        super().__init__(service, config)
        self._keys = KeyMemory()

    @route("POST", "/repos", ANYBODY)  # rights depend on the owner and any fork parent in the body
    @documented(
        "createRepository",
        {201: Created, 202: Unsettled},
        (
            "bad-name",
            "name-used",
            "repository-exists",
            "repository-absent",
            "repository-incomplete",
            "quota-exceeded",
            "read-unavailable",
        ),
        headers=POSITION_HEADERS,
        body=CreateRepository,
        example={"repo_id": "alice/project"},
    )
    async def create(
        self, request: Request, idempotency_key: KeyHeader = None, reuse_name: ReuseName = False
    ) -> Response:
        """Create a repository, or a fork if ``from`` is given.
        Responds once a quorum of nodes has it on disk."""
        key = key_of(request)
        asked = await read_json(request, CreateRepository, self._config)
        has_restore_key = (key or "").startswith(RESTORE_KEY_PREFIX)
        if has_restore_key and is_admin(self._service.access, request):
            name = RepositoryName.parse(asked.repo_id)
        else:
            name = RepositoryName.new(asked.repo_id)
        head = None if asked.head is None else _branch(asked.head)
        object_format = None if asked.object_format is None else _object_format(asked.object_format)
        content = Content(ChangeKind.CREATE, name.key, head, object_format or ObjectFormat.SHA1)
        self._keys.check(_scoped_key(request, key), content)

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
                    reuse_name=reuse_name,
                )
            except NameUsed:
                raise
            except RecordRefused as error:
                raise problem("invalid-request", str(error)) from error
        else:
            _refuse_inherited_fields(asked)
            parent_name = RepositoryName.parse(asked.parent)
            forked = await self._service.forks.fork(
                parent_name, name, by=by(request), key=key, reuse_name=reuse_name
            )
            outcome = forked.outcome

        note(request, outcome)
        check_outcome(None if forked else key, content, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                lists = self._service.access.state.lists
                parent = _parent(forked, lists.shown(forked.parent)) if forked else None
                shown = Created(
                    **committed(name, outcome, self._config.me),
                    **noted(outcome),
                    created=True,
                    parent=parent,
                )
                if parent is None:
                    del shown["parent"]
                return answer(shown, 201, position_headers(outcome.position))
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem(
                    "repository-exists",
                    f"{name} cannot be created: {outcome.reason}. Names are case-insensitive.",
                    repo_id=str(name),
                )

    @route("DELETE", "/repos/{owner}/{repo}", ADMIN)
    @documented(
        "deleteRepository",
        {200: Deleted, 202: Unsettled},
        ("key-reused",),
        headers=POSITION_HEADERS,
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
        self._keys.check(_scoped_key(request, key), content)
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
                return answer(shown, 200, position_headers(outcome.position))
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem("repository-absent", repo_id=str(name))

    @route("PATCH", "/repos/{owner}/{repo}", ADMIN)
    @documented(
        "editRepository",
        {200: Edited, 202: Unsettled},
        ("read-unavailable",),
        headers=POSITION_HEADERS,
        body=EditRepository,
        example={"head": "refs/heads/develop"},
    )
    async def edit(self, request: Request, name: Name) -> Response:
        """Change the default branch. Rights and all other settings are at ``/access``."""
        asked = await read_json(request, EditRepository, self._config)
        head = _branch(asked.head)
        outcome = await self._service.pushes.set_head(name, head, by=by(request))
        note(request, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                shown = Edited(**committed(name, outcome, self._config.me), head=head)
                return answer(shown, 200, position_headers(outcome.position))
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem("invalid-request", f"{name} was not changed: {outcome.reason}.")

    @route("POST", "/repos/{owner}/{repo}/sweep", ADMIN)
    @documented(
        "sweepRepository",
        {200: Marked, 202: Unsettled},
        ("read-unavailable",),
        headers=POSITION_HEADERS,
        body=SweepRepository,
        example={"now": False},
    )
    async def sweep(self, request: Request, name: Name) -> Response:
        """Start removing unreachable objects. Pushes continue meanwhile.
        ``GET`` on this path shows whether it has finished."""
        asked = await read_json(request, SweepRepository, self._config)
        outcome = await self._service.sweeps.start(
            name,
            by=by(request),
            now=asked.now or bool(asked.commits),
            orphans=asked.delete_orphans,
            commits=asked.commits,
        )
        note(request, outcome)
        match outcome.kind:
            case OutcomeKind.COMMITTED:
                assert outcome.change is not None
                keeps_from = outcome.change.requests[0].keeps_from
                shown = Marked(**committed(name, outcome, self._config.me), keeps_from=keeps_from)
                return answer(shown, 200, position_headers(outcome.position))
            case OutcomeKind.UNKNOWN | OutcomeKind.ABORTED:
                return unconfirmed(name, outcome)
            case OutcomeKind.REJECTED:
                raise problem("invalid-request", f"{name} was not swept: {outcome.reason}.")


def _scoped_key(request: Request, key: str | None) -> str | None:
    """Scopes an idempotency key to its client, so that different clients' keys never collide."""
    return key and f"{request.state.who.holder} {key}"


def _refuse_inherited_fields(fork: CreateRepository) -> None:
    if fork.object_format is not None:
        raise problem(
            "invalid-request",
            "A fork has the object format of its parent: omit the object_format field.",
        )
    if fork.home is not None:
        raise problem(
            "invalid-request", "A fork inherits the home region of its parent: omit the home field."
        )
    if fork.head is not None:
        raise problem(
            "invalid-request",
            "A fork inherits the default branch of its parent: omit the head field.",
        )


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
    return Parent(
        repo_id=name,
        version=parent.position.version,
        branches=sum(ref.startswith("refs/heads/") for ref in parent.refs),
        tags=sum(ref.startswith("refs/tags/") for ref in parent.refs),
        large_files=len(parent.files),
        copied_bytes=forked.copied_bytes,
    )
