"""Tests ref patterns: matching, overlap, and the required cluster level."""

import re
from itertools import product

import pytest

from node.protocol.model.names import NameRefused
from node.records.access.protection.ref_patterns import check_pattern, lookup, overlap
from tests.support.protection import told

HEADS = "refs/heads/"


def matches(pattern: str, branch: str) -> bool:
    return bool(lookup({HEADS + pattern: "yes"})(HEADS + branch))


@pytest.mark.parametrize(
    ("pattern", "matched", "others"),
    [
        ("main", "main", "main2 main/x"),
        ("release/*", "release/1 release/1/fix", "release releases/1"),
        ("hotfix/**", "hotfix/2 hotfix/2/login", "hotfix"),
        ("*-stable", "2-0-stable a-stable-stable", "team/2-stable 2-stable/x 2-stable2"),
        ("env/*/live", "env/eu/live", "env/live env/eu/west/live env/eu/live2"),
        ("**/*-stable", "2-stable a/b/2-stable a-stable/b-stable", "2-stable/fix"),
        ("v*.x/*", "v1.x/a/b", "v1-x/a v1/2.x/a"),
    ],
)
def test_a_pattern_matches_the_documented_branches(pattern: str, matched: str, others: str) -> None:
    check_pattern(HEADS + pattern)
    assert [
        branch for branch in f"{matched} {others}".split() if matches(pattern, branch)
    ] == matched.split()


def test_matching_and_overlap_checks_agree_with_a_regular_expression() -> None:
    names = ["".join(each) for length in range(7) for each in product("ab/", repeat=length)]
    matched = {}
    for pieces in product(("a", "b/", "*a", "*/", "/**/"), ("", "*b", "/**/a"), ("", "a", "*")):
        pattern = "".join(pieces)

        def translate(wildcard):
            if wildcard[0] == "**/":
                return "(.*/)?"
            return ".*" if wildcard.end() == len(wildcard.string) else "[^/]*"

        naive = re.sub(r"\*\*/|\*$|\*", translate, pattern)
        found = lookup({HEADS + pattern: "yes"})
        matched[pattern] = {name for name in names if found(HEADS + name)}
        assert matched[pattern] == set(filter(re.compile(naive).fullmatch, names)), pattern
    for one, other in product(
        [pattern for pattern in matched if len(pattern.replace("*", "")) <= 3], repeat=2
    ):
        assert overlap(one, other) == bool(matched[one] & matched[other]), (one, other)


@pytest.mark.parametrize(
    ("pattern", "branch"), [("*a" * 90 + "b", "a" * 1000), ("**/a/" * 36 + "b", "a/" * 500 + "a")]
)
def test_a_pattern_with_many_wildcards_does_not_backtrack(pattern: str, branch: str) -> None:
    """A backtracking matcher would not finish."""
    check_pattern(HEADS + pattern)
    assert not matches(pattern, branch)


@pytest.mark.parametrize(
    ("pattern", "reason"),
    [
        ("refs/*/x", "a fixed prefix"),
        ("refs/heads/**-stable", "between slashes"),
        ("refs/heads/a**/b", "between slashes"),
        ("refs/heads/a/***", "between slashes"),
        ("refs/heads/v[0-9]", "only wildcards"),
        ("refs/heads/*/", "refuses this ref name"),
        ("refs/pull/*/head", "cannot be written"),
        ("refs/heads/*" + "a" * 200, "at most 200"),
    ],
)
def test_a_malformed_pattern_is_refused_with_the_reason(pattern: str, reason: str) -> None:
    with pytest.raises(NameRefused, match=reason):
        check_pattern(pattern)


def test_a_branch_rule_applies_to_shadowing_refs_but_not_to_unrelated_refs() -> None:
    rules = {"refs/heads/*/live": {"push": ["admin"]}}
    refs = ("heads/eu/live", "eu/live", "heads/live", "tags/live", "notes/live")
    assert [ref for ref in refs if told(rules, "bob-all", f"create {ref}")] == [
        "heads/eu/live",
        "eu/live",
    ]
