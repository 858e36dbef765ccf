"""Company logins: which signed tokens of an issuer are accepted, and which forgeries are
refused."""

import hmac
import json
from base64 import urlsafe_b64encode
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.common.tasks import Tasks
from node.config import Issuer
from node.protocol.model.ids import OwnerId
from node.protocol.model.times import Now
from node.records.access.rules import Credential, Right, Ruling, decide
from node.service.access.issuers import AGAIN_S, KEPT_S, REFRESH_S, Issuers
from tests.support.fakes.issuer import KEY, NOW_S, FakeIssuer, issuer, jwk, other_key
from tests.support.values.access import NOW, access, user

DAY_S = 24 * 3600
WORLD = access({"bob": user("bob", links={"corp": "00u1"})})


class Clock:
    """A clock that moves only when a test sets it."""

    def __init__(self) -> None:
        self.at = 0.0

    def now(self) -> float:
        return self.at

    def wall_ms(self) -> int:
        return NOW_S * 1000


class Node:
    """A node's view of one issuer, ``corp``."""

    def __init__(self, corp: FakeIssuer) -> None:
        self.corp = corp
        self.clock = Clock()
        self.tasks = Tasks()
        self._issuers = Issuers(
            [Issuer(name="corp", url=corp.url, audience="gitquorum")], self.clock, self.tasks
        )

    async def shown(self, secret: str) -> Credential:
        return await self._issuers.credential(secret, Now.exactly(1000 * NOW_S))

    async def answer(self, secret: str) -> Ruling:
        """Authenticates with ``secret``, and decides whether the caller has admin rights for the
        account ``bob``."""
        return decide(WORLD, await self.shown(secret), NOW, Right.ADMIN, OwnerId("bob")).answer


@pytest_asyncio.fixture
async def node() -> AsyncIterator[Node]:
    async with issuer() as corp:
        made = Node(corp)
        yield made
        await made.tasks.end()


def by_hand(header: dict[str, Any], payload: dict[str, Any], sign: Callable[[bytes], bytes]) -> str:
    """Builds a JWT without a library, so that tests can create malformed tokens."""
    parts = b".".join(
        urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=") for part in (header, payload)
    )
    return (parts + b"." + urlsafe_b64encode(sign(parts)).rstrip(b"=")).decode()


def usual(corp: FakeIssuer) -> dict[str, Any]:
    return {"iss": corp.url, "aud": "gitquorum", "sub": "00u1", "iat": NOW_S, "exp": NOW_S + 3600}


def unsigned(corp: FakeIssuer) -> str:
    return by_hand({"alg": "none", "kid": "first"}, usual(corp), lambda text: b"")


def signed_with_what_is_public(corp: FakeIssuer) -> str:
    public = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    header = {"alg": "HS256", "kid": "first"}
    return by_hand(header, usual(corp), lambda text: hmac.digest(public, text, "sha256"))


ATTACKS: dict[str, tuple[Callable[[FakeIssuer], str], str]] = {
    "none": (unsigned, "alg value is not allowed"),
    "HS256 with the public key": (signed_with_what_is_public, "alg value is not allowed"),
    "another key": (lambda corp: corp.signs(key=other_key(), algorithm="ES256"), "not allowed"),
    "another algorithm": (lambda corp: corp.signs(algorithm="PS256"), "not allowed"),
    "an empty subject": (lambda corp: corp.signs(sub=""), "cannot be printed"),
    "a number as subject": (lambda corp: corp.signs(sub=7), "must be a string"),
    "changed": (
        lambda corp: corp.signs(sub="00u2")[:-8] + "AAAAAAAA",
        "Signature verification failed",
    ),
    "another audience": (lambda corp: corp.signs(aud="wiki"), "Audience"),
    "another issuer": (
        lambda corp: corp.signs(iss="https://evil.example.org"),
        "not in this node's configuration",
    ),
    "an issuer that looks like it": (
        lambda corp: corp.signs(iss=f"{corp.url}/"),
        "not in this node's configuration",
    ),
    "expired": (lambda corp: corp.signs(iat=NOW_S - 7200, exp=NOW_S - 3600), "has expired"),
    "from the future": (
        lambda corp: corp.signs(iat=NOW_S + 3600, exp=NOW_S + 7200),
        "from the future",
    ),
    "not yet valid": (lambda corp: corp.signs(nbf=NOW_S + 3600), "from the future"),
    "for ever": (lambda corp: corp.signs(exp=NOW_S + DAY_S + 601), "more than 24 hours"),
    "no number": (lambda corp: corp.signs(exp=float("nan")), "has expired"),
    "a line break": (lambda corp: corp.signs(sub="00u1\nrm"), "cannot be printed"),
    "no JWT": (lambda corp: "a.b.c", "copy all of it"),
    "no audience": (lambda corp: corp.signs(aud=None), '"aud"'),
    "no subject": (lambda corp: corp.signs(sub=None), '"sub"'),
    "no beginning": (lambda corp: corp.signs(iat=None), '"iat"'),
    "no end": (lambda corp: corp.signs(exp=None), '"exp"'),
}


@pytest.mark.parametrize("attack", ATTACKS)
async def test_a_forged_or_invalid_jwt_is_refused(node: Node, attack: str) -> None:
    made, words = ATTACKS[attack]
    secret = made(node.corp)
    assert words in (await node.shown(secret)).flaw
    assert await node.answer(secret) is Ruling.UNIDENTIFIED
    assert await node.answer(node.corp.signs()) is Ruling.ALLOWED, (
        "the attack has to be what is refused"
    )


@pytest.mark.parametrize("subject", ["00U1", "00u1 ", "00u", "00u11", "bob", "corp"])
async def test_a_token_with_a_slightly_different_subject_identifies_no_user(
    node: Node, subject: str
) -> None:
    assert await node.answer(node.corp.signs(sub=subject)) is Ruling.UNIDENTIFIED


ANSWERS: dict[str, Callable[[FakeIssuer], web.Response]] = {
    "10 MB": lambda corp: web.Response(
        text=json.dumps({"keys": corp.keys, "more": "x" * 10_000_000})
    ),
    "elsewhere": lambda corp: web.Response(status=302, headers={"Location": f"{corp.url}/keys"}),
    "an error": lambda corp: web.Response(status=500, text=json.dumps({"keys": corp.keys})),
    "no JSON": lambda corp: web.Response(text="<html>"),
    "deep": lambda corp: web.Response(text='{"keys":' + "[" * 60_000),
    "no usable key": lambda corp: web.Response(
        text=json.dumps({"keys": [{"kty": "oct", "k": "c2VjcmV0", "kid": "first"}]})
    ),
}


@pytest.mark.parametrize("answer", ANSWERS)
async def test_access_is_undecided_if_the_issuer_keys_are_unavailable(
    node: Node, answer: str
) -> None:
    """The node must not deny access, because git would then erase the stored credentials."""
    node.corp.answer = ANSWERS[answer](node.corp)
    assert await node.answer(node.corp.signs()) is Ruling.UNKNOWN
    node.corp.answer = None
    assert await node.answer(node.corp.signs()) is Ruling.UNKNOWN, (
        "the issuer is not asked again at once"
    )
    node.clock.at += AGAIN_S
    assert await node.answer(node.corp.signs()) is Ruling.ALLOWED
    assert node.corp.asked == 2


async def test_keys_are_never_fetched_over_plain_http(node: Node) -> None:
    node.corp.named = "http://192.0.2.1/keys"
    assert await node.answer(node.corp.signs()) is Ruling.UNKNOWN


async def test_an_unknown_key_causes_at_most_one_request_per_minute(node: Node) -> None:
    new = other_key()
    guess = node.corp.signs(key=new, key_id="second", algorithm="ES256")
    assert await node.answer(guess) is Ruling.UNIDENTIFIED
    node.corp.keys.append(jwk(new, "second"))
    node.clock.at += 1
    assert [await node.answer(guess) for _ in range(3)] == [Ruling.UNKNOWN] * 3, (
        "the issuer may have it by now"
    )
    assert await node.answer(node.corp.signs()) is Ruling.ALLOWED
    assert node.corp.asked == 1
    node.clock.at += AGAIN_S
    assert await node.answer(guess) is Ruling.ALLOWED
    assert node.corp.asked == 2


async def test_cached_keys_stay_valid_for_a_day_during_an_issuer_outage(node: Node) -> None:
    secret = node.corp.signs()
    assert await node.answer(secret) is Ruling.ALLOWED
    node.corp.answer = web.Response(status=503)
    node.clock.at = KEPT_S
    assert await node.answer(secret) is Ruling.ALLOWED
    node.corp.answer = web.Response(status=503)  # aiohttp sends a response only once
    node.clock.at = KEPT_S + AGAIN_S
    assert await node.answer(secret) is Ruling.UNKNOWN
    node.corp.answer = None
    node.clock.at += AGAIN_S
    assert await node.answer(secret) is Ruling.ALLOWED
    node.corp.keys = [jwk(other_key(), "second")]
    node.clock.at += REFRESH_S + 1
    assert await node.answer(secret) is Ruling.UNIDENTIFIED


async def test_unusable_keys_do_not_prevent_a_node_from_using_the_other_keys(node: Node) -> None:
    strange: list[dict[str, Any]] = [
        {},
        {"kty": "new"},
        {"kty": ["RSA"]},
        {"kty": "EC", "x": 1},
        jwk(KEY, "first", alg="none"),
    ]
    secret = {"kty": "oct", "k": "c2VjcmV0", "kid": "first"}
    node.corp.keys = [*strange, *node.corp.keys, secret, jwk(KEY, "first", use="enc", alg="PS256")]
    assert await node.answer(node.corp.signs()) is Ruling.ALLOWED


async def test_every_asymmetric_algorithm_is_accepted_with_keys_that_name_none(node):
    curves = {
        "ES256": ec.SECP256R1,
        "ES256K": ec.SECP256K1,
        "ES384": ec.SECP384R1,
        "ES512": ec.SECP521R1,
    }
    keys = [(name, ec.generate_private_key(curve())) for name, curve in curves.items()]
    keys += [
        ("EdDSA", ed25519.Ed25519PrivateKey.generate()),
        ("EdDSA", ed448.Ed448PrivateKey.generate()),
    ]
    # All share one id.
    node.corp.keys = [
        jwk(key, "first", key_ops=["verify"]) for key in (KEY, *(key for _, key in keys))
    ]
    for algorithm, key in keys + [
        (f"{kind}{bits}", KEY) for kind in ("RS", "PS") for bits in (256, 384, 512)
    ]:
        assert await node.answer(node.corp.signs(key=key, algorithm=algorithm)) is Ruling.ALLOWED, (
            algorithm
        )


@pytest.mark.parametrize(("published", "named"), [(None, None), ("first", None), (None, "first")])
async def test_keys_without_an_id_are_accepted_and_can_be_replaced(node, published, named):
    old = other_key()
    new = other_key()
    before, after = (
        node.corp.signs(key=key, key_id=named, algorithm="ES256") for key in (old, new)
    )
    node.corp.keys = [
        jwk(old, published),
        jwk(other_key(), None),
        jwk(new, published, key_ops=["encrypt"]),
    ]
    assert await node.answer(before) is Ruling.ALLOWED
    node.clock.at += AGAIN_S
    assert await node.answer(after) is Ruling.UNIDENTIFIED
    node.corp.keys = [jwk(new, published)]
    node.clock.at += 1
    assert await node.answer(after) is Ruling.UNKNOWN
    node.clock.at += AGAIN_S
    assert await node.answer(after) == Ruling.ALLOWED
    assert await node.answer(before) == Ruling.UNIDENTIFIED


async def test_optional_forms_of_claims_and_a_large_key_set_are_accepted(node):
    node.corp.keys = [jwk(KEY, "first", x5c=["x" * 100_000])]
    for claims in (
        {"iat": NOW_S - 0.5, "exp": NOW_S + 60.5},
        {"aud": ["wiki", "gitquorum"], "azp": "gcm"},
        {"jti": 7},
    ):
        assert await node.answer(node.corp.signs(**claims)) is Ruling.ALLOWED


async def test_a_token_of_an_entra_managed_identity_is_accepted(node):
    token = node.corp.signs(iat=NOW_S - 300, nbf=NOW_S - 300, exp=NOW_S + DAY_S)
    assert await node.answer(token) is Ruling.ALLOWED


@pytest.mark.parametrize(
    ("claim", "rule", "allowed"),
    [
        (42, "42", True),
        ("42", "42", True),
        (421, "42", False),
        (True, "true", True),
        (True, "1", False),
        (None, "null", False),
    ],
)
async def test_job_rules_can_match_numeric_and_boolean_claims(node, claim, rule, allowed):
    subject = "repo:octo@123/web@456:ref:refs/heads/main"
    job = {"issuer": "corp", "sub": subject, "claims": {"runner_id": rule}}
    world = access({"bob": user("bob"), "bob/web": {"jobs": {"ci": job}}})
    shown = await node.shown(node.corp.signs(sub=subject, runner_id=claim))
    assert (decide(world, shown, NOW, Right.WRITE, "bob/web").answer is Ruling.ALLOWED) == allowed
