"""A fake OpenID Connect issuer on loopback.
It signs arbitrary claims, and can return invalid responses."""

import json
import secrets
import ssl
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


def jwk(key: Any, key_id: str | None, **more: Any) -> dict[str, Any]:
    """Returns the public key as a JWK."""
    if isinstance(key, rsa.RSAPrivateKey):
        name = "RS256"
    elif isinstance(key, ec.EllipticCurvePrivateKey):
        name = "ES256"
    else:
        name = "EdDSA"
    public = jwt.get_algorithm_by_name(name).to_jwk(key.public_key(), as_dict=True)
    return {**public, **({"kid": key_id} if key_id else {}), "use": "sig", **more}


class FakeIssuer:
    """Serves ``keys``, unless ``answer`` overrides the response.
    The ``asked`` field counts the key requests."""

    def __init__(self) -> None:
        self.url = ""
        self.keys: list[dict[str, Any]] = [jwk(KEY, "first", alg="RS256")]
        self.answer: web.Response | None = None
        self.named = ""
        """Overrides the issuer's advertised ``jwks_uri``."""
        self.asked = 0
        self.client = ("web", "")
        """The client ID and secret for the authorization code flow.
        Only one client is registered."""
        self.methods = ["client_secret_basic", "client_secret_post"]
        self.registered = ""
        """The only method by which the client may authenticate.
        By default, it may use all of ``methods``."""
        self.discovery: dict[str, Any] = {}
        """Further fields of the discovery document."""
        self.user_info: dict[str, Any] | str | None = None
        """The response of the UserInfo endpoint, as claims or as a JWT. ``None`` makes the endpoint
        fail."""
        self.member_objects: tuple[int, dict[str, Any]] = 200, {"value": []}
        """The status and body of Microsoft Graph's response."""
        self.distributed = ""
        """The response of the endpoint for distributed claims."""
        self.tokens_seen: list[str | None] = []
        """The ``Authorization`` header of each request to these two endpoints."""
        self._codes: dict[str, tuple[dict[str, str], str]] = {}

    def authorize(self, url: str, **claims: Any) -> str:
        """Signs a user in at the authorization URL, and returns the browser's redirect URL."""
        asked = dict(parse_qsl(urlsplit(url).query))
        code = secrets.token_hex()
        assert url.startswith(f"{self.url}/authorize?tenant=1&")
        assert asked["response_type"] == "code"
        assert asked["client_id"] == self.client[0]
        assert asked["code_challenge_method"] == "S256"
        self._codes[code] = (
            asked,
            self.signs(**{"aud": self.client[0], "nonce": asked["nonce"], **claims}),
        )
        return f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state']})}"

    async def token(self, request: web.Request) -> web.Response:
        """Redeems an authorization code if the client, redirect URI and PKCE verifier all match.
        Each code works only once."""
        form = await request.post()
        client = (form.get("client_id"), form.get("client_secret", ""))
        method = "client_secret_post"
        basic = request.headers.get("Authorization", "").removeprefix("Basic ")
        if basic:
            client = tuple(map(unquote_plus, b64decode(basic).decode().split(":")))
            method = "client_secret_basic"
        elif assertion := form.get("client_assertion"):
            options = {
                "require": ["jti", "exp"],
                "verify_exp": False,
                "verify_iat": False,
                "verify_aud": False,
            }
            said = jwt.decode(
                assertion,
                jwt.Key.load(self.client[1], "HS256"),
                ["HS256"],
                options,
                issuer=self.client[0],
                subject=self.client[0],
            )
            client = self.client if said["aud"] == f"{self.url}/token" else ()
            method = "client_secret_jwt"
        if client != self.client or (
            client[1] and method not in ([self.registered] if self.registered else self.methods)
        ):
            return web.json_response(
                {"error": "invalid_client", "error_description": f"{client} is wrong"}, status=401
            )
        asked, id_token = self._codes.pop(form["code"], ({}, ""))
        challenge = (
            urlsafe_b64encode(sha256(form["code_verifier"].encode()).digest()).decode().rstrip("=")
        )
        if (asked.get("code_challenge"), asked.get("redirect_uri")) != (
            challenge,
            form["redirect_uri"],
        ):
            return web.json_response({"error": "invalid_grant"}, status=400)
        return web.json_response(
            {"id_token": id_token, "access_token": "opaque", "token_type": "Bearer"}
        )

    async def describe_user(self, request: web.Request) -> web.Response:
        assert request.headers["Authorization"] == "Bearer opaque"
        if isinstance(self.user_info, str):
            return web.Response(text=self.user_info, content_type="application/jwt")
        return web.json_response(self.user_info, status=500 if self.user_info is None else 200)

    async def get_member_objects(self, request: web.Request) -> web.Response:
        assert request.content_type == "application/json"
        assert await request.json() == {"securityEnabledOnly": False}
        self.tokens_seen.append(request.headers.get("Authorization"))
        return web.json_response(self.member_objects[1], status=self.member_objects[0])

    async def distributed_claims(self, request: web.Request) -> web.Response:
        self.tokens_seen.append(request.headers.get("Authorization"))
        return web.Response(text=self.distributed, content_type="application/jwt")

    def signs(
        self,
        *,
        key: Any = KEY,
        key_id: str | None = "first",
        algorithm: str = "RS256",
        **claims: Any,
    ) -> str:
        """Returns a JWT for the audience ``gitquorum``, valid for an hour.
        A claim set to ``None`` is omitted."""
        usual = {
            "iss": self.url,
            "aud": "gitquorum",
            "sub": "00u1",
            "iat": NOW_S,
            "exp": NOW_S + 3600,
        }
        payload = {name: value for name, value in {**usual, **claims}.items() if value is not None}
        headers = {"kid": key_id} if key_id else {}
        loaded = None if key is None else jwt.Key.load(key, algorithm)
        return jwt.encode(payload, loaded, algorithm, headers=headers)

    async def metadata(self, request: web.Request) -> web.Response:
        paths = {
            "authorization_endpoint": "authorize?tenant=1",
            "token_endpoint": "token",
            "userinfo_endpoint": "me",
        }
        flow = {name: f"{self.url}/{path}" for name, path in paths.items()}
        flow["token_endpoint_auth_methods_supported"] = self.methods
        return web.json_response(
            {
                "issuer": self.url,
                "jwks_uri": self.named or f"{self.url}/keys",
                **flow,
                **self.discovery,
            }
        )

    async def key_set(self, request: web.Request) -> web.Response:
        self.asked += 1
        return self.answer or web.Response(text=json.dumps({"keys": self.keys}))


@asynccontextmanager
async def issuer(path: str = "", tls: ssl.SSLContext | None = None) -> AsyncIterator[FakeIssuer]:
    """``path`` is the path of the issuer's URL. With ``tls``, that URL names the host
    ``login.test``."""
    made = FakeIssuer()
    app = web.Application()
    app.router.add_get(f"{path}/.well-known/openid-configuration", made.metadata)
    app.router.add_get(f"{path}/keys", made.key_set)
    app.router.add_post(f"{path}/token", made.token)
    app.router.add_get(f"{path}/me", made.describe_user)
    app.router.add_get(f"{path}/claims", made.distributed_claims)
    app.router.add_post(f"{path}/v1.0/me/getMemberObjects", made.get_member_objects)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls)
        await site.start()
        made.url = (
            f"{'https://login.test' if tls else 'http://127.0.0.1'}:{runner.addresses[0][1]}{path}"
        )
        yield made
    finally:
        await runner.cleanup()


def other_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())
