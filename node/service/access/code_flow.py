"""The client's side of OpenID Connect's authorization code flow, with PKCE (RFC 7636), a state and
a nonce.

oauthlib builds the requests, and ``issuers.py`` verifies the ID token. Errors include only the
issuer's error code, never its free text, which could repeat the client secret.

A sign-in that confirms a form asks the issuer to authenticate the person again. What it proves
depends on the issuer:

- With ``auth_time``, it proves an authentication during this attempt. An unattended browser is then
  not enough.
- Google and Dex (up to 2.45) send none. Google only asks which account to use, and Dex passes the
  person to its connector. The nonce and PKCE still prove that this browser can sign in at the
  issuer now. That defeats a stolen session cookie of ours, but neither a person at the unattended
  browser, nor a thief who also has the issuer's cookies.

Whoever controls the browser can remove ``max_age`` from the request, and some issuers then omit
``auth_time``. So the weaker proof is refused for an issuer that advertises the claim, or has sent
it to this cluster (``service/sign_in/auth_time.py``). An issuer that sends it only on request, and
does not advertise it, is recognized only after the first confirmation.
"""

import asyncio
import re
import secrets
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote_plus, urlsplit

import aiohttp
import jwt
import structlog
from oauthlib.oauth2 import WebApplicationClient

from node.config import Issuer
from node.config.urls import is_protected
from node.protocol.model.times import Now
from node.records.access.credentials import logins
from node.records.access.rules import Login
from node.service.access.claims import ClaimSources, ClaimWithheld
from node.service.access.issuer_http import FAILURES, client_session, decoded, read, reason_of
from node.service.access.issuers import Issuers, KeysUnknown, Metadata

REDEEM_S = 10.0
"""The timeout for exchanging an authorization code for tokens, including the requests for further
claims."""
BACKDATED_S = 300
"""How far an issuer may backdate the timestamps of an ID token, as Entra ID does."""
ASSERTION_S = 300
"""The lifetime of a JWT with which the client authenticates."""

Fields = Mapping[str, Any]
"""The fields of a URL query, of a response from the issuer, or of a token's claims."""

_ERROR_CODE = re.compile(r"[a-z_]{1,40}")

log = structlog.get_logger()


class SignInRefused(Exception):
    """A sign-in has failed. The message tells the user what to do."""


class SignInUnavailable(SignInRefused):
    """A sign-in has failed because of the issuer or the cluster, and a later attempt may
    succeed."""


class Attempt(NamedTuple):
    """The state of a sign-in in progress.
    The browser stores this state, so any node can complete the sign-in."""

    issuer: str
    redirect_uri: str
    state: str
    """A random value, after the time at which the attempt started."""
    nonce: str
    verifier: str

    @property
    def started_at_s(self) -> float:
        return float(self.state.partition(".")[0])


async def start(
    issuers: Issuers, issuer: Issuer, redirect_uri: str, now: Now, *, again: bool
) -> tuple[Attempt, str]:
    """Returns a new attempt and the URL of the issuer's sign-in page.
    ``again`` asks the issuer to ignore its session."""
    endpoint = urlsplit((await _metadata(issuers, issuer)).authorization_endpoint or "")
    client = WebApplicationClient(issuer.client_id)
    state = f"{now.latest_ms // 1000}.{secrets.token_urlsafe()}"
    attempt = Attempt(
        issuer.name, redirect_uri, state, secrets.token_urlsafe(), secrets.token_urlsafe(48)
    )
    url = client.prepare_request_uri(
        # Oauthlib accepts only https, but an issuer on loopback may use http.
        endpoint._replace(scheme="https").geturl(),
        redirect_uri,
        issuer.scopes,
        attempt.state,
        client.create_code_challenge(attempt.verifier, "S256"),
        "S256",
        nonce=attempt.nonce,
        prompt="login" if again else None,
        max_age="0" if again else None,
    )
    return attempt, endpoint._replace(query=urlsplit(url).query).geturl()


async def finish(
    issuers: Issuers,
    issuer: Issuer,
    attempt: Attempt,
    query: Fields,
    now: Now,
    *,
    needed: Callable[[Login], Iterable[str]],
) -> tuple[Login, Fields, str]:
    """Redeems the code in the callback's ``query``. Returns the verified login, the ID token's
    claims with those that ``needed`` names, and the verified address if the scopes ask for one."""
    if attempt.issuer != issuer.name or not secrets.compare_digest(
        query.get("state", "").encode(), attempt.state.encode()
    ):
        raise SignInRefused(
            "this response does not belong to the last sign-in started in this browser: "
            "sign in again"
        )
    # Keycloak may omit iss (RFC 9207) although it advertises it. Each issuer has its own redirect
    # URI, which prevents mix-ups.
    if query.get("iss", issuer.url) != issuer.url:
        raise SignInRefused(f"this response does not come from {issuer.name}: sign in again")
    if "error" in query or not query.get("code"):
        raise SignInRefused(f"{issuer.name} did not sign you in ({_error_code(query)})")
    metadata = await _metadata(issuers, issuer)
    try:
        async with asyncio.timeout(REDEEM_S), client_session() as session:
            tokens = await _redeem(session, issuer, metadata, attempt, query["code"], now)
            login, claims = await _verify(issuers, issuer, attempt, str(tokens["id_token"]), now)
            access_token = str(tokens.get("access_token"))
            sources = ClaimSources(
                session=session,
                issuers=issuers,
                issuer=issuer,
                id_token=claims,
                access_token=access_token,
                userinfo_endpoint=metadata.userinfo_endpoint,
                now=now,
            )
            further = {name: await _claim(sources, name) for name in needed(login)}
            address = await sources.verified_address() if "email" in issuer.scopes.split() else ""
            return login, {**claims, **further}, address
    except FAILURES as error:
        raise SignInUnavailable(
            f"could not complete the sign-in with {issuer.name} ({reason_of(error)}): try again"
        ) from error


async def _metadata(issuers: Issuers, issuer: Issuer) -> Metadata:
    try:
        metadata = await issuers.metadata(issuer)
        usable = all(
            is_protected(url or "")
            for url in (metadata.authorization_endpoint, metadata.token_endpoint)
        )
    except KeysUnknown:
        raise SignInUnavailable(
            f"this node cannot load the settings of {issuer.name}: try again in a minute"
        ) from None
    except ValueError:
        usable = False
    if not usable:
        raise SignInUnavailable(
            f"{issuer.name} publishes no https:// endpoints for sign-in: ask an operator"
        )
    return metadata


async def _redeem(
    session: aiohttp.ClientSession,
    issuer: Issuer,
    metadata: Metadata,
    attempt: Attempt,
    code: str,
    now: Now,
) -> Fields:
    """Exchanges the code for tokens. An issuer does not publish which authentication method a
    client is registered with, so this function tries each method that the issuer supports."""
    url = metadata.token_endpoint or ""
    tokens = dict[str, Any]()
    for headers, fields in _authentications(issuer, metadata, now):
        body = WebApplicationClient(issuer.client_id).prepare_request_body(
            code,
            attempt.redirect_uri,
            include_client_id=not headers,
            code_verifier=attempt.verifier,
            **fields,
        )
        form = {"Content-Type": "application/x-www-form-urlencoded", **headers}
        tokens = decoded(
            url, await read(session, url, form, body, (200, 400, 401, 403)), dict[str, Any]
        )
        if tokens.get("error") not in ("invalid_client", "unauthorized_client"):
            break
    if tokens.get("error") or not tokens.get("id_token"):
        advice = (
            "sign in again"
            if tokens.get("error") == "invalid_grant"
            else "ask an operator to check the client's settings"
        )
        raise SignInRefused(f"{issuer.name} issued no ID token ({_error_code(tokens)}): {advice}")
    return tokens


def _authentications(
    issuer: Issuer, metadata: Metadata, now: Now
) -> Iterator[tuple[dict[str, str], dict[str, str]]]:
    """Yields the headers and form fields of each way to authenticate the client (OpenID Connect
    Core 1.0, section 9)."""
    client = issuer.client_id
    secret = issuer.client_secret
    if not secret:
        yield {}, {}
        return
    methods = metadata.token_endpoint_auth_methods_supported or (
        "client_secret_basic",
        "client_secret_post",
    )
    asserts = "client_secret_jwt" in methods and len(secret.encode()) >= 32  # RFC 7518, section 3.2
    if "client_secret_basic" in methods:
        pair = f"{quote_plus(client)}:{quote_plus(secret)}"  # RFC 6749, section 2.3.1
        yield {"Authorization": f"Basic {b64encode(pair.encode()).decode()}"}, {}
    if "client_secret_post" in methods or not (asserts or "client_secret_basic" in methods):
        yield {}, {"client_secret": secret}
    # Editions of the standard differ on this.
    for audience in (issuer.url, metadata.token_endpoint) if asserts else ():
        times = {"iat": now.best_ms // 1000, "exp": now.best_ms // 1000 + ASSERTION_S}
        claims = {
            "iss": client,
            "sub": client,
            "aud": audience,
            "jti": secrets.token_urlsafe(),
            **times,
        }
        kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
        yield (
            {},
            {
                "client_assertion_type": kind,
                "client_assertion": jwt.encode(claims, logins.secret_key(secret, "HS256")),
            },
        )


async def _verify(
    issuers: Issuers, issuer: Issuer, attempt: Attempt, id_token: str, now: Now
) -> tuple[Login, Fields]:
    """Validates an ID token (OpenID Connect Core 1.0, section 3.1.3.7)."""
    if id_token.count(".") == 4:
        raise SignInRefused(
            f"{issuer.name} encrypted the ID token: "
            "ask an operator to turn that off for this client"
        )
    by = await issuers.credential(id_token, now, id_token_of=issuer)
    claimed = logins.claimed(id_token)
    if by.login is None or claimed is None:
        raise SignInUnavailable(by.unsure) if by.unsure else SignInRefused(by.flaw)
    if claimed.claims.get("nonce") != attempt.nonce or claimed.claims.get("azp") not in (
        None,
        issuer.client_id,
    ):
        raise SignInRefused(
            f"{issuer.name} issued this ID token for another sign-in: sign in again"
        )
    return by.login, claimed.claims


async def advertises_auth_time(issuers: Issuers, issuer: Issuer) -> bool:
    offered = (await _metadata(issuers, issuer)).claims_supported
    return isinstance(offered, list) and "auth_time" in offered


def check_auth_time(issuer: Issuer, attempt: Attempt, claims: Fields, now: Now) -> None:
    """Requires an authentication during the attempt."""
    at_s = claims.get("auth_time")
    if not isinstance(at_s, int | float):
        problem = f"{issuer.name} did not say when you signed in"
        raise SignInRefused(
            f"nothing was confirmed, because {problem}: "
            "ask an operator to add auth_time to its ID tokens"
        )
    since_s = min(attempt.started_at_s, max(claims["iat"], attempt.started_at_s - BACKDATED_S))
    if not since_s - logins.CLOCKS_S <= at_s <= now.latest_ms / 1000 + logins.CLOCKS_S:
        raise SignInRefused(
            f"nothing was confirmed, because {issuer.name} reused an earlier sign-in: "
            "sign out there, and try again"
        )


async def _claim(sources: ClaimSources, name: str) -> object:
    try:
        return await sources.claim(name)
    except ClaimWithheld as error:
        issuer = sources.issuer.name
        subject = sources.id_token["sub"]
        log.warning(
            "claim of an issuer not read",
            issuer=issuer,
            subject=subject,
            claim=name,
            advice=str(error),
        )
        problem = (
            f"{issuer} left the claim {name} out of your login, "
            "so your account and groups are unchanged"
        )
        raise SignInRefused(f"{problem}: ask an operator to {error}") from error


def _error_code(answer: Fields) -> str:
    code = str(answer.get("error", ""))
    return code if _ERROR_CODE.fullmatch(code) else "no reason given"
