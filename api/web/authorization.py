"""The web UI's authorizer: identifies the viewer, checks permissions, and reads the repository.

As for git and REST, ``node/records/access/rules.py`` decides on every request, before any cache is
used. Only this authorizer accepts the session cookie.
"""

import asyncio
from time import monotonic

from cachetools import FIFOCache

from api.authorization import EVERYBODY, Needs, On, authorizations, client_of, note, secret_of
from api.freshness import freshness_of
from api.incomplete import require_complete
from api.problems import problem
from api.rate_limiter import RateLimiter
from api.request_log import client_address, log_entry_of
from api.web import cluster, manual
from api.web.account import mail
from api.web.account.sign_in import COOKIE
from api.web.addresses import Address
from api.web.browse import downloads
from api.web.page_request import NotFound, PageRequest
from api.web.pushes import pushes
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.names import BadRepositoryName, RepositoryName
from node.records.access.rules import (
    ANONYMOUS,
    CLUSTER,
    SELF,
    AccessRefused,
    Credential,
    Right,
    Ruling,
)
from node.service.read.reads import Consistency
from node.service.routing import allow_stand_in, require_local

MAJORITY_S = 0.3
"""How long a page waits for a majority.
After the timeout, the page shows this node's local data with a notice."""
WATCHING_S = 60.0
"""An operator's visits to the cluster page are logged only once per interval, because that page
reloads every 2 s."""

Watchers = FIFOCache[tuple[str, str], float]
"""Maps an operator's name and address to the time of the last logged visit."""


async def admit(
    req: PageRequest, address: Address | None, rate_limiter: RateLimiter, watchers: Watchers
) -> None:
    """Authorizes and fills in ``req``.
    Raises ``NotFound``, ``AccessRefused``, ``ReadRefused``, ``Busy``, ``Problem``."""
    access = req.service.access
    scope = req.request.scope
    # A mail program sends no origin. That route ignores the session, and needs its own token.
    if req.request.method == "POST" and not (address and address.answer is mail.unsubscribe):
        _check_origin(req)
    if address is not None and address.answer not in (cluster.show, manual.show):
        allow_stand_in(for_repository=address.needs.on is On.REPOSITORY)

    await _identify(req, address)
    req.client = client_of(access, req.who, scope)
    log_entry_of(scope).account = req.who.name
    rate_limiter.count(req.client)

    # An open cluster has no access records.
    if address is None or (access.open and scope["path"].startswith("/-/admin/")):
        raise NotFound
    needs = address.needs
    right = needs.right
    if needs.on is On.REPOSITORY:
        await _open(req, needs)
        if right < Right.ADMIN and address.answer is not pushes.of_repository:
            require_complete(req.register)
    elif right is not Right.NONE:
        await access.require(req.by, right, CLUSTER if needs.on is On.CLUSTER else SELF)

    if address.answer is downloads.archive and not req.signed_in:
        rate_limiter.count_anonymous_archive(req.client)
    if address.answer is cluster.show and _is_repeat_visit(req, watchers):
        return
    repository = req.found.repository if req.found else ""
    what = f"page {address.answer.__name__}"
    note(access, req.who, what, repository, scope, reads=req.request.method != "POST")


def _is_repeat_visit(req: PageRequest, watchers: Watchers) -> bool:
    """Whether the viewer is an operator whose visit to the cluster page was logged recently."""
    if not req.by.operator:
        return False
    key = (req.who.name, client_address(req.request.scope))
    now = monotonic()
    if key in watchers and now - watchers[key] < WATCHING_S:
        return True
    watchers[key] = now
    return False


async def _identify(req: PageRequest, address: Address | None) -> None:
    """Identifies the viewer. An invalid session token makes the viewer anonymous.
    An invalid token in a header is refused."""
    access = req.service.access
    request = req.request
    secret = ""
    if address and address.for_programs:
        secret = secret_of(authorizations(request), basic=True)
    if secret:
        by = await access.credential(secret)
    else:
        by = access.session(request.cookies.get(COOKIE, ""))

    is_for_everybody = address and address.needs is EVERYBODY
    if is_for_everybody and not (access.known or by.operator):
        return
    decision = await access.decide(by, Right.FETCH, SELF)
    if decision.answer is Ruling.ALLOWED:
        req.by = by
        req.who = decision.who
    elif decision.answer is Ruling.UNIDENTIFIED and not secret:
        req.by = Credential()
        req.who = ANONYMOUS
        req.stale_cookie = by != Credential()
    elif not is_for_everybody:
        raise AccessRefused(decision)


async def _open(req: PageRequest, needs: Needs) -> None:
    """Reads the repository.
    Access is checked first, so that a viewer without access learns nothing about the repository."""
    access = req.service.access
    try:
        name = await access.resolve(RepositoryName.parse(req.parts["repository"]), req.by)
    except BadRepositoryName:
        raise NotFound from None
    log_entry_of(req.request.scope).repository = name.key
    await require_visible(req, name)
    await require_local(name.key, read=needs.right <= Right.READ and req.request.method != "POST")

    wanted = freshness_of((), (), req.config).consistency
    # A form may find that it has nothing to do.
    if wanted is Consistency.LOCAL or req.request.method == "POST":
        wanted = Consistency.LINEARIZABLE
    try:
        async with asyncio.timeout(MAJORITY_S):
            register = await req.service.reads.read(name, wanted, client=req.client)
    except ReadUnavailable, TimeoutError:
        register = await req.service.reads.read(name, Consistency.LOCAL)
        req.old = True

    await require_visible(req, name)
    req.found = register
    await access.require(req.by, needs.right, needs.target(name.key))


async def require_visible(req: PageRequest, name: RepositoryName) -> None:
    """Raises ``NotFound`` if the viewer may not see the repository, or ``AccessRefused`` if this
    node cannot tell."""
    decision = await req.service.access.decide(req.by, Right.FETCH, name.key)
    if decision.answer is Ruling.UNKNOWN:
        raise AccessRefused(decision)
    if decision.answer is not Ruling.ALLOWED:
        raise NotFound


def _check_origin(req: PageRequest) -> None:
    if not req.is_same_origin:
        raise problem(
            "forbidden", "This form did not come from a page of this server. Nothing was changed."
        )
