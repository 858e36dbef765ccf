"""The grants and the creators of an owner: what may be stored, and what refers to them."""

import pytest

from node.cli.client.patches import steps_of
from node.records.access.edit import CHANGED_MAX, edited
from node.records.access.hooks import hook_listing
from node.records.access.offboarding.removed import cleanups
from node.records.access.records import OWNER_GRANTS_MAX, Group, RecordRefused, User, check_level
from node.records.access.rules import Right, Who, is_guest, right_to_record
from node.records.pulls.people import admins_of
from tests.support.values.access import access, group, user

PEOPLE = {"ada": user("ada"), "bob": user("bob"), "devs": group(bob="read")}
BOB = Who("bob/all", Right.ADMIN, "bob")


def with_grants(**grants):
    return access(PEOPLE | {"acme": group(ada="admin") | {"grants": grants}})


@pytest.mark.parametrize(
    "record",
    [User(grants={"bob": "read"}), Group(grants={"bob": "read"}), Group(creators={"bob": "admin"})],
)
def test_they_are_stored_only_at_a_level_that_every_node_can_read(record):
    check_level(record, 10)
    with pytest.raises(RecordRefused, match="needs cluster level 10"):
        check_level(record, 9)


@pytest.mark.parametrize(
    ("patch", "problem"),
    [
        ({"devs": {"grants": {"nobody": "read"}}}, "no such account or group"),
        ({"devs": {"grants": {"write": "read"}}}, "no such account or group"),
        ({"devs": {"creators": {"nobody": "admin"}}}, "no such account or group"),
        ({"devs": {"creators": {"bob": "write"}}}, "creators"),
        ({"ada": {"creators": {"bob": "admin"}}}, "creators"),
        (
            {"ada": {"grants": {f"user-{each}": "read" for each in range(OWNER_GRANTS_MAX + 1)}}},
            "at most 100 grants",
        ),
    ],
)
def test_an_invalid_edit_is_refused(patch, problem):
    with pytest.raises(RecordRefused, match=problem):
        edited(access(PEOPLE), patch)


@pytest.mark.parametrize("target", ["acme", "acme/", "acme-2/web"])
def test_a_grant_gives_nothing_on_the_owner_its_trash_or_another_owner(target):
    assert right_to_record(with_grants(devs="admin"), BOB, target) is Right.NONE


def test_a_grantee_is_no_guest():
    assert not is_guest(with_grants(devs="read"), "bob", "acme/web")


def test_an_admin_by_a_grant_is_among_the_admins_to_turn_to():
    assert set(admins_of(with_grants(devs="admin"), "acme/web")) == {"ada", "bob"}


def test_an_admin_by_a_grant_sees_the_hooks_of_repositories_but_not_those_of_the_owner():
    hook = {"kind": "hook", "url": "https://ci.test/", "by": "ada", "since": 1, "owned": True}
    hooks = {"hook:one": hook | {"repos": ["acme/web"]}, "hook:all": hook | {"repos": ["acme/*"]}}
    state = access(PEOPLE | hooks | {"acme": group() | {"grants": {"devs": "admin"}}})
    found, _ = hook_listing.page(state, BOB, "", 10)
    assert [name for name, _ in found] == ["hook:one"]


@pytest.mark.parametrize(
    ("members", "fields"), [({"ada": "admin"}, {"grants", "creators"}), ({}, {"creators"})]
)
def test_a_removed_name_is_cleaned_up_unless_it_was_the_last_admin(members, fields):
    given = {"grants": {"gone": "admin"}, "creators": {"gone": "admin"}}
    state = access(PEOPLE | {"gone": {"kind": "removed"}, "acme": group(**members) | given})
    assert dict(cleanups(state, "gone")) == {"acme": {each: {"gone": None} for each in fields}}


def test_a_long_import_adds_each_group_before_the_owner_that_names_it():
    given = {"grants": {"devs": "read"}, "creators": {"devs": "admin"}}
    accounts = {f"user-{each}": {"kind": "user"} for each in range(CHANGED_MAX)}
    patch = {"acme": {"kind": "group", **given}, **accounts, "devs": group(**{"user-1": "read"})}
    first, *_, last = steps_of(patch, {})
    assert first["acme"] == {"kind": "group"}
    assert last == {"acme": given}
