"""A fake OpenID Connect issuer on loopback. It signs arbitrary claims, and can return invalid responses."""

import json
import secrets
from base64 import b64decode, urlsafe_b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from hashlib import sha256
from typing import Any
from urllib.parse import parse_qsl, unquote_plus, urlencode, urlsplit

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
    """Serves ``keys``, unless ``answer`` overrides the response. The ``asked`` field counts the key requests."""

    def __init__(self) -> None:
        self.url = ""
        self.keys: list[dict[str, Any]] = [jwk(KEY, "first")]
        self.answer: web.Response | None = None
        self.named = ""
        """Overrides the issuer's advertised ``jwks_uri``."""
        self.asked = 0
        self.client = ("web", "")
        """The client ID and secret for the authorization code flow. Only one client is registered."""
        self.methods = ["client_secret_basic", "client_secret_post"]
        self.user_info: dict[str, Any] | None = None
        """The response of the UserInfo endpoint. ``None`` makes the endpoint fail."""
        self._codes: dict[str, tuple[dict[str, str], str]] = {}

    def authorize(self, url: str, **claims: Any) -> str:
        """Signs a user in at the authorization URL, and returns the browser's redirect URL."""
        asked, code = dict(parse_qsl(urlsplit(url).query)), secrets.token_hex()
        assert url.startswith(f"{self.url}/authorize?tenant=1&")
        assert (asked["response_type"], asked["client_id"], asked["code_challenge_method"]) == ("code", self.client[0], "S256")
        self._codes[code] = asked, self.signs(**{"aud": self.client[0], "nonce": asked["nonce"], **claims})
        return f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state']})}"

    async def token(self, request: web.Request) -> web.Response:
        """Redeems an authorization code if the client, redirect URI and PKCE verifier all match. Each code works only once."""
        form = await request.post()
        client, method = (form.get("client_id"), form.get("client_secret", "")), "client_secret_post"
        if basic := request.headers.get("Authorization", "").removeprefix("Basic "):
            client, method = tuple(map(unquote_plus, b64decode(basic).decode().split(":"))), "client_secret_basic"
        if client != self.client or (client[1] and method not in self.methods):
            return web.json_response({"error": "invalid_client", "error_description": f"{client} is wrong"}, status=401)
        asked, id_token = self._codes.pop(form["code"], ({}, ""))
        challenge = urlsafe_b64encode(sha256(form["code_verifier"].encode()).digest()).decode().rstrip("=")
        if (asked.get("code_challenge"), asked.get("redirect_uri")) != (challenge, form["redirect_uri"]):
            return web.json_response({"error": "invalid_grant"}, status=400)
        return web.json_response({"id_token": id_token, "access_token": "opaque", "token_type": "Bearer"})

    async def describe_user(self, request: web.Request) -> web.Response:
        assert request.headers["Authorization"] == "Bearer opaque"
        return web.json_response(self.user_info, status=500 if self.user_info is None else 200)

    def signs(self, *, key: Any = KEY, key_id: str = "first", algorithm: str = "RS256", **claims: Any) -> str:
        """Returns a JWT for the audience ``gitquorum``, valid for an hour. A claim set to ``None`` is omitted."""
        usual = {"iss": self.url, "aud": "gitquorum", "sub": "00u1", "iat": NOW_S, "exp": NOW_S + 3600}
        payload = {name: value for name, value in {**usual, **claims}.items() if value is not None}
        return jwt.encode(payload, key, algorithm, headers={"kid": key_id})

    async def metadata(self, request: web.Request) -> web.Response:
        paths = {"authorization_endpoint": "authorize?tenant=1", "token_endpoint": "token", "userinfo_endpoint": "me"}
        flow = {name: f"{self.url}/{path}" for name, path in paths.items()}
        flow["token_endpoint_auth_methods_supported"] = self.methods
        return web.json_response({"issuer": self.url, "jwks_uri": self.named or f"{self.url}/keys", **flow})

    async def key_set(self, request: web.Request) -> web.Response:
        self.asked += 1
        return self.answer or web.Response(text=json.dumps({"keys": self.keys}))


@asynccontextmanager
async def issuer() -> AsyncIterator[FakeIssuer]:
    made, app = FakeIssuer(), web.Application()
    app.router.add_get("/.well-known/openid-configuration", made.metadata)
    app.router.add_get("/keys", made.key_set)
    app.router.add_post("/token", made.token)
    app.router.add_get("/me", made.describe_user)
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
