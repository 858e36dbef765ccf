"""Defines the right that each route and git path requires, and checks the client's credential
against it.

``node/records/access/rules.py`` makes the decision; this file only translates HTTP. The decision
comes before a body is read or a repository is looked up. A route that is not in ``ROUTES`` is
refused. Messages between nodes bypass this check: they are signed, and ``broker/codec.py`` refuses
every other sender.
"""

from base64 import b64decode
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from functools import partial
from typing import NamedTuple

import structlog
from fastapi import Request
from starlette.types import Scope

from api.outpost_routing import has_outpost_route, nearest
from api.problems import Problem, code_field, problem
from api.rate_limiter import RateLimiter
from api.readmission import remember_admission
from api.request_log import TOKEN_HEADERS, ReadKind, client_address, log_entry_of
from node.common.ports.errors import AccessRefused, ListUnreadable
from node.common.text.hosts import network_of
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import code_of
from node.records.access import rules
from node.records.access.credentials import expiry
from node.records.access.records import Name
from node.records.access.rules import (
    ANONYMOUS,
    CLUSTER,
    SELF,
    Credential,
    Decision,
    Report,
    Right,
    Ruling,
    Target,
    Who,
    right_of,
)
from node.service.access.authorizer import Access
from node.service.routing import allow_stand_in, require_local


class On(Enum):
    """The kind of target on which a right is required."""

    NOTHING = "nothing"
    """Open to every client, with any credential or none."""
    SELF = "self"
    """Any valid credential is enough.
    The handler or service checks the rights later, when the request's target is known."""
    CLUSTER = "cluster"
    REPOSITORY = "repository"
    """The repository named in the path."""


class Needs(NamedTuple):
    right: Right
    on: On
    is_report: bool = False
    """Whether an account's token may have any scope (``rules.Report``)."""

    def target(self, on: Name | RepositoryName) -> Target:
        return Report(on) if self.is_report else on


EVERYBODY = Needs(Right.NONE, On.NOTHING)
ANYBODY = Needs(Right.FETCH, On.SELF)
FETCH = Needs(Right.FETCH, On.REPOSITORY)
READ = Needs(Right.READ, On.REPOSITORY)
WRITE = Needs(Right.WRITE, On.REPOSITORY)
ADMIN = Needs(Right.ADMIN, On.REPOSITORY)
CLUSTER_ADMIN = Needs(Right.ADMIN, On.CLUSTER)
OPERATOR = Needs(Right.OPERATOR, On.CLUSTER)
REPORT = Needs(Right.ADMIN, On.REPOSITORY, is_report=True)

_ONE = "/repos/{owner}/{repo}"

ROUTES: Mapping[tuple[str, str], Needs] = {
    ("GET", "/livez"): EVERYBODY,
    ("GET", "/readyz"): EVERYBODY,
    ("GET", "/health"): EVERYBODY,  # admins get a more detailed report
    ("GET", "/problems/{slug}"): EVERYBODY,
    ("GET", "/-/ssh"): EVERYBODY,
    ("GET", "/-/ca"): EVERYBODY,
    ("GET", "/whoami"): EVERYBODY,
    ("GET", "/repos"): EVERYBODY,  # filtered to the repositories that the caller may read
    # Rights depend on the owner and any fork parent, which are in the request body.
    ("POST", "/repos"): ANYBODY,
    ("GET", _ONE): Needs(Right.FETCH, On.REPOSITORY),
    ("GET", f"{_ONE}/refs"): Needs(Right.FETCH, On.REPOSITORY),
    ("GET", f"{_ONE}/missing-files"): Needs(Right.FETCH, On.REPOSITORY),
    ("GET", f"{_ONE}/history"): Needs(Right.READ, On.REPOSITORY),
    ("GET", f"{_ONE}/reflog"): Needs(Right.READ, On.REPOSITORY),
    ("POST", f"{_ONE}/restore-ref"): Needs(Right.WRITE, On.REPOSITORY),
    ("GET", f"{_ONE}/voters"): Needs(Right.READ, On.REPOSITORY),
    ("POST", f"{_ONE}/commits"): Needs(Right.WRITE, On.REPOSITORY),
    ("GET", f"{_ONE}/replicas"): Needs(Right.READ, On.REPOSITORY),
    ("GET", f"{_ONE}/search"): Needs(Right.READ, On.REPOSITORY),
    ("GET", f"{_ONE}/quota"): Needs(Right.READ, On.REPOSITORY),
    ("GET", f"{_ONE}/access"): REPORT,
    ("GET", f"{_ONE}/protection"): REPORT,
    ("GET", f"{_ONE}/reviews"): REPORT,
    ("GET", f"{_ONE}/sweep"): Needs(Right.READ, On.REPOSITORY),
    ("POST", f"{_ONE}/sweep"): Needs(Right.ADMIN, On.REPOSITORY),
    ("GET", f"{_ONE}/sweep-preview"): Needs(Right.ADMIN, On.REPOSITORY),
    ("GET", f"{_ONE}/deletion-preview"): Needs(Right.ADMIN, On.REPOSITORY),
    ("GET", f"{_ONE}/conflicts"): Needs(Right.FETCH, On.REPOSITORY),
    ("GET", f"{_ONE}/outposts"): Needs(Right.READ, On.REPOSITORY),
    ("PUT", f"{_ONE}/outposts/{{region}}"): Needs(Right.ADMIN, On.REPOSITORY),
    # Only operators may set accept_loss.
    ("DELETE", f"{_ONE}/outposts/{{region}}"): Needs(Right.ADMIN, On.REPOSITORY),
    ("GET", "/-/outposts"): CLUSTER_ADMIN,
    ("PATCH", _ONE): Needs(Right.ADMIN, On.REPOSITORY),
    ("DELETE", _ONE): Needs(Right.ADMIN, On.REPOSITORY),
    # The caller must also administer the old and new owners.
    ("POST", f"{_ONE}/rename"): Needs(Right.ADMIN, On.REPOSITORY),
    ("GET", "/-/trash"): ANYBODY,  # filtered to the repositories that the caller may undelete
    ("PATCH", "/-/trash"): CLUSTER_ADMIN,
    ("POST", "/-/trash/revocations"): CLUSTER_ADMIN,
    # Rights depend on the last owner, found in the repository list.
    ("POST", "/-/trash/{owner}/{repo}/undelete"): ANYBODY,
    ("DELETE", "/-/trash/{owner}/{repo}"): ANYBODY,
    # Rights depend on the transaction's repository.
    ("GET", "/transactions/{transaction_id}"): ANYBODY,
    ("GET", "/access"): ANYBODY,  # lists only the records that the caller may edit
    ("GET", "/access/log"): ANYBODY,  # covers only the records that the caller may edit
    ("PATCH", "/access"): ANYBODY,  # rights depend on the records in the request body
    # Rights depend on the token's holder, which is in the request body.
    ("POST", "/tokens"): ANYBODY,
    ("GET", "/-/departures"): CLUSTER_ADMIN,
    ("GET", "/-/departures/{owner}"): CLUSTER_ADMIN,
    ("POST", "/-/departures/{owner}"): CLUSTER_ADMIN,
    ("GET", "/-/last-use"): ANYBODY,  # rights depend on the holder, which is in the query
    ("POST", "/-/owners/{owner}/rename"): CLUSTER_ADMIN,
    ("GET", "/-/renames"): CLUSTER_ADMIN,
    ("GET", "/-/quotas/{owner}"): ANYBODY,  # shows only data that the caller may read
    ("GET", "/hooks"): ANYBODY,  # filtered to what the caller administers
    ("POST", "/hooks"): ANYBODY,  # rights depend on the repositories in the request body
    ("DELETE", "/hooks/{hook}"): ANYBODY,  # rights depend on the hook's repositories
    ("POST", "/hooks/{hook}/adopt"): ANYBODY,
    ("POST", "/hooks/{hook}/test"): ANYBODY,
    ("POST", "/-/mail/test"): CLUSTER_ADMIN,
    # The rights on a push mirror are those on a hook.
    ("GET", "/-/push-mirrors"): ANYBODY,
    ("POST", "/-/push-mirrors"): ANYBODY,
    ("GET", "/-/push-mirrors/{mirror}"): ANYBODY,
    ("DELETE", "/-/push-mirrors/{mirror}"): ANYBODY,
    ("PUT", "/-/push-mirrors/{mirror}/token"): ANYBODY,
    ("POST", "/-/push-mirrors/{mirror}/overwrite"): ANYBODY,
    ("POST", "/-/push-mirrors/{mirror}/retry"): ANYBODY,
    ("POST", "/-/push-mirrors/{mirror}/resume"): ANYBODY,
    ("GET", "/-/copies"): CLUSTER_ADMIN,
    ("GET", "/-/copies/{owner}/{repo}"): CLUSTER_ADMIN,
    ("GET", "/snapshots"): CLUSTER_ADMIN,
    ("GET", "/snapshots/{member}"): CLUSTER_ADMIN,
    ("GET", "/snapshots/{owner}/{repo}"): CLUSTER_ADMIN,
    ("GET", "/snapshots/{owner}/{repo}/changes"): CLUSTER_ADMIN,
    ("GET", "/snapshots/{owner}/{repo}/packs/{pack}"): CLUSTER_ADMIN,
    ("GET", "/snapshots/{owner}/{repo}/files/{sha256}"): CLUSTER_ADMIN,
    ("GET", "/-/backup-schedules"): CLUSTER_ADMIN,
    ("PUT", "/-/backup-schedules"): OPERATOR,
    ("DELETE", "/-/backup-schedules"): OPERATOR,
    ("POST", "/-/backup-schedules/runs"): OPERATOR,
    ("GET", "/-/bucket/unneeded/{prefix}"): CLUSTER_ADMIN,
    ("DELETE", "/-/bucket/unneeded/{prefix}"): CLUSTER_ADMIN,
    ("GET", "/-/restoration"): CLUSTER_ADMIN,
    ("PUT", "/-/restoration"): CLUSTER_ADMIN,
    ("PUT", "/-/restoration/takeover"): CLUSTER_ADMIN,
    ("GET", "/-/expiring"): CLUSTER_ADMIN,
    ("GET", "/-/lost-archives"): CLUSTER_ADMIN,
    ("DELETE", "/-/lost-archives/{sha256}"): OPERATOR,
    ("GET", "/-/links"): CLUSTER_ADMIN,
    ("GET", "/-/links/{node}/rates"): CLUSTER_ADMIN,
    ("GET", "/-/upgrade"): CLUSTER_ADMIN,
    ("POST", "/-/upgrade/finalize"): CLUSTER_ADMIN,
    ("GET", "/scrub"): CLUSTER_ADMIN,
    ("POST", "/scrub"): CLUSTER_ADMIN,
    ("POST", "/scrub/{owner}/{repo}"): CLUSTER_ADMIN,
    ("GET", "/repair/{owner}/{repo}"): CLUSTER_ADMIN,
    ("POST", "/repair/{owner}/{repo}"): CLUSTER_ADMIN,
    ("GET", "/drill/isolation"): CLUSTER_ADMIN,
    ("PUT", "/drill/isolation"): CLUSTER_ADMIN,
    ("DELETE", "/drill/isolation"): CLUSTER_ADMIN,
    ("GET", "/-/stranded"): CLUSTER_ADMIN,
    ("GET", "/-/stored/{owner}/{repo}"): CLUSTER_ADMIN,
    ("POST", "/-/recover"): OPERATOR,
    ("POST", "/rejoin"): OPERATOR,
    ("GET", "/-/nodes"): CLUSTER_ADMIN,
    ("POST", "/-/nodes"): OPERATOR,
    ("PATCH", "/-/nodes"): OPERATOR,
    ("PATCH", "/-/nodes/{node}"): OPERATOR,
    ("DELETE", "/-/nodes/{node}"): OPERATOR,
    ("POST", "/-/nodes/{node}/replacement"): OPERATOR,
    ("POST", "/-/invitations"): OPERATOR,
    ("POST", "/-/keys"): EVERYBODY,  # the body is signed with a member's key
    ("POST", "/-/join"): EVERYBODY,  # the body's signature proves that the sender was invited
}

GIT = {"git-upload-pack": Right.FETCH, "git-receive-pack": Right.WRITE}
"""The right that each git service requires, both for the advertisement and for the requests that
follow it."""

NOT_FORWARDED = frozenset({f"{_ONE}/voters", f"{_ONE}/outposts", f"{_ONE}/outposts/{{region}}"})
"""Routes that are never forwarded, because a node can serve them without storing the repository."""
ON_VOTERS = frozenset({f"{_ONE}/replicas", f"{_ONE}/sweep", f"{_ONE}/sweep-preview"})
"""Read routes that must run on a voter rather than on a read replica."""

PROBES = frozenset({"/livez", "/readyz", "/health", "/whoami"})
"""Routes that are not tied to a repository and are requested very often, for example by every CLI
command."""

LOGGED_PATH_LENGTH_MAX = 1000

log = structlog.get_logger(__name__)


USES_HOOK_KEY = frozenset({("GET", "/hooks"), ("POST", "/hooks/{hook}/test")})
"""These routes show whether this node's ``hook.key`` works, so no other node may answer them."""


class Authorizer:
    """Authorizes a request and stores ``by`` and ``who`` in its state.
    Every REST route depends on it."""

    def __init__(
        self,
        access: Callable[[], Access],
        rate_limiter: RateLimiter,
        routes: Mapping[tuple[str, str], Needs] = ROUTES,
    ) -> None:
        self._routes = routes
        self._access = access
        self._rate_limiter = rate_limiter

    async def __call__(self, request: Request) -> None:
        access = self._access()
        path = request.scope["route"].path
        needs = self._routes.get((request.method, path))
        if needs is None:
            raise problem(
                "forbidden",
                "The request is refused because no access rule is defined for this path.",
            )

        about_this_node = (
            needs is EVERYBODY or needs.on is On.CLUSTER or (request.method, path) in USES_HOOK_KEY
        )
        if not about_this_node:
            allow_stand_in(for_repository=needs.on is On.REPOSITORY)
        elif path.startswith("/snapshots/"):  # a backup reads the cluster, through any node
            allow_stand_in(for_repository="repo" in request.path_params)

        from_browser = "origin" in request.headers or "sec-fetch-site" in request.headers
        by = await access.credential(secret_of(authorizations(request), basic=not from_browser))
        request.state.by = by

        scope = request.scope
        what = f"{request.method} {path}"
        if needs is not EVERYBODY:
            target = needs.target(await _resolve_target(access, request, by, needs.on))
            who = await admitted(access, by, needs.right, target, scope, self._rate_limiter)
            request.state.who = who
            self._rate_limiter.count(client_of(access, who, scope))
            repository = named(request).key if "repo" in request.path_params else ""
            note(access, who, what, repository, scope, reads=request.method == "GET")
        elif path not in PROBES:
            self._rate_limiter.count(client_of(access, ANONYMOUS, scope))
            if by.operator:
                who = await visitor(access, by)
                note(access, who, what, "", scope, reads=True)
        if by.sha256:
            log_entry_of(scope).token_warning = _token_warning(access, by)


def _token_warning(access: Access, by: Credential) -> str:
    """Uses only the local records, because a probe must neither wait nor fail for a warning."""
    try:
        return expiry.warning(rules.identify(access.state, by, access.now), access.now)
    except ListUnreadable:
        return ""


async def _resolve_target(
    access: Access, request: Request, by: Credential, on: On
) -> Name | RepositoryName:
    """Returns the target on which the route requires its right.
    If it resolves a repository's name, it stores the result in the request's state."""
    path = request.scope["route"].path
    if on is On.REPOSITORY:
        found = await access.resolve(named(request), by)
        name = nearest(access, found, request.scope) if has_outpost_route(request.scope) else found
        request.state.name = name
        return name

    if path.startswith(("/scrub/", "/repair/")):
        lists = access.state.lists
        typed = named(request)
        # Alarms print ids; a name wins over an id.
        is_id = lists.get(typed.key) and not lists.holder(typed.key)
        by_name = lists.resolve(typed, access.state.detour(typed.key))
        request.state.name = typed if is_id or "id" in request.query_params else by_name
    return CLUSTER if on is On.CLUSTER else SELF


async def admitted(
    access: Access,
    by: Credential,
    right: Right,
    on: Target,
    scope: Scope,
    rate_limiter: RateLimiter,
    *,
    read: bool = False,
) -> Who:
    """Authorizes and identifies the caller. Refused requests are rate-limited by address, as the
    caller may be unknown. Set ``read`` for a request that changes nothing but requires more than
    read access.

    Raises:
        AccessRefused, Problem.
        Elsewhere: the caller is authorized, but another node stores the repository.
    """
    log_entry = log_entry_of(scope)
    key = on if isinstance(on, str) else on.key
    log_entry.repository = key if "/" in key else ""
    try:
        who = await access.require(by, right, on)
    except AccessRefused as refused:
        log_entry.account = refused.decision.who.name
        rate_limiter.count(client_of(access, ANONYMOUS, scope))
        raise
    log_entry.account = who.name
    remember_admission(scope, partial(access.require, by, right, on))

    path = getattr(scope.get("route"), "path", "")
    if log_entry.repository and path not in NOT_FORWARDED:
        posts = bool(path) and scope["method"] not in ("GET", "HEAD")
        suits_read_replica = right <= Right.READ and not posts and path not in ON_VOTERS
        await require_local(RepoId(log_entry.repository), read=read or suits_read_replica)
    return who


def note(
    access: Access,
    who: Who,
    what: str,
    repository: str,
    scope: Scope,
    *,
    reads: bool,
    kind: ReadKind | None = None,
) -> None:
    """Logs operator requests and reads of non-public repositories. Repository history does not
    record these accesses.

    A read of ``unknown`` kind is logged by ``RequestLogEntry.classify``, at the latest when the
    request ends.
    """
    if access.open:
        return
    reads_repository = reads and bool(repository)
    is_private = reads_repository and not access.state.repository(repository).public
    if who.holder != CLUSTER and not is_private:
        return

    log_entry = log_entry_of(scope)
    fields: dict[str, object] = {
        "account": who.name,
        "what": what,
        "repository": repository,
        "address": client_address(scope),
        "request_id": log_entry.request_id,
    }
    if reads_repository:
        if kind:
            fields["kind"] = kind
        if "path" in scope:
            fields["path"] = scope["path"][:LOGGED_PATH_LENGTH_MAX]
        log_entry.access = fields
    if fields.get("kind") != "unknown":
        log.info("access", **fields)


async def visitor(access: Access, credential: Credential) -> Who:
    """Identifies the caller of a route that needs no credential. Returns the credential's holder,
    or ``ANONYMOUS``.

    Raises:
        AccessRefused: the credential is invalid, or this node cannot verify it.
    """
    decision = await access.decide(credential, Right.FETCH, SELF)
    if decision.answer is Ruling.UNIDENTIFIED and credential == Credential():
        return ANONYMOUS
    if decision.answer is not Ruling.ALLOWED:
        raise AccessRefused(decision)
    return decision.who


async def sees_all(access: Access, credential: Credential) -> bool:
    """Whether the caller may see the cluster's state.
    Anonymous callers get an answer at once, even during a partition."""
    if credential == Credential() and not access.open:
        return False
    decision = await access.decide(credential, Right.ADMIN)
    return decision.answer is Ruling.ALLOWED


def is_admin(access: Access, request: Request) -> bool:
    """Whether the admitted caller is also a cluster admin."""
    return right_of(access.state, request.state.who, CLUSTER) >= Right.ADMIN


def by(request: Request) -> Credential:
    """The credential that came with this request."""
    shown: Credential = request.state.by
    return shown


def named(request: Request) -> RepositoryName:
    """Returns the repository in the URL. The path is treated as a name if the route needs a
    repository right, else as an ID."""
    resolved: RepositoryName | None = getattr(request.state, "name", None)
    return resolved or RepositoryName.parse("{owner}/{repo}".format_map(request.path_params))


def client_of(access: Access, who: Who, scope: Scope) -> str:
    """Returns the key that identifies a client for fair scheduling: its account, its repository
    token, or else its address. An open cluster does not use addresses, because all of its clients
    are anonymous and run on this machine."""
    return rules.client_of(who.name) or ("" if access.open else network_of(client_address(scope)))


def authorizations(request: Request) -> list[str]:
    """Returns the ``Authorization`` headers.
    If there are none, falls back to the token headers that GitLab tools send."""
    if given := request.headers.getlist("authorization"):
        return given
    tokens = (value for name in TOKEN_HEADERS for value in request.headers.getlist(name))
    return [f"Bearer {token}" for token in tokens if token]


def secret_of(given: Iterable[str], *, basic: bool = False) -> str:
    """Returns the secret in a request's ``Authorization`` headers, or an empty string if there is
    no such header.

    With ``basic``, the secret may also be the Basic password or user name. REST refuses Basic from
    browsers, because they send saved passwords even with cross-site requests. Every exploitable
    cross-site request can be recognized by its ``Origin``.

    Raises:
        Problem: 400 if the headers have any other form.
    """
    values = list(dict.fromkeys(given))
    if not values:
        return ""
    scheme, _, rest = values[0].strip().partition(" ")
    if len(values) == 1 and rest.strip():
        if scheme.lower() in ("bearer", "token"):
            return rest.strip()
        if basic and scheme.lower() == "basic":
            try:
                pair = b64decode(rest.strip(), validate=True)
            except ValueError:
                pass
            else:
                # The user name may be in any encoding. Only the token counts, which is ASCII.
                user, _, password = pair.decode(errors="replace").partition(":")
                user_is_token = user.startswith("gqt_") and len(user) > len(password)
                if password == "x-oauth-basic" or user_is_token:
                    password = ""
                return password or user or " "
    raise problem(
        "bad-header",
        "Invalid Authorization header: send exactly one, in the form Authorization: Bearer TOKEN.",
    )


def refusal(decision: Decision) -> Problem:
    """Converts a refusal to an error response.
    If the client may not read a repository, the repository is reported absent."""
    reason = f"{decision.reason[:1].upper()}{decision.reason[1:]}."
    match decision.answer:
        case Ruling.UNIDENTIFIED:
            return problem("unauthenticated", reason, **code_field(code_of(decision.reason)))
        case Ruling.HIDDEN:
            return problem("repository-absent", reason)
        case Ruling.UNKNOWN:
            return problem("access-unknown", reason)
        case _:
            return problem("forbidden", reason)
