"""Company logins and CI jobs: JWTs that an issuer has signed for this cluster (RFC 7519), checked
as RFC 8725 advises.

The caller supplies the issuer's keys and the time. A JWT's header only selects among those keys and
their algorithms.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import jwt
from cryptography.exceptions import UnsupportedAlgorithm

from node.protocol.model.times import Now
from node.records.access.credentials import links
from node.records.access.rules import UNDECIDED_EXPIRY, Credential, Login

_RSA = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
ALGORITHMS = frozenset([*_RSA, "ES256", "ES256K", "ES384", "ES512", "EdDSA"])
"""Only asymmetric algorithms are allowed, so that nobody can sign a JWT with an issuer's published
keys."""
SECRET_ALGORITHMS = ("HS256", "HS384", "HS512")
"""These use the client secret.
They are allowed only for a JWT that the node itself has fetched from the issuer."""
NOT_ALLOWED = "its alg value is not allowed"
CANDIDATES_MAX = 10
"""The maximum number of keys that are tried on one JWT."""
LIFETIME_S_MAX = 24 * 3600 + 600
"""The maximum lifetime of a JWT. JWTs cannot be revoked, so a user who leaves the company stays
signed in for up to this long. The ten extra minutes are needed because Entra backdates the 24-hour
tokens of managed identities by five minutes."""
CLOCKS_S = 60
"""The tolerated clock skew."""

Keys = Sequence[jwt.PyJWK]
"""An issuer's keys. A key appears once for each algorithm that it allows.
Key ids are optional, and need not be unique."""


class BadSignature(Exception):
    """None of the keys has signed a JWT."""


class Claimed(NamedTuple):
    """The unverified issuer, key id, algorithm and claims of a JWT."""

    issuer: object
    key_id: str
    algorithm: str
    claims: Mapping[str, Any]


def is_jwt(secret: str) -> bool:
    """Recognizes a JWT by its dots, which no other credential contains."""
    return secret.count(".") == 2


def claimed(secret: str) -> Claimed | None:
    """Reads a JWT without verifying it. Returns ``None`` if ``secret`` is not a JWT."""
    try:
        parts = jwt.decode_complete(secret, options={"verify_signature": False})
    except jwt.PyJWTError, ValueError, RecursionError:
        return None
    header = parts["header"]
    claims = parts["payload"]
    return Claimed(claims.get("iss"), header.get("kid", ""), str(header.get("alg")), claims)


def usable(key_set: Iterable[Mapping[str, Any]]) -> Keys:
    """Returns the usable signing keys.
    Each is parsed separately, because an issuer may publish unsupported key types."""
    keys = []
    for each in key_set:
        try:
            found = [jwt.PyJWK(dict(each), name) for name in _algorithms_of(each)]
            operations = each.get("key_ops") or ["verify"]  # Some libraries publish an empty list.
            is_for_signatures = each.get("use", "sig") == "sig"
            signs = is_for_signatures and ("verify" in operations or "sign" in operations)
        except jwt.PyJWTError, ValueError, TypeError, NotImplementedError, UnsupportedAlgorithm:
            continue
        keys += [key for key in found if signs and key.algorithm_name in ALGORITHMS]
    return keys


def _algorithms_of(key: Mapping[str, Any]) -> Sequence[str | None]:
    """Returns the algorithms that a key allows. ``None`` lets PyJWT derive one from the key."""
    if key.get("alg"):
        return [key["alg"]]
    if key.get("kty") == "RSA":
        return _RSA
    return ["EdDSA"] if key.get("kty") == "OKP" else [None]


def named(keys: Keys, key_id: str) -> Keys:
    """Returns the keys that a JWT with this key id may be signed with.
    A JWT or a key without an id matches any."""
    matching = [key for key in keys if not key_id or str(key.key_id) == key_id]
    return matching or [key for key in keys if not key.key_id]


def secret_key(client_secret: str, algorithm: str) -> jwt.PyJWK:
    """Returns a client secret as a key (OpenID Connect Core 1.0, section 10.1)."""
    return jwt.PyJWK(
        {"kty": "oct", "k": jwt.utils.base64url_encode(client_secret.encode()).decode()}, algorithm
    )


def check_signature(secret: str, algorithm: str, keys: Keys) -> None:
    """Raises ``BadSignature`` unless one of the keys has signed the JWT, with an algorithm that the
    key allows."""
    problem = NOT_ALLOWED
    candidates = [key for key in keys if key.algorithm_name == algorithm]
    for key in candidates[:CANDIDATES_MAX]:
        try:
            jwt.api_jws.decode(
                secret,
                key,
                [algorithm],
                {"verify_signature": True, "enforce_minimum_key_length": True},
            )
        except (jwt.PyJWTError, ValueError, RecursionError) as error:
            problem = str(error)
        else:
            return
    raise BadSignature(problem)


def refused(name: str, problem: object) -> Credential:
    return Credential(
        flaw=f"this login of {name} is not valid for this cluster ({problem}): sign in again"
    )


def credential(
    secret: str, name: str, url: str, audience: str, now: Now, *, any_lifetime: bool = False
) -> Credential:
    """Validates the claims of a JWT of the issuer ``name`` at ``url``. The caller must have checked
    the signature.

    ``any_lifetime`` is for the ID token of a sign-in, which is used only once."""
    try:
        claims = jwt.decode(
            secret,
            issuer=url,
            audience=audience,
            options={
                # This also disables PyJWT's checks of timestamps, which use the system clock.
                "verify_signature": False,
                "require": ["iss", "aud", "sub", "iat", "exp"],
                "verify_iss": True,
                "verify_aud": True,
                "verify_sub": True,
            },
        )
    except (jwt.PyJWTError, ValueError, RecursionError) as error:
        return refused(name, error)
    if not claims["sub"] or not claims["sub"].isprintable():
        return Credential(flaw=f"this login of {name} has a subject that cannot be printed")
    problem = _out_of_time(claims, now, any_lifetime)
    if problem:
        return Credential(flaw=f"this login of {name} {problem}")
    begins_ms = 1000 * (_begins(claims) - CLOCKS_S)
    ends_ms = 1000 * (claims["exp"] + CLOCKS_S)
    if not (now.passed(begins_ms) and now.ahead(ends_ms)):
        return Credential(unsure=UNDECIDED_EXPIRY)
    # Rules contain only strings, so numbers and booleans are compared in their JSON spelling: 42,
    # true.
    words = frozenset(
        (claim, value if isinstance(value, str) else json.dumps(value))
        for claim, value in claims.items()
        if isinstance(value, str | int | float)
    )
    subject, user_id = links.identity(claims)
    return Credential(login=Login(name, subject, words, user_id))


def has_ended(claims: Mapping[str, Any], now: Now) -> bool:
    """Whether a JWT that need not have an expiry may have expired."""
    ends = claims.get("exp")
    if ends is None:
        return False
    is_valid = type(ends) in (int, float) and ends > now.latest_ms / 1000 - CLOCKS_S
    return not is_valid


def _begins(claims: Mapping[str, Any]) -> float:
    begins: float = max(claims["iat"], claims.get("nbf") or 0)
    return begins


def _out_of_time(claims: Mapping[str, Any], now: Now, any_lifetime: bool) -> str:
    """Returns why the JWT's times are certainly invalid, or an empty string.
    The comparisons also refuse NaN."""
    made = claims["iat"]
    ends = claims["exp"]
    begins = claims.get("nbf") or 0
    if not all(type(time) in (int, float) for time in (made, ends, begins)):
        return "has timestamps that are not numbers: sign in again"
    if not _begins(claims) <= now.latest_ms / 1000 + CLOCKS_S:
        return "is from the future: try again later, or ask an operator to synchronize the clocks"
    if not ends > now.earliest_ms / 1000 - CLOCKS_S:
        return "has expired: sign in again"
    if not (any_lifetime or ends - made <= LIFETIME_S_MAX):
        return "is valid for more than 24 hours: ask an operator to shorten that at the issuer"
    return ""
