"""The door of the page: who looks, whether they may, and the repository that they look at.

``node/access/rules.py`` decides, as for git and REST, at every request and before any cache. Only this door takes the cookie.
"""

import asyncio
from time import monotonic
from urllib.parse import urlsplit

from api.access import EVERYBODY, On, authorizations, client_of, note, secret_of
from api.ceiling import Ceiling
from api.problems import problem
from api.visits import visit_of
from api.web import cluster, downloads
from api.web.addresses import Address
from api.web.look import Look, Nothing
from api.web.sign_in import COOKIE
from node.access.rules import ANONYMOUS, CLUSTER, SELF, Credential, Right, Ruling
from node.latest import Latest
from node.ports.errors import AccessRefused, ReadUnavailable
from node.ports.service import Consistency
from node.protocol.names import BadRepositoryName, RepositoryName

MAJORITY_S = 0.3
"""A page waits so long for a majority. Then it shows what this node has, and says so."""
WATCHING_S = 60.0
"""The cluster's page fetches itself every 2 s. The log notes an operator who watches it once in this time."""

Watchers = Latest[tuple[str, str], float]
"""When the log last noted an operator, by name and address."""


async def admit(look: Look, address: Address | None, ceiling: Ceiling, watchers: Watchers) -> None:
    """Fills in ``look``. Raises ``Nothing``, ``AccessRefused``, ``ReadRefused``, ``Busy``, ``Problem``."""
    access, scope = look.service.access, look.request.scope
    if look.request.method == "POST":
        _check_origin(look)
    await _identify(look, address)
    look.client = client_of(access, look.who, scope)
    visit_of(scope).account = look.who.name
    ceiling.count(look.client)
    if address is None:
        raise Nothing
    right, on = address.needs
    if on is On.REPOSITORY:
        await _open(look, right)
    elif right is not Right.NONE:
        await access.require(look.by, right, CLUSTER if on is On.CLUSTER else SELF)
    if address.answer is downloads.archive and not look.signed_in:
        ceiling.count_anonymous_archive(look.client)
    if address.answer is cluster.show and _watches_on(look, watchers):
        return
    repository = look.found.repository if look.found else ""
    note(access, look.who, f"page {address.answer.__name__}", repository, scope, reads=look.request.method != "POST")


def _watches_on(look: Look, watchers: Watchers) -> bool:
    """Whether this look at the cluster needs no line of its own in the log."""
    if not look.by.operator:
        return False
    key, now = (look.who.name, look.request.client.host if look.request.client else ""), monotonic()
    if key in watchers and now - watchers[key] < WATCHING_S:
        return True
    watchers[key] = now
    return False


async def _identify(look: Look, address: Address | None) -> None:
    """A session whose token has ended is none: its browser sees what everybody sees. A wrong token is refused."""
    access, request = look.service.access, look.request
    secret = secret_of(authorizations(request), basic=True) if address and address.download else ""
    by = await access.credential(secret) if secret else access.session(request.cookies.get(COOKIE, ""))
    if address and address.needs is EVERYBODY and not (access.known or by.operator):
        return
    decision = await access.decide(by, Right.FETCH, SELF)
    if decision.answer is Ruling.ALLOWED:
        look.by, look.who = by, decision.who
    elif decision.answer is Ruling.UNIDENTIFIED and not secret:
        look.by, look.who, look.stale_cookie = Credential(), ANONYMOUS, by != Credential()
    elif not (address and address.needs is EVERYBODY):
        raise AccessRefused(decision)


async def _open(look: Look, right: Right) -> None:
    """Whoever may not see the repository learns nothing else: it is looked up only afterwards."""
    access = look.service.access
    try:
        name = RepositoryName.parse(look.parts["repository"])
    except BadRepositoryName:
        raise Nothing from None
    visit_of(look.request.scope).repository = name.key
    await may_still_see(look, name)
    try:
        async with asyncio.timeout(MAJORITY_S):
            register = await look.service.read(name, Consistency.LINEARIZABLE, client=look.client)
    except (ReadUnavailable, TimeoutError):
        register, look.old = await look.service.read(name, Consistency.LOCAL), True
    await may_still_see(look, name)
    look.found = register
    await access.require(look.by, right, name.key)


async def may_still_see(look: Look, name: RepositoryName) -> None:
    """Raises ``Nothing``, or ``AccessRefused`` if this node cannot tell."""
    decision = await look.service.access.decide(look.by, Right.FETCH, name.key)
    if decision.answer is Ruling.UNKNOWN:
        raise AccessRefused(decision)
    if decision.answer is not Ruling.ALLOWED:
        raise Nothing


def _check_origin(look: Look) -> None:
    """``SameSite`` is not enough: it takes other ports of this host for the same site, and those are other programs."""
    public, host = urlsplit(look.config.client_url), look.request.headers.get("host", "")
    own = (f"{public.scheme}://{public.netloc}", f"{public.scheme}://{host}", f"https://{host}")
    if look.request.headers.get("origin", "").lower() not in (each.lower() for each in own):
        raise problem("forbidden", "This form did not come from a page of this server. Nothing was changed.")
