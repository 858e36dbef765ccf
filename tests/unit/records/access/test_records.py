"""Tests the validation of access records, and the names of the git tags that store them."""

import json
from types import SimpleNamespace
from typing import Any

import pytest

from api.app import create_app
from node.protocol.model.names import NameRefused
from node.records.access.records import (
    RESERVED,
    ROLES,
    RecordRefused,
    check_name,
    decode,
    encode,
    name_of,
    tag_of,
)

HASH = "9f" * 32
FULL: dict[str, Any] = {
    "ada": {
        "kind": "user",
        "admin": True,
        "disabled": True,
        "tokens": {
            "laptop": {"sha256": HASH, "may": "all", "ends": "2027-12-17"},
            "laptop~": {"sha256": HASH},
        },
        "keys": {"desk": {"key": "ssh-ed25519 AAAA", "may": "read", "ends": "2027-12-17"}},
        "links": {"corp": "00u1"},
    },
    "acme": {"kind": "group", "members": {"ada": "admin", "bob": "write"}},
    "bob": {"kind": "removed"},
    "acme/web": {
        "about": "The shop's front end",
        "public": True,
        "archived": True,
        "grants": {"carol": "read", "qa": "write"},
        "protect": {
            "refs/heads/release/*": {"push": ["qa"]},
            "HEAD": {"force": []},
            "refs/tags/v1": {},
        },
        "tokens": {"ci": {"sha256": HASH, "may": "read", "by": "ada"}},
        "keys": {"robot": {"key": "ssh-ed25519 AAAA"}},
        "jobs": {
            "deploy": {
                "issuer": "github",
                "sub": "repo:octo/web",
                "claims": {"repository_id": "456"},
            }
        },
    },
}


@pytest.mark.parametrize("name", FULL)
def test_a_record_round_trips_unchanged(name: str) -> None:
    assert json.loads(encode(decode(name, json.dumps(FULL[name]).encode()))) == FULL[name]


def test_defaults_are_not_stored() -> None:
    assert encode(decode("acme/web", b'{"public": false, "grants": {}}')) == b"{}"


@pytest.mark.parametrize(
    ("name", "record", "words"),
    [
        ("ada", {}, "missing required field `kind`"),
        ("ada", {"kind": "robot"}, "Invalid value 'robot' - at `$.kind`"),
        ("ada", {"kind": "user", "role": "admin"}, "unknown field `role`"),
        ("ada", {"kind": "user", "admin": "yes"}, "Expected `bool`, got `str` - at `$.admin`"),
        ("ada", {"kind": "user", "tokens": {"a": {}}}, "missing required field `sha256`"),
        ("ada", {"kind": "user", "tokens": {"a": {"sha256": "secret"}}}, "64 hexadecimal digits"),
        ("ada", {"kind": "user", "tokens": {"a/b": {"sha256": HASH}}}, "invalid token name"),
        (
            "ada",
            {"kind": "user", "tokens": {"a": {"sha256": HASH}}, "keys": {"a": {"key": "x"}}},
            "are named a",
        ),
        (
            "ada",
            {"kind": "user", "tokens": {"corp": {"sha256": HASH}}, "links": {"corp": "1"}},
            "are named corp",
        ),
        ("ada", {"kind": "user", "links": {"corp": ""}}, "1 to 1024 printable characters"),
        ("ada", {"kind": "user", "links": {"corp": "1\n"}}, "1 to 1024 printable characters"),
        ("acme/web", {"jobs": {"ci": {"issuer": "github"}}}, "missing required field `sub`"),
        (
            "acme/web",
            {"jobs": {"ci": {"issuer": "github", "sub": "1", "may": "admin"}}},
            "Invalid enum value 'admin'",
        ),
        ("acme", {"kind": "group", "members": {"bob": "owner"}}, "Invalid enum value 'owner'"),
        ("acme", {"kind": "group", "members": {"Bob": "read"}}, "must be in lower case: bob"),
        ("acme/web", {"kind": "user"}, "unknown field `kind`"),
        ("acme/web", {"grants": {"acme/api": "read"}}, "letters, digits"),
        ("acme/web", {"protect": {"main": {}}}, "invalid pattern 'main'"),
        ("acme/web", {"protect": {"refs/*/x": {}}}, "invalid pattern 'refs/*/x'"),
        ("acme/web", {"protect": {"HEAD": {"push": ["Bob"]}}}, "must be in lower case: bob"),
        ("acme/web", {"tokens": {"ci": {"sha256": HASH, "may": "all"}}}, "use an account's token"),
        ("acme/web", {"about": "x" * 351}, "at most 350 characters"),
        ("acme/web", None, "Expected `object`, got `null`"),
    ],
)
def test_an_invalid_record_is_refused(name: str, record: object, words: str) -> None:
    with pytest.raises(RecordRefused) as refused:
        decode(name, json.dumps(record).encode())
    assert str(refused.value).startswith(f"{name}: ")
    assert words in str(refused.value)


@pytest.mark.parametrize("blob", [b"", b"{", b"\xff", b'{"public": true} {}', b"[" * 100_000])
def test_invalid_json_is_refused(blob: bytes) -> None:
    with pytest.raises(RecordRefused):
        decode("acme/web", blob)


@pytest.mark.parametrize(
    ("name", "tag"), [("ada", "refs/tags/owner/ada"), ("acme/web", "refs/tags/repo/acme/web")]
)
def test_the_tag_of_a_record_is_named_after_the_record(name: str, tag: str) -> None:
    assert tag_of(name) == tag
    assert name_of(tag) == name


@pytest.mark.parametrize(
    "tag",
    [
        "refs/tags/ada",
        "refs/tags/owner/Ada",
        "refs/tags/owner/a/b",
        "refs/tags/repo/a",
        "refs/tags/hook/a/b",
        "refs/heads/owner/a",
    ],
)
def test_unrelated_refs_are_not_treated_as_records(tag: str) -> None:
    with pytest.raises(NameRefused):
        name_of(tag)


def test_route_names_and_role_names_cannot_be_owner_names() -> None:
    """Otherwise ``/repos/web`` could be either a repository's page or a REST resource."""
    something: Any = SimpleNamespace(public_url=None)
    app = create_app(
        something, something, integrity=something, rejoins=something, isolation=something
    )
    first = {
        route.path.split("/")[1] for router in app.state.routers for route in router.routes
    } | {"openapi.json"}
    assert (first - {"-"}) | set(ROLES) <= RESERVED
    with pytest.raises(NameRefused):
        check_name("-")
