"""Tests how states of the access records are updated, and how they handle unreadable records."""

import json
from functools import partial

import pytest
from hypothesis import given

from node.protocol.model.ids import OwnerId, RefName, RepoId
from node.records.access.reach import editable
from node.records.access.records import KEYS_TAG, tag_of
from node.records.access.rules import CLUSTER, Right, Ruling, Who, decide, right_to_record
from node.records.access.state import AccessState
from tests.support.values.access import NOW, access, group, shows, tokens, user
from tests.unit.records.access.worlds import World, worlds

WORLD = {
    "ada": user("ada", admin=True),
    "bob": user("bob"),
    "eve": user("eve"),
    "acme": group(bob="write"),
    "acme/web": {"public": True, "tokens": tokens("acme/web", "write")},
}


def blobs(world: World) -> dict[RefName, bytes | None]:
    return {tag_of(name): json.dumps(record).encode() for name, record in world.items()}


def content(state: AccessState) -> object:
    return dict(state.records), state.index.terms("", "~", 10_000)


@pytest.mark.slow
@given(worlds, worlds)
def test_an_updated_state_equals_one_built_from_scratch(before: World, after: World) -> None:
    gone = {tag_of(name): None for name in before.keys() - after.keys()}
    assert content(access(before).updated(blobs(after) | gone)) == content(access(after))


@pytest.mark.slow
@given(worlds)
def test_the_index_finds_every_record_that_a_client_may_edit(world: World) -> None:
    hook = {"url": "https://ci.example.org", "since": 1}
    patterns = [name if "/" in name else f"{name}/*" for name in world]
    hooks = {
        f"hook:h{number}": hook | {"repos": [each], "by": "ada", "owned": number % 2 == 0}
        for number, each in enumerate(patterns)
    }
    state = access({**world, **hooks})
    names = sorted(state.records)
    assert len(names) == 2 * len(world)
    for holder in world:
        who = Who(holder, Right.ADMIN, holder)
        expected = [name for name in names if right_to_record(state, who, name) >= Right.ADMIN]
        for after in ("", *names[::3]):
            assert list(editable(state, who, after)) == [name for name in expected if name > after]


def test_a_term_that_its_record_lacks_grants_nothing() -> None:
    real = access(WORLD)
    forged = access(WORLD | {"eve": user("mallory", admin=True), "acme": group(eve="admin")})
    state = AccessState(real.blobs, forged.index)
    assert forged.token(shows("mallory-all").sha256)
    assert state.token(shows("mallory-all").sha256) is None
    assert state.groups_of("eve") == []
    assert list(state.admins()) == ["ada"]


def test_a_lost_term_lifts_no_restriction() -> None:
    real = access(WORLD).updated({tag_of("acme/web"): b"{"})
    state = AccessState(real.blobs, access(WORLD).index)
    assert not state.unreadable
    assert (
        decide(state, shows("bob-write"), NOW, Right.WRITE, RepoId("acme/web")).answer
        is Ruling.FORBIDDEN
    )


def test_unknown_tokens_and_names_evict_no_record(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.records.access.state.CACHED_BYTES_MAX", 20_000)
    state = access(WORLD)
    reads = []
    push = partial(decide, state, shows("bob-write"), NOW, Right.WRITE, RepoId("acme/web"))
    assert push().answer is Ruling.ALLOWED
    for number in range(500):
        assert (
            decide(state, shows(f"wrong-{number}"), NOW, Right.READ, RepoId(f"x/{number}")).answer
            is Ruling.UNIDENTIFIED
        )
    monkeypatch.setattr(state.index, "terms", lambda *bounds: reads.append(bounds))
    get = type(state.blobs).get

    def noting(table, key, default=None):
        if table is state.blobs:
            reads.append(key)
        return get(table, key, default)

    monkeypatch.setattr(type(state.blobs), "get", noting)
    assert push().answer == Ruling.ALLOWED
    assert reads == []


def test_a_token_secret_can_be_moved_to_another_record() -> None:
    first = access({"bob": user("ada"), "ada": user("bob")})
    second = access({"ada": user("ada"), "bob": user("bob")})
    updated = first.updated(blobs({"ada": user("ada"), "bob": user("bob")}))
    assert content(updated) == content(second)


def test_a_state_never_changes() -> None:
    before = access(WORLD)
    before.updated({tag_of("bob"): None, tag_of("acme/web"): b"broken"})
    assert content(before) == content(access(WORLD))


def test_the_ssh_keys_tag_is_not_treated_as_a_record() -> None:
    assert content(AccessState().updated({KEYS_TAG: b"any"})) == content(AccessState())


@pytest.mark.parametrize(
    "tag", ["refs/tags/owner/eve", "refs/tags/repo/acme/api", "refs/tags/hook/ci"]
)
def test_an_unreadable_record_makes_access_unknown_rather_than_denied(tag: str) -> None:
    world = access(WORLD).updated({RefName(tag): b'{"kind":"user","from":"a newer version"}'})
    assert list(world.unreadable) == [tag]
    for secret in ("wrong", "bob-read"):
        assert (
            decide(world, shows(secret), NOW, Right.ADMIN, OwnerId("acme")).answer is Ruling.UNKNOWN
        )
    assert (
        decide(world, shows("bob-write"), NOW, Right.WRITE, RepoId("acme/web")).answer
        is Ruling.ALLOWED
    )
    assert content(access(WORLD)) == content(
        world.updated({RefName(tag): None} | blobs({"eve": user("eve")}))
    )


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
        assert decide(world, shows(secret), NOW, right, RepoId("acme/web")).answer is answer, (
            secret,
            right,
        )
    assert decide(world, shows("ada-all"), NOW, Right.ADMIN, CLUSTER).answer is Ruling.ALLOWED
