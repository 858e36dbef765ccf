"""Tests which edits of access records are valid, and who may make them."""

from typing import Any

import pytest

from node.protocol.model.names import NameRefused
from node.records.access.credentials.tokens import sha256_of
from node.records.access.edit import LoginTaken, edited, merged, needs_cluster_admin, stamped
from node.records.access.records import (
    RECORD_BYTES_MAX,
    Group,
    RecordRefused,
    Removed,
    RepositoryRecord,
    User,
    encode,
    tag_of,
)
from tests.support.values.access import access, group, tokens, user
from tests.support.values.ssh import public_line

HASH = "9f" * 32
RECORDS = {
    "ada": user("ada", admin=True),
    "bob": user("bob"),
    "carol": {"kind": "removed"},
    "acme": group(bob="write"),
    "acme/web": {"grants": {"bob": "read", "carol": "write"}, "tokens": tokens("acme/web", "read")},
}
KEY = public_line()
WORLD = access(RECORDS)


@pytest.mark.parametrize(
    ("target", "patch", "result"),
    [
        ({"a": "b"}, {"a": "c"}, {"a": "c"}),
        ({"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}),
        ({"a": "b"}, {"a": None}, {}),
        ({"a": "b", "b": "c"}, {"a": None}, {"b": "c"}),
        ({"a": ["b"]}, {"a": "c"}, {"a": "c"}),
        ({"a": "c"}, {"a": ["b"]}, {"a": ["b"]}),
        ({"a": {"b": "c"}}, {"a": {"b": "d", "c": None}}, {"a": {"b": "d"}}),
        ({"a": [{"b": "c"}]}, {"a": [1]}, {"a": [1]}),
        (["a", "b"], ["c", "d"], ["c", "d"]),
        ({"a": "b"}, ["c"], ["c"]),
        ({"a": "foo"}, None, None),
        ({"a": "foo"}, "bar", "bar"),
        ({"e": None}, {"a": 1}, {"e": None, "a": 1}),
        ([1, 2], {"a": "b", "c": None}, {"a": "b"}),
        ({}, {"a": {"bb": {"ccc": None}}}, {"a": {"bb": {}}}),
    ],
)
def test_merge_patches_follow_rfc_7396(target: object, patch: object, result: object) -> None:
    """The cases are from appendix A of the RFC."""
    assert merged(target, patch) == result


CREDENTIALS = {
    "tokens": {"sha256": HASH},
    "keys": {"key": KEY},
    "links": "subject",
    "jobs": {"issuer": "corp", "sub": "subject"},
}


@pytest.mark.parametrize(
    ("holder", "has", "adds", "kind"),
    [
        ("ada", "keys", "tokens", "a key"),
        ("ada", "tokens", "links", "a token"),
        ("ada", "links", "keys", "a login"),
        ("ada/web", "jobs", "tokens", "a CI job"),
        ("ada/web", "keys", "jobs", "a key"),
    ],
)
def test_a_refusal_names_the_credential_that_has_the_name(holder, has, adds, kind) -> None:
    records = {"ada": {"kind": "user"}, "ada/web": {}}
    records[holder][has] = {"laptop": CREDENTIALS[has]}
    added = {adds: {"laptop": CREDENTIALS[adds]}}
    with pytest.raises(RecordRefused, match=f"^{holder} already has {kind} named laptop$"):
        edited(access(records), {holder: added})
    assert edited(access(records), {holder: {has: {"laptop": None}, **added}})


def test_one_edit_changes_several_records() -> None:
    changed = edited(
        WORLD,
        {
            "dave": {"kind": "user"},
            "acme": {"members": {"dave": "read", "bob": None}},
            "acme/web": {"public": True, "grants": {"dave": "write"}},
            "acme/api": {"archived": True},
            "bob": None,
        },
    )
    web = changed.pop("acme/web")
    assert isinstance(web, RepositoryRecord)
    assert web.public is True
    assert web.grants == {"bob": "read", "carol": "write", "dave": "write"}
    assert changed == {
        "dave": User(),
        "acme": Group({"dave": "read"}),
        "acme/api": RepositoryRecord(archived=True),
        "bob": Removed(),
    }


def test_removing_a_repository_record_leaves_no_tombstone() -> None:
    assert edited(WORLD, {"acme/web": None}) == {"acme/web": None}


def test_unchanged_records_are_left_out_of_an_edit() -> None:
    patch: dict[str, Any] = {
        "ada": {"admin": True},
        "carol": None,
        "dave": None,
        "acme/web": {"grants": {"dave": None}},
    }
    assert edited(WORLD, patch) == {}


@pytest.mark.parametrize(
    ("patch", "words"),
    [
        (
            {"carol": {"kind": "user"}},
            "carol was removed, and its name is never used again: choose another one",
        ),
        ({"operator": {"kind": "user"}}, "operator is reserved: choose another name"),
        (
            {"dave": {"disabled": True}},
            "no account or group dave: check the spelling, or add it with gitquorum user add dave",
        ),
        ({"dave": 1}, "there is no account or group dave"),
        ({"acme": {"kind": "user", "members": None}}, "acme exists already"),
        ({"bob": {"kind": "removed", "tokens": None}}, "bob exists already"),
        ({"bob": {"admin": None, "nmae": 1}}, "bob: Object contains unknown field `nmae`"),
        (
            {"acme/web": {"grants": {"dave": "read"}}},
            "acme/web cannot refer to dave, because there is no such account or group",
        ),
        ({"acme/api": {"grants": {"carol": "read"}}}, "acme/api cannot refer to carol"),
        (
            {"acme/web": {"grants": {"bob": "write", "qa": "read"}}, "qa": None},
            "acme/web cannot refer to qa",
        ),
        (
            {"acme/web": {"protect": {"HEAD": {"push": ["qa", "write"]}}}},
            "acme/web cannot refer to qa",
        ),
        (
            {"acme": {"members": {"acme": "read"}}},
            "groups cannot be nested: add the members of the group acme",
        ),
        ({"bob": None, "acme/api": {"grants": {"bob": "read"}}}, "acme/api cannot refer to bob"),
        (
            {"bob": {"tokens": {"x": {"sha256": sha256_of("ada-all")}}}},
            "the token bob/x has the same secret as another token",
        ),
        (
            {"bob": {"tokens": {"x": {"sha256": HASH}, "y": {"sha256": HASH}}}},
            "has the same secret as another token",
        ),
        ({"acme": {"members": {"carol": "read"}}}, "there is no such account: it was removed"),
        ({"acme": {"parts": {"members": {"id": "0" * 24}}}}, "the field parts cannot be set"),
        (
            {"acme/web": {"protect": {f"refs/heads/{n}{'x' * 900}": {} for n in range(60)}}},
            "acme/web has more than 49152 bytes",
        ),
    ],
)
def test_an_invalid_edit_is_refused_with_a_reason(patch: dict[str, Any], words: str) -> None:
    with pytest.raises(RecordRefused) as refused:
        edited(WORLD, patch)
    assert words in str(refused.value)


@pytest.mark.parametrize("name", ["Bob", "acme/Web", "a/b/c", "", "*", "bob."])
def test_a_record_needs_a_valid_name(name: str) -> None:
    with pytest.raises(NameRefused):
        edited(WORLD, {name: {"kind": "user"}})


def test_a_deeply_nested_patch_is_refused_with_a_clear_error() -> None:
    deep: object = 1
    for _ in range(100_000):
        deep = {"a": deep}
    with pytest.raises(RecordRefused, match="nested too deeply"):
        edited(WORLD, {"acme/web": deep})


def test_an_account_can_be_disabled_even_if_its_record_is_full() -> None:
    by = "x" * RECORD_BYTES_MAX
    most = None
    while most is None:
        try:
            most = edited(
                WORLD, {"bob": {"tokens": None, "keys": {"big": {"key": KEY, "by": by}}}}
            )["bob"]
        except RecordRefused:
            by = by[1:]
    assert isinstance(most, User)
    full = WORLD.updated({tag_of("bob"): encode(most)})
    disabled = edited(full, {"bob": {"disabled": True}})["bob"]
    assert disabled is not None
    assert len(encode(disabled)) == RECORD_BYTES_MAX


def test_two_records_that_share_a_secret_can_still_be_disabled() -> None:
    world = access({"ada": user("ada"), "bob": user("ada")})
    assert edited(world, {"bob": {"disabled": True}})
    assert edited(world, {"ada": {"tokens": {"all": None}}})


def test_removal_is_the_only_edit_allowed_on_an_unreadable_record() -> None:
    world = WORLD.updated({tag_of("acme/web"): b"{", tag_of("bob"): b"{"})
    for name in ("acme/web", "bob"):
        with pytest.raises(RecordRefused, match=f"{name} cannot be read"):
            edited(world, {name: {"public": True}})
    assert edited(world, {"acme/web": None, "bob": None}) == {"acme/web": None, "bob": Removed()}


@pytest.mark.parametrize(
    ("patch", "cluster"),
    [
        ({"bob": {"links": {"corp": "2"}}}, True),
        ({"bob": {"keys": {"desk": {"key": KEY}}}}, False),
        ({"acme/web": {"keys": {"desk": {"key": KEY}}}}, False),
        ({"acme/web": {"jobs": {"ci": {"issuer": "github", "sub": "1"}}}}, False),
        ({"acme/web": {"public": True, "grants": {"bob": "admin"}, "tokens": None}}, False),
        ({"acme/web": None}, False),
        ({"acme/api": {"public": True}}, False),
        ({"acme": {"members": {"ada": "admin"}}}, False),
        ({"bob": {"tokens": {"read": None}}}, False),
        ({"bob": {"tokens": {"read": {"may": "all"}}}}, True),
        ({"bob": {"tokens": {"new": {"sha256": HASH}}}}, True),
        ({"acme/api": {"tokens": {"new": {"sha256": HASH}}}}, True),
        ({"bob": {"admin": True}}, True),
        ({"bob": {"disabled": True}}, True),
        ({"bob": None}, True),
        ({"acme": None}, True),
        ({"dave": {"kind": "user"}}, True),
        ({"qa": {"kind": "group"}}, True),
        ({"acme/web": {"public": True}, "bob": {"admin": True}}, True),
    ],
)
def test_some_changes_require_a_cluster_admin(patch: dict[str, Any], cluster: bool) -> None:
    assert needs_cluster_admin(WORLD, edited(WORLD, patch)) is cluster


def test_a_login_can_be_linked_to_only_one_account() -> None:
    world = access({**RECORDS, "ada": user("ada", links={"corp": "1"})})
    taken = {"bob": {"links": {"corp": "1"}}}
    with pytest.raises(LoginTaken, match="gitquorum user unlink ada corp"):
        edited(world, taken)
    with pytest.raises(LoginTaken):
        edited(WORLD, {"ada": {"links": {"corp": "1"}}, **taken})
    assert edited(world, {"ada": {"links": {"corp": None}}, **taken})
    assert edited(world, {"bob": {"links": {"corp": "2", "wiki": "1"}}})
    assert not needs_cluster_admin(world, edited(world, {"ada": {"links": {"corp": None}}}))


def test_a_request_can_change_only_a_limited_amount_of_data() -> None:
    """Otherwise the owner of 500 repositories could keep every node busy for five seconds with a 13
    KB request."""
    large = {"grants": dict.fromkeys((f"account-{number}" for number in range(2000)), "read")}
    world = access({"eve": user("eve"), **{f"eve/{number}": large for number in range(20)}})
    few = {f"eve/{number}": {"about": "a"} for number in range(5)}
    assert len(edited(world, few)) == 5
    with pytest.raises(RecordRefused, match=r"500 records.*262144 bytes"):
        edited(world, {f"eve/{number}": {"about": "a"} for number in range(20)})
    with pytest.raises(RecordRefused, match=r"500 records.*262144 bytes"):
        edited(world, {f"new-{number}": {"kind": "user"} for number in range(501)})
    with pytest.raises(RecordRefused, match="100 patterns"):
        edited(
            world, {"eve/new": {"protect": {f"refs/heads/{number}": {} for number in range(101)}}}
        )


def test_an_edit_does_not_change_the_recorded_creator_of_an_existing_job() -> None:
    job = {"issuer": "github", "sub": "repo:octo/web"}
    changed = edited(WORLD, {"acme/web": {"jobs": {"ci": job}}})
    first = stamped(WORLD, changed, "bob/laptop")["acme/web"]
    assert isinstance(first, RepositoryRecord)
    assert first.jobs["ci"].by == "bob/laptop"
    world = WORLD.updated({tag_of("acme/web"): encode(first)})
    changed = edited(world, {"acme/web": {"jobs": {"more": job}}})
    second = stamped(world, changed, "ada/first")["acme/web"]
    assert isinstance(second, RepositoryRecord)
    assert {name: each.by for name, each in second.jobs.items()} == {
        "ci": "bob/laptop",
        "more": "ada/first",
    }
