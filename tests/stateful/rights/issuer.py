"""Signs company logins, and gives the simulated nodes the issuer's key without a request."""

import time
from unittest.mock import patch

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.records.access.credentials import logins
from node.service.access import issuers
from tests.stateful.limits import ISSUER

_KEY = Ed25519PrivateKey.from_private_bytes(bytes(32))


def published_key():
    """Returns a context in which nodes know the key."""

    async def discover(issuer):
        key = jwt.get_algorithm_by_name("EdDSA").to_jwk(_KEY.public_key(), as_dict=True)
        return issuers.Metadata(issuer.url, f"{issuer.url}/keys"), logins.usable([key])

    return patch.object(issuers, "_discover", discover)


def login(subject):
    now = int(time.time())
    return jwt.encode(
        {
            "iss": ISSUER["url"],
            "aud": ISSUER["audience"],
            "sub": subject,
            "iat": now,
            "exp": now + 3600,
        },
        jwt.Key.load(_KEY, "EdDSA"),
    )
