"""Tests which updates of protected refs are refused, and for whom."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.protocol.model.ids import RefName
from node.records.access.protection.protect import ALWAYS, RefusedUpdates
from tests.support.protection import MAIN, UPDATES, judged, told

ADMIN = "protected: force needs admin"


@pytest.mark.parametrize(
    ("who", "wanted", "answer"),
    [
        ("bob-all", "create heads/main", ""),
        ("bob-all", "push heads/main", f"if rewound, {ADMIN}"),
        ("bob-all", "delete heads/main", ADMIN),
        ("bob-all", "push heads/topic", ""),
        ("bob-all", "delete heads/topic", ""),
        ("bob-all", "create tags/v1", ""),
        ("bob-all", "push tags/v1", ADMIN),
        ("bob-all", "delete tags/v1", ADMIN),
        ("ada-all", "push heads/main", ""),
        ("ada-all", "delete tags/v1", ""),
        ("ada-write", "delete tags/v1", ADMIN),
        ("acme/web-write", "push heads/main", f"if rewound, {ADMIN}"),
    ],
)
def test_the_default_branch_and_tags_are_protected_by_default(
    who: str, wanted: str, answer: str
) -> None:
    assert told({}, who, wanted) == answer


@pytest.mark.parametrize(
    ("protect", "who", "wanted", "answer"),
    [
        (
            {"refs/heads/release/*": {"push": ["qa"]}},
            "bob-all",
            "create heads/release/1",
            "protected: push needs qa",
        ),
        (
            {"refs/heads/release/*": {"push": ["qa"]}},
            "ada-all",
            "push heads/release/1",
            "protected: push needs qa",
        ),
        ({"refs/heads/release/*": {"push": ["qa"]}}, "carol-all", "create heads/release/1", ""),
        ({"refs/heads/release/*": {"push": ["qa"]}}, "carol-all", "delete heads/release/1", ADMIN),
        ({"refs/heads/release/*": {"push": ["qa"]}}, "bob-all", "create heads/release-notes", ""),
        ({"refs/heads/rel*": {"push": ["qa", "bob"]}}, "bob-all", "create heads/release/1", ""),
        (
            {"refs/heads/rel*": {"push": ["qa", "bob"]}},
            "dave-all",
            "create heads/rel",
            "protected: push needs qa or bob",
        ),
        ({"refs/heads/x": {"force": ["write"]}}, "bob-all", "delete heads/x", ""),
        (
            {"refs/heads/x": {"push": []}},
            "ada-all",
            "push heads/x",
            "protected: push needs another rule",
        ),
        ({"HEAD": {"force": ["write"]}}, "bob-all", "push heads/main", ""),
        (
            {"HEAD": {"push": ["admin"]}},
            "bob-all",
            "push heads/main",
            "protected: push needs admin",
        ),
        ({"refs/tags/*": {"force": ["bob"]}}, "bob-all", "push tags/v1", ""),
        (
            {"refs/heads/main": {"force": ["write"]}},
            "bob-all",
            "push heads/main",
            f"if rewound, {ADMIN}",
        ),
    ],
)
def test_a_rule_refuses_only_the_restricted_updates(
    protect: dict[str, Any], who: str, wanted: str, answer: str
) -> None:
    assert told(protect, who, wanted) == answer


def test_each_ref_of_a_push_is_checked_separately() -> None:
    found = judged(
        {}, "bob-all", "push heads/main", "push heads/topic", "create tags/v2", "delete tags/v1"
    )
    assert found == RefusedUpdates({RefName("refs/tags/v1"): ADMIN}, {MAIN: ADMIN}, {})


_lists = st.lists(st.sampled_from(["read", "write", "admin", "qa", "bob", "carol"]), max_size=2)
_rules = st.dictionaries(
    st.sampled_from(["refs/heads/*", "refs/heads/main", "refs/heads/ma*", "refs/tags/v*"]),
    st.fixed_dictionaries({"push": _lists, "force": _lists}),
)


@settings(max_examples=40)
@given(_rules, _rules, st.sampled_from(["ada-all", "bob-write", "carol-all", "acme/web-write"]))
def test_adding_a_rule_never_allows_more_updates(
    some: dict[str, Any], more: dict[str, Any], who: str
) -> None:
    wanted = [
        f"{how} {ref}"
        for how in UPDATES
        for ref in ("heads/main", "heads/topic", "tags/v1", "tags/x")
    ]
    assert not ALWAYS.keys() & more.keys()
    for each in wanted:
        few = judged(some, who, each)
        many = judged({**more, **some}, who, each)
        assert few.anyway.keys() <= many.anyway.keys()
        assert few.if_rewound.keys() <= many.if_rewound.keys() | many.anyway.keys()


def test_a_rule_also_applies_to_refs_that_could_shadow_the_protected_ref():
    rules = {
        pattern: {"push": ["admin"]}
        for pattern in ("refs/heads/release/*", "refs/meta/*", "refs/heads/tags/*")
    }
    found = judged(
        rules,
        "bob-write",
        "create release/1",
        "create meta/config",
        "delete bugs/1",
        "create tags/v1",
    )
    assert found.anyway.keys() == {"refs/release/1", "refs/meta/config"}
