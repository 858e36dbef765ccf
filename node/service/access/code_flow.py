"""The client's side of OpenID Connect's authorization code flow, with PKCE (RFC 7636), a state and a nonce.

oauthlib builds the requests, and ``issuers.py`` verifies the ID token. Errors include only the issuer's error code, never its
free text, which could repeat the client secret.
"""

import asyncio
import re
import secrets
from base64 import b64encode
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote_plus, urlsplit

import aiohttp
from oauthlib.oauth2 import WebApplicationClient

from node.access import logins
from node.access.rules import Login
from node.config import Issuer, is_protected
from node.protocol.model.times import Now
from node.service.access.issuers import BadAnswer, Issuers, KeysUnknown, Metadata, client_session, read_json

REDEEM_S = 10.0
"""The timeout for exchanging an authorization code for tokens, including the UserInfo request."""

Fields = Mapping[str, Any]
"""The fields of a URL query, of a response from the issuer, or of a token's claims."""

_ERROR_CODE = re.compile(r"[a-z_]{1,40}")


class SignInRefused(Exception):
    """A sign-in has failed. The message tells the user what to do."""


class SignInUnavailable(SignInRefused):
    """A sign-in has failed because of the issuer or the cluster, and a later attempt may succeed."""


class Attempt(NamedTuple):
    """The state of a sign-in in progress. The browser stores this state, so any node can complete the sign-in."""

    issuer: str
    redirect_uri: str
    state: str
    nonce: str
    verifier: str


async def start(issuers: Issuers, issuer: Issuer, redirect_uri: str, *, again: bool) -> tuple[Attempt, str]:
    """Returns a new attempt and the URL of the issuer's sign-in page. With ``again``, the issuer ignores its own session."""
    endpoint = urlsplit((await _metadata(issuers, issuer)).authorization_endpoint or "")
    client = WebApplicationClient(issuer.client_id)
    attempt = Attempt(issuer.name, redirect_uri, secrets.token_urlsafe(), secrets.token_urlsafe(), secrets.token_urlsafe(48))
    url = client.prepare_request_uri(
        endpoint._replace(scheme="https").geturl(),  # oauthlib accepts only https, but an issuer on loopback may use http
        redirect_uri,
        issuer.scopes,
        attempt.state,
        client.create_code_challenge(attempt.verifier, "S256"),
        "S256",
        nonce=attempt.nonce,
        prompt="login" if again else None,
    )
    return attempt, endpoint._replace(query=urlsplit(url).query).geturl()


async def finish(issuers: Issuers, issuer: Issuer, attempt: Attempt, query: Fields, now: Now) -> tuple[Login, Fields]:
    """Redeems the code in the callback's ``query``. Returns the verified login and the person's claims."""
    if attempt.issuer != issuer.name or not secrets.compare_digest(query.get("state", "").encode(), attempt.state.encode()):
        raise SignInRefused("this response does not belong to the last sign-in started in this browser: sign in again")
    if query.get("iss", issuer.url) != issuer.url:  # RFC 9207
        raise SignInRefused(f"this response does not come from {issuer.name}: sign in again")
    if "error" in query or not query.get("code"):
        raise SignInRefused(f"{issuer.name} did not sign you in ({_error_code(query)})")
    metadata = await _metadata(issuers, issuer)
    try:
        async with asyncio.timeout(REDEEM_S), client_session() as session:
            tokens = await _redeem(session, issuer, metadata, attempt, query["code"])
            login, claims = await _verify(issuers, issuer, attempt, str(tokens.get("id_token")), now)
            needed = {issuer.name_claim: issuer.create_accounts, issuer.groups_claim: issuer.groups}
            if metadata.userinfo_endpoint and any(used and claim not in claims for claim, used in needed.items()):
                headers = {"Authorization": f"Bearer {tokens.get('access_token')}"}
                more = await read_json(session, metadata.userinfo_endpoint, dict[str, Any], headers)
                if more.get("sub") != login.subject:
                    raise BadAnswer(f"{metadata.userinfo_endpoint} returned the claims of a different user")
                claims = {**more, **claims}
    except (BadAnswer, aiohttp.ClientError, OSError, ValueError) as error:  # TimeoutError is an OSError
        reason = str(error) or "no answer in time"
        raise SignInUnavailable(f"could not complete the sign-in with {issuer.name} ({reason}): try again") from error
    return login, claims


async def _metadata(issuers: Issuers, issuer: Issuer) -> Metadata:
    try:
        metadata = await issuers.metadata(issuer)
        usable = all(is_protected(url or "") for url in (metadata.authorization_endpoint, metadata.token_endpoint))
    except KeysUnknown:
        raise SignInUnavailable(f"this node cannot load the settings of {issuer.name}: try again in a minute") from None
    except ValueError:
        usable = False
    if not usable:
        raise SignInUnavailable(f"{issuer.name} publishes no https:// endpoints for sign-in: ask an operator")
    return metadata


async def _redeem(session: aiohttp.ClientSession, issuer: Issuer, metadata: Metadata, attempt: Attempt, code: str) -> Fields:
    """Exchanges the code for tokens. Sends the client secret with Basic authentication if the issuer supports that method."""
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    methods = metadata.token_endpoint_auth_methods_supported or ("client_secret_basic",)
    if basic := bool(issuer.client_secret) and "client_secret_basic" in methods:
        pair = f"{quote_plus(issuer.client_id)}:{quote_plus(issuer.client_secret)}"  # RFC 6749, section 2.3.1
        headers["Authorization"] = f"Basic {b64encode(pair.encode()).decode()}"
    body = WebApplicationClient(issuer.client_id).prepare_request_body(
        code,
        attempt.redirect_uri,
        include_client_id=not basic,
        code_verifier=attempt.verifier,
        client_secret=None if basic else issuer.client_secret or None,
    )
    tokens = await read_json(session, metadata.token_endpoint or "", dict[str, Any], headers, body)
    if "error" in tokens or "id_token" not in tokens:
        advice = "sign in again" if tokens.get("error") == "invalid_grant" else "ask an operator to check the client's settings"
        raise SignInRefused(f"{issuer.name} issued no ID token ({_error_code(tokens)}): {advice}")
    return tokens


async def _verify(issuers: Issuers, issuer: Issuer, attempt: Attempt, id_token: str, now: Now) -> tuple[Login, Fields]:
    """Validates an ID token (OpenID Connect Core 1.0, section 3.1.3.7)."""
    by, claimed = await issuers.credential(id_token, now, id_token_of=issuer), logins.claimed(id_token)
    if by.login is None or claimed is None:
        raise SignInUnavailable(by.unsure) if by.unsure else SignInRefused(by.flaw)
    if claimed.claims.get("nonce") != attempt.nonce or claimed.claims.get("azp", issuer.client_id) != issuer.client_id:
        raise SignInRefused(f"{issuer.name} issued this ID token for another sign-in: sign in again")
    return by.login, claimed.claims


def _error_code(answer: Fields) -> str:
    return code if _ERROR_CODE.fullmatch(code := str(answer.get("error", ""))) else "no reason given"
