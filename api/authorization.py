"""Checks a client's credential against the right that a route or git path requires.

``node/records/access/rules.py`` makes the decision; this file only translates HTTP. The decision
comes before a body is read or a repository is looked up. No route can be declared without its
``Needs``. Messages between nodes bypass this check: they are signed, and ``broker/codec.py``
refuses every other sender.
"""

from base64 import b64decode
from collections.abc import Callable, Iterable
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

import structlog
from fastapi import Request
from starlette.types import Scope

from api.outpost_routing import nearest
from api.problems import Problem, code_field, problem
from api.rate_limiter import RateLimiter
from api.readmission import remember_admission
from api.request_log import TOKEN_HEADERS, ReadKind, client_address, log_entry_of
from node.common.ports.errors import ListUnreadable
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
    AccessRefused,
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
    takes_name_or_id: bool = False
    """Whether the path of a route for the cluster may hold a repository's name, as well as its ID.
    The query parameter ``id`` then says that it holds the ID."""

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


class Served(Enum):
    """Which node may answer a route."""

    AS_USUAL = auto()
    """A read of a repository runs on a node with a copy, and a write on a voter. A route for the
    cluster or for everybody is about the node that was asked."""
    BY_VOTER = auto()
    """A read that a read replica cannot answer."""
    BY_NEAREST_COPY = auto()
    """An outpost may answer in place of the home repository."""
    WITHOUT_COPY = auto()
    """The node that was asked needs no copy of the repository."""
    BY_THIS_NODE = auto()
    """The answer is about the node that was asked, so no other may stand in for it."""
    BY_ANY_NODE = auto()
    """A route for the cluster that is not about the node that was asked."""


GIT = {"git-upload-pack": Right.FETCH, "git-receive-pack": Right.PROPOSE}
"""The right that each git service requires, both for the advertisement and for the requests that
follow it. A push needs ``WRITE`` too, unless it is to a proposal."""

PROBES = frozenset({"/livez", "/readyz", "/health", "/whoami"})
"""Routes that are not tied to a repository and are requested very often, for example by every CLI
command."""

LOGGED_PATH_LENGTH_MAX = 1000

log = structlog.get_logger(__name__)


class Authorizer:
    """Authorizes a request to REST or to GitHub's API, and stores ``by`` and ``who`` in its
    state."""

    def __init__(self, access: Callable[[], Access], rate_limiter: RateLimiter) -> None:
        self._access = access
        self._rate_limiter = rate_limiter

    async def __call__(self, request: Request, needs: Needs, served: Served) -> None:
        access = self._access()
        about_this_node = (
            needs is EVERYBODY or needs.on is On.CLUSTER or served is Served.BY_THIS_NODE
        )
        if not about_this_node:
            allow_stand_in(for_repository=needs.on is On.REPOSITORY)
        elif served is Served.BY_ANY_NODE:
            allow_stand_in(for_repository="repo" in request.path_params)

        from_browser = "origin" in request.headers or "sec-fetch-site" in request.headers
        by = await access.credential(secret_of(authorizations(request), basic=not from_browser))
        request.state.by = by

        scope = request.scope
        path = scope["route"].path
        what = f"{request.method} {path}"
        reads = request.method == "GET"
        if needs is not EVERYBODY:
            target = needs.target(await _resolve_target(access, request, by, needs, served))
            who = await _require(access, by, needs.right, target, scope, self._rate_limiter)
            if needs.on is On.REPOSITORY and served is not Served.WITHOUT_COPY:
                needs_voter = not reads or needs.right > Right.READ or served is Served.BY_VOTER
                await require_local(named(request).key, read=not needs_voter)
            request.state.who = who
            self._rate_limiter.count(client_of(access, who, scope))
            repository = named(request).key if "repo" in request.path_params else ""
            note(access, who, what, repository, scope, reads=reads)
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
    access: Access, request: Request, by: Credential, needs: Needs, served: Served
) -> Name | RepositoryName:
    """Returns the target on which the route requires its right.
    If it resolves a repository's name, it stores the result in the request's state."""
    if needs.on is On.REPOSITORY:
        name = await access.resolve(named(request), by)
        if served is Served.BY_NEAREST_COPY:
            name = nearest(access, name, request.scope)
        request.state.name = name
        return name

    if needs.takes_name_or_id:
        lists = access.state.lists
        typed = named(request)
        # Alarms print ids; a name wins over an id.
        is_id = lists.get(typed.key) and not lists.holder(typed.key)
        by_name = lists.resolve(typed, access.state.detour(typed.key))
        request.state.name = typed if is_id or "id" in request.query_params else by_name
    return CLUSTER if needs.on is On.CLUSTER else SELF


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
    """Authorizes and identifies a git or LFS client. Set ``read`` for a request that changes
    nothing but requires more than read access.

    Raises:
        AccessRefused, Problem.
        Elsewhere: the caller is authorized, but another node stores the repository.
    """
    who = await _require(access, by, right, on, scope, rate_limiter)
    repository = log_entry_of(scope).repository
    if repository:
        await require_local(RepoId(repository), read=read or right <= Right.READ)
    return who


async def _require(
    access: Access,
    by: Credential,
    right: Right,
    on: Target,
    scope: Scope,
    rate_limiter: RateLimiter,
) -> Who:
    """Refused requests are rate-limited by address, as the caller may be unknown."""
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
