"""What an edit takes away, and whether that needs the user's consent."""

import pytest

from node.records.access.credentials.links import further_label
from node.records.access.removals import added_to, removed_by, removed_by_all

CI = {"statuses": ["ci"]}


@pytest.mark.parametrize(
    ("rule", "patch", "expected"),
    [
        (None, {"force": ["write"]}, {}),
        (CI, {"statuses": ["CI", "lint"]}, {}),
        (CI, {"statuses": ["lint"]}, {"stop requiring the status ci for main": True}),
        (CI, {"bypass": ["bob"]}, {"let bob bypass the statuses of main": True}),
        ({}, CI | {"bypass": ["bob"]}, {}),
        ({}, {"push": ["bob"]}, {"no longer let every writer push to main": False}),
        ({"push": ["bob"]}, {"push": ["write"]}, {"let every writer push to main": True}),
        (
            CI | {"reporters": ["bot"]},
            {"reporters": None},
            {"let every writer report statuses for main": True},
        ),
        ({}, None, {"remove the rule for main (push: write; force: admin)": True}),
    ],
)
def test_only_a_weaker_rule_needs_consent(rule, patch, expected):
    record = {} if rule is None else {"protect": {"refs/heads/main": rule}}
    assert dict(removed_by("acme/web", record, {"protect": {"refs/heads/main": patch}})) == expected


def test_a_repository_has_default_rules_to_weaken_but_an_owner_has_none():
    patch = {"protect": {"HEAD": {"force": ["write"]}}}
    found = removed_by_all({}, {"acme": patch, "acme/web": patch})
    assert dict(found) == {
        "let every writer force-push or delete the default branch (acme/web)": True
    }


def test_adding_keeps_the_default_names_and_repeats_nothing():
    patch = added_to(CI, {"force": ["bob", "bob"], "statuses": ["CI", "lint"]})
    assert patch == {"force": ["admin", "bob"], "statuses": ["ci", "lint"]}


def test_further_logins_go_with_the_first():
    record = {"links": {"corp": "A", further_label("corp", "B"): "B"}}
    found = removed_by("bob", record, {"links": {"corp": None}})
    assert list(dict(found)) == ["remove the login A at corp", "remove the login B at corp"]
