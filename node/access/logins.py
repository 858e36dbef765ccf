"""Company logins and CI jobs: JWTs that an issuer has signed for this cluster (RFC 7519), checked as RFC 8725 advises.

The caller supplies the issuer's keys and the time. The key id is the only part of a JWT that affects how the JWT is checked.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import jwt
from cryptography.exceptions import UnsupportedAlgorithm

from node.access.rules import UNDECIDED_EXPIRY, Credential, Login
from node.protocol.model.times import Now

ALGORITHMS = frozenset(["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"])
"""Only asymmetric algorithms are allowed, so that nobody can sign a JWT with an issuer's published keys."""
LIFETIME_S_MAX = 24 * 3600 + 600
"""The maximum lifetime of a JWT. JWTs cannot be revoked, so a user who leaves the company stays signed in for up to this long.
The ten extra minutes are needed because Entra backdates the 24-hour tokens of managed identities by five minutes."""
CLOCKS_S = 60
"""The tolerated clock skew."""

Keys = Mapping[str, jwt.PyJWK]
"""An issuer's keys by key id. A key without an id is stored under the empty string."""


class Claimed(NamedTuple):
    """The unverified issuer, key id and claims of a JWT."""

    issuer: object
    key_id: str
    claims: Mapping[str, Any]


def is_jwt(secret: str) -> bool:
    """Recognizes a JWT by its dots, which no other credential contains."""
    return secret.count(".") == 2


def claimed(secret: str) -> Claimed | None:
    """Reads a JWT's issuer, key id and claims without verifying them. Returns ``None`` if ``secret`` is not a JWT."""
    try:
        parts = jwt.decode_complete(secret, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError, RecursionError):
        return None
    return Claimed(parts["payload"].get("iss"), parts["header"].get("kid", ""), parts["payload"])


def usable(key_set: Iterable[Mapping[str, Any]]) -> Keys:
    """Returns the usable signing keys. Each is parsed separately, because an issuer may publish unsupported key types."""
    keys = {}
    for each in key_set:
        try:
            key = jwt.PyJWK(dict(each))
        except (jwt.PyJWTError, ValueError, TypeError, NotImplementedError, UnsupportedAlgorithm):
            continue
        if key.algorithm_name in ALGORITHMS and each.get("use", "sig") == "sig":
            keys[str(each.get("kid", ""))] = key
    return keys


def credential(secret: str, name: str, url: str, audience: str, key: jwt.PyJWK, now: Now) -> Credential:
    """Verifies a JWT that claims to come from the issuer ``name`` at ``url``, and returns its credential."""
    try:
        claims = jwt.decode(
            secret,
            key,
            algorithms=[key.algorithm_name],
            issuer=url,
            audience=audience,
            options={
                "require": ["iss", "aud", "sub", "iat", "exp"],
                "enforce_minimum_key_length": True,
                "verify_iat": False,  # PyJWT would use the system clock, so ``_out_of_time`` checks the timestamps instead
                "verify_nbf": False,
                "verify_exp": False,
            },
        )
    except (jwt.PyJWTError, ValueError, RecursionError) as error:
        return Credential(flaw=f"this login of {name} is not valid for this cluster ({error}): sign in again")
    if not claims["sub"].isprintable():
        return Credential(flaw=f"this login of {name} has a subject that cannot be printed")
    if problem := _out_of_time(claims, now):
        return Credential(flaw=f"this login of {name} {problem}")
    if not (now.passed(1000 * (_begins(claims) - CLOCKS_S)) and now.ahead(1000 * (claims["exp"] + CLOCKS_S))):
        return Credential(unsure=UNDECIDED_EXPIRY)
    # Rules contain only strings, so numbers and booleans are compared in their JSON spelling: 42, true.
    words = frozenset(
        (claim, value if isinstance(value, str) else json.dumps(value))
        for claim, value in claims.items()
        if isinstance(value, str | int | float)
    )
    return Credential(login=Login(name, claims["sub"], words))


def _begins(claims: Mapping[str, Any]) -> float:
    begins: float = max(claims["iat"], claims.get("nbf", claims["iat"]))
    return begins


def _out_of_time(claims: Mapping[str, Any], now: Now) -> str:
    """Returns why the JWT's times are certainly invalid, or an empty string. The comparisons also refuse NaN."""
    made, ends, begins = claims["iat"], claims["exp"], claims.get("nbf", claims["iat"])
    if not all(type(time) in (int, float) for time in (made, ends, begins)):
        return "has timestamps that are not numbers: sign in again"
    if not _begins(claims) <= now.latest_ms / 1000 + CLOCKS_S:
        return "is from the future: synchronize the clocks, or try again later"
    if not ends > now.earliest_ms / 1000 - CLOCKS_S:
        return "has expired: sign in again"
    if not ends - made <= LIFETIME_S_MAX:
        return "is valid for more than 24 hours: configure the issuer for a shorter lifetime"
    return ""
