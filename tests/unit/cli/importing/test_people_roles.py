"""An update follows the roles at the source, but undoes no choice here, and copies no freeze."""

import pytest

from node.cli.importing.people.freeze import freeze_between, frozen_repositories
from node.cli.importing.people.roles import Given, Slot


@pytest.mark.parametrize(
    ("floor", "given", "present", "wanted", "result"),
    [
        (None, "write", "write", "admin", "admin"),
        (None, "write", "write", None, None),
        (None, "write", None, "admin", None),
        (None, "write", "admin", "read", "read"),
        (None, "read", "admin", "write", "admin"),
        ("read", "write", "write", None, "read"),
        ("write", "write", "write", None, "write"),
        ("write", "write", "admin", None, "admin"),
        ("write", "write", None, "admin", None),
        ("admin", None, "admin", "read", "admin"),
    ],
)
def test_a_role_follows_the_source_unless_it_was_chosen_here(floor, given, present, wanted, result):
    assert Given(given, floor).updated(present, wanted) == result


def roles(writers, readers=""):
    """Each letter is an account. The owner's admin is ``o``."""
    found = {
        Slot("acme", "members", "o"): "admin",
        Slot("acme", "grants", "devs"): "write",
        Slot("acme/web", "grants", "qa"): "read",
    }
    found |= {Slot("devs", "members", name): "read" for name in writers}
    return found | {Slot("qa", "members", name): "admin" for name in readers}


@pytest.mark.parametrize(
    ("before", "writers", "readers", "losers"),
    [
        ("abc", "", "abc", "abc"),
        ("abc", "c", "ab", "ab"),
        ("abc", "", "", "abc"),
        ("a", "", "a", "a"),
        ("abc", "bc", "a", ""),
        ("abc", "c", "", ""),
        ("a", "", "", ""),
        ("", "", "", ""),
    ],
)
def test_a_freeze_differs_from_a_few_changes(before, writers, readers, losers):
    active = {"o", *writers, *readers}
    freeze = freeze_between(roles(before), roles(writers, readers), "acme", set("oabc"), active)
    assert (freeze.losers if freeze else set()) == set(losers)


@pytest.mark.parametrize(
    ("after", "is_frozen"),
    [
        (("read", "read", "read"), True),
        (("read", "read", None), True),
        (("read", "read", "write"), False),
        (("read", None, None), False),
        ((None, None, None), False),
    ],
)
def test_a_repository_is_frozen_if_its_last_writers_become_readers(after, is_frozen):
    slots = [Slot("acme/web", "grants", name) for name in "abc"]
    before = roles("") | dict.fromkeys(slots, "write")
    changed = before | dict(zip(slots, after, strict=True))
    assert bool(frozen_repositories(before, changed, "acme", set("oabc"))) == is_frozen
