"""Tests attacks on access control. Each test is a row of the threat table."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.protocol.model.ids import OwnerId, RepoId
from node.records.access.credentials.tokens import Token, added, sha256_of
from node.records.access.edit import edited
from node.records.access.records import RecordRefused, check_name, encode, tag_of
from node.records.access.rules import CLUSTER, Right, Ruling, decide, identify, right_of
from node.records.access.state import AccessState
from tests.support.values.access import NOW, access, group, shows, tokens, user
from tests.unit.records.access.worlds import ACCOUNTS, GROUPS, REPOSITORIES, World, worlds


def after(world: AccessState, patch: dict[str, object]) -> AccessState:
    """Applies a patch and returns the new state.
    Changed records are encoded and decoded, as in real storage."""
    changed = edited(world, patch)
    return world.updated(
        {
            tag_of(name): None if record is None else encode(record)
            for name, record in changed.items()
        }
    )


def test_only_a_secret_is_accepted_as_a_password() -> None:
    """No value stored in a record, such as a hash, public key, subject or name, may work as a
    password."""
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5"
    records = {
        "ada": user("ada", admin=True, keys={"desk": {"key": key}}, links={"corp": "00u1"}),
        "ada/web": {
            "public": True,
            "tokens": tokens("ada/web", "write"),
            "keys": {"robot": {"key": key}},
            "jobs": {
                "ci": {
                    "issuer": "github",
                    "sub": "repo:ada/web",
                    "claims": {"repository_id": "456"},
                }
            },
        },
    }
    world = access(records)
    shown = {"", "operator/node-1", "anonymous", CLUSTER, key, sha256_of(key), *records}
    for word in shown.union(json.dumps(records).split('"')):
        assert (
            decide(world, shows(word), NOW, Right.FETCH, RepoId("ada/web")).answer
            is Ruling.UNIDENTIFIED
        ), word
    assert decide(world, shows("ada-all"), NOW, Right.ADMIN).answer is Ruling.ALLOWED


def test_a_reused_name_does_not_inherit_old_rights() -> None:
    world = access(
        {
            "ada": user("ada", admin=True),
            "bob": user("bob"),
            "acme": group(ada="read"),
            "acme/web": {
                "public": True,
                "grants": {"bob": "admin"},
                "tokens": tokens("acme/web", "write"),
            },
        }
    )
    # While the deleted repository's record still exists, bob cannot create the repository again.
    assert (
        decide(world, shows("bob-all"), NOW, Right.ADMIN, OwnerId("acme")).answer
        is Ruling.FORBIDDEN
    )
    # Recreating the repository removes the old record first.
    new = after(world, {"acme/web": None})
    for secret in ("bob-all", "acme/web-write"):
        assert (
            decide(new, shows(secret), NOW, Right.FETCH, RepoId("acme/web")).answer
            is not Ruling.ALLOWED
        )
    # Removing bob leaves his grant in place. This is harmless, because nobody can reuse his name.
    gone = after(world, {"bob": None})
    assert gone.repository("acme/web").grants == {"bob": "admin"}
    assert (
        decide(gone, shows("bob-all"), NOW, Right.FETCH, RepoId("acme/web")).answer
        is Ruling.UNIDENTIFIED
    )
    for kind in ("user", "group"):
        with pytest.raises(RecordRefused, match="never used again"):
            after(gone, {"bob": {"kind": kind}})


@given(
    worlds,
    st.sampled_from(
        [
            f"{holder}-{may}"
            for holder in (*ACCOUNTS, *REPOSITORIES)
            for may in ("read", "write", "all")
        ]
    ),
    st.sampled_from((*ACCOUNTS, *REPOSITORIES)),
    st.sampled_from(["read", "write", "all"]),
)
def test_a_token_cannot_create_a_token_with_more_rights(
    world: World, maker: str, holder: str, may: str
) -> None:
    """A client may create a token only if the client already has every right that the new token
    would grant."""
    before = access(world)
    if (
        decide(before, shows(maker), NOW, Right.ADMIN, check_name(holder)).answer
        is not Ruling.ALLOWED
    ):
        return
    patch = added("new", Token(sha256_of("new"), may), None, NOW)  # type: ignore[arg-type]
    try:
        now = after(before, {holder: {"tokens": patch}})
    except RecordRefused:
        return
    for on in (CLUSTER, *map(check_name, (*ACCOUNTS, *GROUPS, *REPOSITORIES))):
        new, old = (
            right_of(now, identify(now, shows(secret), NOW), on) for secret in ("new", maker)
        )
        assert new <= old, on


@given(
    worlds, st.sampled_from([*ACCOUNTS, *GROUPS, *REPOSITORIES]), st.sampled_from(list(Right)[1:])
)
def test_access_is_denied_by_default(world: World, on: str, right: Right) -> None:
    """Without records, a client has no rights.
    A repository without a record is open only to its owner and to admins."""
    name = check_name(on)
    assert decide(access(world), shows("a guess"), NOW, right, name).answer is Ruling.UNIDENTIFIED
    assert decide(AccessState(), shows("ada-all"), NOW, right, name).answer is Ruling.UNIDENTIFIED
    owners = access(
        {
            owner: record
            for owner, record in world.items()
            if "/" not in owner and not record.get("admin")
        }
    )
    for account in ACCOUNTS:
        if decide(owners, shows(f"{account}-all"), NOW, right, name).answer is Ruling.ALLOWED:
            owner = on.split("/")[0]
            assert account == owner or account in world[owner]["members"]
