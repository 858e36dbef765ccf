"""A fake OpenID Connect issuer on loopback. It signs any claims, and can return invalid responses."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import jwt
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec, rsa

NOW_S = 1_800_000_000
KEY = rsa.generate_private_key(65537, 2048)


def jwk(key: Any, key_id: str, **more: Any) -> dict[str, Any]:
    """Returns the public key as a JWK."""
    algorithm = jwt.algorithms.RSAAlgorithm if isinstance(key, rsa.RSAPrivateKey) else jwt.algorithms.ECAlgorithm
    return {**algorithm.to_jwk(key.public_key(), as_dict=True), "kid": key_id, "use": "sig", **more}


class FakeIssuer:
    """Serves ``keys``, or the override ``answer`` if one is set. ``asked`` counts the requests for the keys."""

    def __init__(self) -> None:
        self.url = ""
        self.keys: list[dict[str, Any]] = [jwk(KEY, "first")]
        self.answer: web.Response | None = None
        self.named = ""
        """Overrides the ``jwks_uri`` that the issuer advertises."""
        self.asked = 0

    def signs(self, *, key: Any = KEY, key_id: str = "first", algorithm: str = "RS256", **claims: Any) -> str:
        """Returns a JWT for the audience ``gitquorum``, valid for an hour. A claim set to ``None`` is omitted."""
        usual = {"iss": self.url, "aud": "gitquorum", "sub": "00u1", "iat": NOW_S, "exp": NOW_S + 3600}
        payload = {name: value for name, value in {**usual, **claims}.items() if value is not None}
        return jwt.encode(payload, key, algorithm, headers={"kid": key_id})

    async def metadata(self, request: web.Request) -> web.Response:
        return web.json_response({"issuer": self.url, "jwks_uri": self.named or f"{self.url}/keys"})

    async def key_set(self, request: web.Request) -> web.Response:
        self.asked += 1
        return self.answer or web.Response(text=json.dumps({"keys": self.keys}))


@asynccontextmanager
async def issuer() -> AsyncIterator[FakeIssuer]:
    made, app = FakeIssuer(), web.Application()
    app.router.add_get("/.well-known/openid-configuration", made.metadata)
    app.router.add_get("/keys", made.key_set)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        made.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield made
    finally:
        await runner.cleanup()


def other_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())
