"""Tests how snapshots of the access records are updated, and how they handle unreadable records."""

import json

import pytest
from hypothesis import given

from node.access.records import KEYS_TAG, tag_of
from node.access.rules import CLUSTER, Right, Ruling, decide
from node.access.snapshot import Snapshot
from node.protocol.model.ids import OwnerId, RefName, RepoId
from tests.support.values.access import NOW, access, group, shows, tokens, user
from tests.unit.access.worlds import World, worlds

WORLD = {
    "ada": user("ada", admin=True),
    "bob": user("bob"),
    "eve": user("eve"),
    "acme": group(bob="write"),
    "acme/web": {"public": True, "tokens": tokens("acme/web", "write")},
}


def blobs(world: World) -> dict[RefName, bytes | None]:
    return {tag_of(name): json.dumps(record).encode() for name, record in world.items()}


def content(snapshot: Snapshot) -> object:
    return dict(snapshot.records), snapshot.index.terms("", "~", 10_000)


@given(worlds, worlds)
def test_an_updated_snapshot_equals_one_built_from_scratch(before: World, after: World) -> None:
    gone = {tag_of(name): None for name in before.keys() - after.keys()}
    assert content(access(before).updated(blobs(after) | gone)) == content(access(after))


def test_a_token_secret_can_be_moved_to_another_record() -> None:
    first, second = access({"bob": user("ada"), "ada": user("bob")}), access({"ada": user("ada"), "bob": user("bob")})
    assert content(first.updated(blobs({"ada": user("ada"), "bob": user("bob")}))) == content(second)


def test_a_snapshot_never_changes() -> None:
    before = access(WORLD)
    before.updated({tag_of("bob"): None, tag_of("acme/web"): b"broken"})
    assert content(before) == content(access(WORLD))


def test_the_ssh_keys_tag_is_not_treated_as_a_record() -> None:
    assert content(Snapshot().updated({KEYS_TAG: b"any"})) == content(Snapshot())


@pytest.mark.parametrize("tag", ["refs/tags/owner/eve", "refs/tags/repo/acme/api", "refs/tags/hook/ci"])
def test_an_unreadable_record_makes_access_unknown_rather_than_denied(tag: str) -> None:
    world = access(WORLD).updated({RefName(tag): b'{"kind":"user","from":"a newer version"}'})
    assert list(world.unreadable) == [tag]
    for secret in ("wrong", "bob-read"):
        assert decide(world, shows(secret), NOW, Right.ADMIN, OwnerId("acme")).answer is Ruling.UNKNOWN
    assert decide(world, shows("bob-write"), NOW, Right.WRITE, RepoId("acme/web")).answer is Ruling.ALLOWED
    assert content(access(WORLD)) == content(world.updated({RefName(tag): None} | blobs({"eve": user("eve")})))


def test_access_that_depends_on_an_unreadable_record_is_not_granted() -> None:
    world = access(WORLD).updated({tag_of("acme/web"): b"{", tag_of("bob"): b""})
    for secret, right, answer in (
        ("ada-all", Right.READ, Ruling.ALLOWED),
        ("ada-all", Right.WRITE, Ruling.UNKNOWN),
        ("ada-all", Right.ADMIN, Ruling.ALLOWED),
        ("acme/web-write", Right.READ, Ruling.UNKNOWN),
        ("eve-all", Right.FETCH, Ruling.UNKNOWN),
        ("bob-all", Right.FETCH, Ruling.UNKNOWN),
    ):
        assert decide(world, shows(secret), NOW, right, RepoId("acme/web")).answer is answer, (secret, right)
    assert decide(world, shows("ada-all"), NOW, Right.ADMIN, CLUSTER).answer is Ruling.ALLOWED
