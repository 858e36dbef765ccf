"""Verifies company and CI logins (``access/credentials/logins.py``), and loads their issuers'
signing keys.

The node contacts only the issuer URLs in ``node.toml``, and the URLs that those issuers publish. If
it lacks the keys, it reports that it cannot verify the login instead of refusing it, because git
forgets a login that was refused.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec
import structlog

from node.common.ports.system import Clock
from node.common.tasks import Tasks
from node.config import Issuer
from node.protocol.model.times import Now
from node.records.access.credentials import logins
from node.records.access.rules import Credential
from node.service.access.issuer_http import (
    FAILURES,
    BadAnswer,
    client_session,
    decoded,
    read,
    reason_of,
)

REFRESH_S = 600.0
KEPT_S = 24 * 3600.0
"""How long keys stay valid while the issuer does not answer."""
AGAIN_S = 60.0
"""The minimum interval between two requests to an issuer.
Clients cannot trigger requests more often."""
ANSWER_S = 5.0
"""The timeout for fetching both the discovery document and the key set."""

DISCOVERY = "/.well-known/openid-configuration"

log = structlog.get_logger()


class KeysUnknown(Exception):
    """This node could not fetch the issuer's keys, so it cannot tell whether a key exists."""


class KeyAbsent(logins.BadSignature):
    """Even a fresh download of the issuer's key set lacks the key that a JWT names."""


class Metadata(msgspec.Struct):
    """OpenID Connect Discovery 1.0, section 3."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str | None = None
    token_endpoint: str | None = None
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: tuple[str, ...] | None = None
    id_token_signing_alg_values_supported: object = None
    claims_supported: object = None

    @property
    def signs_with_secret(self) -> bool:
        """Whether the issuer offers to sign ID tokens with the client secret.
        Such an issuer may publish no key."""
        offered = self.id_token_signing_alg_values_supported
        return isinstance(offered, list) and any(
            name in offered for name in logins.SECRET_ALGORITHMS
        )


class _KeySet(msgspec.Struct):
    """RFC 7517, section 5."""

    keys: list[dict[str, Any]]


class Issuers:
    """Verifies logins from all configured issuers."""

    def __init__(self, issuers: Iterable[Issuer], clock: Clock, tasks: Tasks) -> None:
        """``tasks`` owns the key downloads, and cancels them at shutdown."""
        self._by_url = {
            issuer.url: (issuer, IssuerKeys(issuer, clock, tasks)) for issuer in issuers
        }

    async def metadata(self, issuer: Issuer) -> Metadata:
        """Returns the issuer's discovery document. Raises ``KeysUnknown``."""
        return await self._by_url[issuer.url][1].metadata()

    async def credential(
        self, secret: str, now: Now, *, id_token_of: Issuer | None = None
    ) -> Credential:
        """Verifies a JWT and returns its credential.
        If ``id_token_of`` is set, the JWT must be an ID token of that issuer."""
        claimed = logins.claimed(secret)
        if claimed is None:
            return Credential(flaw="invalid token or login: make sure to copy all of it")
        if not isinstance(claimed.issuer, str) or claimed.issuer not in self._by_url:
            return Credential(
                flaw="the issuer of this login is not in this node's configuration: use a token"
            )
        issuer, keys = self._by_url[id_token_of.url if id_token_of else claimed.issuer]
        try:
            await keys.check_signature(secret, claimed, fetched=bool(id_token_of))
        except KeysUnknown:
            return Credential(
                unsure=(
                    f"this node does not have the keys of {issuer.name} now: try again in a minute"
                )
            )
        except KeyAbsent:
            return Credential(
                flaw=f"this login was not signed with a current key of {issuer.name}: sign in again"
            )
        except logins.BadSignature as error:
            return logins.refused(issuer.name, error)
        audience = issuer.client_id if id_token_of else issuer.audience
        return logins.credential(
            secret, issuer.name, issuer.url, audience, now, any_lifetime=bool(id_token_of)
        )

    async def signed_claims(
        self, token: str, now: Now, *, for_client_of: Issuer | None = None
    ) -> Mapping[str, Any]:
        """Verifies a JWT that only carries claims, and returns them. Any configured issuer may have
        signed it, unless it is a UserInfo response, which ``for_client_of`` must have signed for
        this client. Raises ``BadAnswer``."""
        claimed = logins.claimed(token)
        if claimed is None:
            raise BadAnswer("the claims are neither JSON nor a signed JWT")
        url = for_client_of.url if for_client_of else str(claimed.issuer)
        if url not in self._by_url:
            raise BadAnswer(
                f"the claims come from {url[:200]!r}, which is not among the issuers in node.toml"
            )
        issuer, keys = self._by_url[url]
        try:
            await keys.check_signature(token, claimed, fetched=bool(for_client_of))
        except (KeysUnknown, logins.BadSignature) as error:
            raise BadAnswer(
                f"the claims are not signed with a known key of {issuer.name}"
            ) from error
        audience = claimed.claims.get("aud", issuer.client_id)
        audiences = audience if isinstance(audience, list) else [audience]
        if for_client_of and (
            claimed.issuer not in (None, url) or issuer.client_id not in audiences
        ):
            raise BadAnswer("the claims were not issued for this client")
        if logins.has_ended(claimed.claims, now):
            raise BadAnswer("the claims have expired")
        return claimed.claims


class IssuerKeys:
    """The keys and the discovery document of one issuer, loaded on demand."""

    def __init__(self, issuer: Issuer, clock: Clock, tasks: Tasks) -> None:
        self._issuer = issuer
        self._clock = clock
        self._tasks = tasks
        self._keys: logins.Keys = ()
        self._metadata: Metadata | None = None
        self._loaded_at = self._tried_at = float("-inf")
        self._loading: asyncio.Task[None] | None = None

    async def check_signature(self, token: str, claimed: logins.Claimed, *, fetched: bool) -> None:
        """Raises ``BadSignature`` or ``KeysUnknown``.
        ``fetched`` means that this node got the JWT from the issuer itself."""
        if fetched and self._issuer.client_secret and claimed.algorithm in logins.SECRET_ALGORITHMS:
            key = logins.secret_key(self._issuer.client_secret, claimed.algorithm)
            return logins.check_signature(token, claimed.algorithm, [key])
        if claimed.algorithm not in logins.ALGORITHMS:
            raise logins.BadSignature(logins.NOT_ALLOWED)
        asked_at = self._clock.now()
        if asked_at - self._loaded_at > REFRESH_S:
            await self._load()
        try:
            return self._check(token, claimed)
        except logins.BadSignature:
            if claimed.key_id and any(key.key_id == claimed.key_id for key in self._keys):
                raise
        await self._load()  # no known key id rules out that the issuer has a new key
        if self._loaded_at < asked_at:
            raise KeysUnknown
        return self._check(token, claimed)

    def _check(self, token: str, claimed: logins.Claimed) -> None:
        if self._clock.now() - self._loaded_at > KEPT_S:
            raise KeysUnknown
        keys = logins.named(self._keys, claimed.key_id)
        if not keys:
            raise KeyAbsent
        logins.check_signature(token, claimed.algorithm, keys)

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
                self._metadata, self._keys = await _discover(self._issuer)
            self._loaded_at = now
        except FAILURES as error:
            log.warning(
                "keys of an issuer not loaded", issuer=self._issuer.name, reason=reason_of(error)
            )
        finally:
            self._loading = None


async def _discover(issuer: Issuer) -> tuple[Metadata, logins.Keys]:
    url = issuer.url
    discovery = issuer.url.rstrip("/") + DISCOVERY
    async with client_session() as session:
        metadata = decoded(discovery, await read(session, discovery), Metadata)
        if metadata.issuer != url:
            raise BadAnswer(
                f"{url} identifies itself as {metadata.issuer!r}: if that is correct, "
                "use it as the issuer's url"
            )
        key_set = decoded(metadata.jwks_uri, await read(session, metadata.jwks_uri), _KeySet)
    keys = await asyncio.to_thread(logins.usable, key_set.keys)
    if not keys and not (issuer.client_secret and metadata.signs_with_secret):
        raise BadAnswer(f"{metadata.jwks_uri} has no usable key")
    return metadata, keys
