"""Verifies company and CI logins (``access/logins.py``), and loads their issuers' signing keys.

The node contacts only the issuer URLs in ``node.toml``, and the URLs that those issuers publish. If it lacks the keys, it
reports that it cannot verify the login instead of refusing it, because git forgets a login that was refused.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar

import aiohttp
import msgspec
import structlog
from jwt import PyJWK

from node.access import logins
from node.access.rules import Credential
from node.common.tasks import Tasks
from node.config import Issuer, is_protected
from node.ports.system import Clock
from node.protocol.model.times import Now

REFRESH_S = 600.0
KEPT_S = 24 * 3600.0
"""How long keys stay valid while the issuer does not answer."""
AGAIN_S = 60.0
"""The minimum interval between two requests to an issuer. Clients cannot trigger requests more often."""
ANSWER_S = 5.0
"""The timeout for fetching both the discovery document and the key set."""
ANSWER_BYTES_MAX = 64 * 1024

DISCOVERY = "/.well-known/openid-configuration"

log = structlog.get_logger()

_T = TypeVar("_T")


class KeysUnknown(Exception):
    """This node could not fetch the issuer's keys, so it cannot tell whether a key exists."""


class BadAnswer(Exception):
    """An issuer's answer cannot be used."""


class Metadata(msgspec.Struct):
    """OpenID Connect Discovery 1.0, section 3."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str | None = None
    token_endpoint: str | None = None
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: tuple[str, ...] | None = None


class _KeySet(msgspec.Struct):
    """RFC 7517, section 5."""

    keys: list[dict[str, Any]]


class Issuers:
    """Verifies logins from all configured issuers."""

    def __init__(self, issuers: Iterable[Issuer], clock: Clock, tasks: Tasks) -> None:
        """``tasks`` owns the key downloads, and cancels them at shutdown."""
        self._by_url = {issuer.url: (issuer, IssuerKeys(issuer, clock, tasks)) for issuer in issuers}

    async def metadata(self, issuer: Issuer) -> Metadata:
        """Returns the issuer's discovery document. Raises ``KeysUnknown``."""
        return await self._by_url[issuer.url][1].metadata()

    async def credential(self, secret: str, now: Now, *, id_token_of: Issuer | None = None) -> Credential:
        """Verifies a JWT and returns its credential. If ``id_token_of`` is set, the JWT must be an ID token of that issuer."""
        claimed = logins.claimed(secret)
        if claimed is None:
            return Credential(flaw="invalid token or login: make sure to copy all of it")
        if not isinstance(claimed.issuer, str) or claimed.issuer not in self._by_url:
            return Credential(flaw="the issuer of this login is not in this node's configuration: use a token")
        issuer, keys = self._by_url[id_token_of.url if id_token_of else claimed.issuer]
        try:
            key = await keys.find(claimed.key_id)
        except KeysUnknown:
            return Credential(unsure=f"this node does not have the keys of {issuer.name} now: try again in a minute")
        if key is None:
            return Credential(flaw=f"this login was not signed with a current key of {issuer.name}: sign in again")
        audience = issuer.client_id if id_token_of else issuer.audience
        return logins.credential(secret, issuer.name, issuer.url, audience, key, now)


class IssuerKeys:
    """The keys and the discovery document of one issuer, loaded on demand."""

    def __init__(self, issuer: Issuer, clock: Clock, tasks: Tasks) -> None:
        self._issuer = issuer
        self._clock = clock
        self._tasks = tasks
        self._keys: logins.Keys = {}
        self._metadata: Metadata | None = None
        self._loaded_at = self._tried_at = float("-inf")
        self._loading: asyncio.Task[None] | None = None

    async def find(self, key_id: str) -> PyJWK | None:
        """Return the key, or ``None`` if even a fresh download of the key set lacks it. Raises ``KeysUnknown``."""
        asked_at = self._clock.now()
        if key_id not in self._keys or asked_at - self._loaded_at > REFRESH_S:
            await self._load()
        key = self._keys.get(key_id)
        if self._clock.now() - self._loaded_at > KEPT_S or (key is None and self._loaded_at < asked_at):
            raise KeysUnknown
        return key

    async def metadata(self) -> Metadata:
        if self._clock.now() - self._loaded_at > REFRESH_S:
            await self._load()
        if self._metadata is None:
            raise KeysUnknown
        return self._metadata

    async def _load(self) -> None:
        """Fetch the keys, at most once per ``AGAIN_S``. Concurrent callers share one request."""
        now = self._clock.now()
        if self._loading is None and now - self._tried_at >= AGAIN_S:
            self._tried_at = now
            self._loading = self._tasks.spawn(self._fetch(now))
        if self._loading is not None:
            await asyncio.shield(self._loading)

    async def _fetch(self, now: float) -> None:
        try:
            async with asyncio.timeout(ANSWER_S):
                self._metadata, self._keys = await _discover(self._issuer.url)
            self._loaded_at = now
        except (BadAnswer, aiohttp.ClientError, OSError, ValueError) as error:  # TimeoutError is an OSError
            log.warning("keys of an issuer not loaded", issuer=self._issuer.name, reason=str(error) or "no answer in time")
        finally:
            self._loading = None


async def _discover(url: str) -> tuple[Metadata, logins.Keys]:
    async with client_session() as session:
        metadata = await read_json(session, url.rstrip("/") + DISCOVERY, Metadata)
        if metadata.issuer != url:
            raise BadAnswer(f"{url} identifies itself as {metadata.issuer!r}: if that is correct, use it as the issuer's url")
        keys = logins.usable((await read_json(session, metadata.jwks_uri, _KeySet)).keys)
    if not keys:
        raise BadAnswer(f"{metadata.jwks_uri} has no usable key")
    return metadata, keys


def client_session() -> aiohttp.ClientSession:
    """Returns a session without decompression, because a small response could expand into a large one."""
    return aiohttp.ClientSession(auto_decompress=False, headers={"Accept-Encoding": "identity"})


async def read_json(
    session: aiohttp.ClientSession, url: str, kind: type[_T], headers: Mapping[str, str] | None = None, form: str | None = None
) -> _T:
    """Sends a GET, or a POST of ``form``. An error response to a POST is decoded too, as OAuth puts the reason in the body."""
    if not is_protected(url):
        raise BadAnswer(f"{url} does not begin with https://")
    async with session.request("POST" if form else "GET", url, headers=headers, data=form, allow_redirects=False) as response:
        if response.status not in ((200, 400, 401) if form else (200,)):
            raise BadAnswer(f"{url} answered {response.status}")
        body = bytearray()
        async for piece in response.content.iter_any():
            body += piece
            if len(body) > ANSWER_BYTES_MAX:
                raise BadAnswer(f"the response from {url} has more than {ANSWER_BYTES_MAX} bytes")
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise BadAnswer(f"{url}: {error}") from error
