"""Members, grants and tokens behave the same in a part as in their record, and an edit costs only
what it changes."""

from datetime import timedelta
from itertools import count
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.records.access import edit, parts
from node.records.access.credentials.new_tokens import PURGED_MAX, with_tokens
from node.records.access.credentials.tokens import sha256_of
from node.records.access.edit import edited, needs_cluster_admin, storable
from node.records.access.entries import PART_PREFIX, Entries, entry_tag
from node.records.access.records import RecordRefused, as_json, parts_of, tag_of
from node.records.access.rules import Right, Ruling, decide
from node.records.access.terms import Term
from node.records.catalog.dropped_parts import dropped_by, next_removal
from node.records.catalog.index import FrozenIndex, Index
from tests.support.values.access import NOW, access, shows, user

IDS = (f"{number:024x}" for number in count())
PEOPLE = ("ada", "b.o.b", "eve")
RECORDS = {
    **{name: user(name) for name in PEOPLE},
    "acme": {"kind": "group"},
    "qa": {"kind": "group"},
}
SECRETS = ("one", "two", "three")


def written(world, changed):
    tags = storable(changed, lambda: next(IDS), world.record)
    return world.updated(tags | dropped_by(world, tags))


def after(world, change):
    return written(world, edited(world, change))


def crowd(size):
    """Returns a world in which acme has many members, and acme/web as many grants and tokens."""
    names = [f"p{number}" for number in range(size)]
    world = access(RECORDS | {name: {"kind": "user"} for name in names})
    roles = dict.fromkeys(names, "read")
    tokens = {name: {"sha256": sha256_of(name)} for name in names}
    return after(
        world, {"acme": {"members": roles}, "acme/web": {"grants": roles, "tokens": tokens}}
    )


def entries(keys, values):
    return st.none() | st.dictionaries(st.sampled_from(keys), st.none() | values, max_size=3)


ROLES = st.sampled_from(("read", "write", "admin", "admin", "king"))
TOKENS = entries(
    ("ci", "ci~", "a..lock", "bad name"),
    st.fixed_dictionaries(
        {"sha256": st.sampled_from([*map(sha256_of, SECRETS)])},
        optional={"may": st.sampled_from(("read", "all"))},
    )
    | st.just({"may": "read"}),
)
GROUP = st.fixed_dictionaries({"members": entries((*PEOPLE, "qa"), ROLES)})
JOBS = entries(("ci",), st.just({"issuer": "github", "sub": "1"}))
REPOSITORY = st.fixed_dictionaries(
    {}, optional={"grants": entries((*PEOPLE, "qa"), ROLES), "tokens": TOKENS, "jobs": JOBS}
)
PATCH = st.fixed_dictionaries(
    {},
    optional={
        "acme": GROUP,
        "qa": GROUP,
        "acme/web": REPOSITORY | REPOSITORY | st.none(),
        "eve": st.fixed_dictionaries({"tokens": TOKENS}),
    },
)


def observed(world):
    secrets = (*SECRETS, *(f"{name}-all" for name in PEOPLE))
    return (
        {name: as_json(record, hashes=True) for name, record in world.records.items()},
        [
            decide(world, shows(each), NOW, right, on)
            for each in secrets
            for right in Right
            for on in ("acme/web", "qa")
        ],
        [(world.groups_of(name), [*world.names(Term.GRANTEE, name)]) for name in (*PEOPLE, "qa")],
        [
            (len(roles), [*world.admins_in(roles)])
            for roles in (world.members("acme"), world.named("acme/web").grants)
        ],
    )


@pytest.mark.slow
@settings(max_examples=30, deadline=None)
@given(st.lists(PATCH, min_size=3, max_size=10))
def test_parts_behave_like_the_entries_in_a_record(changes):
    def attempt(world, change, inline_max):
        with patch.object(parts, "INLINE_MAX", inline_max):
            try:
                changed = edited(world, change)
            except RecordRefused:
                return world, "refused"
            return written(world, changed), (changed.keys(), needs_cluster_admin(world, changed))

    plain = split = access(RECORDS)
    for change in (
        part for each in changes for part in (each, *({name: wish} for name, wish in each.items()))
    ):
        plain, expected = attempt(plain, change, 1000)
        split, result = attempt(split, change, 0)
        assert result == expected
        assert observed(split) == observed(plain)
    while tags := next_removal(split):
        split = split.updated(tags)
    assert observed(split) == observed(plain)
    named = sum(
        part.count for record in split.records.values() for part in parts_of(record).values()
    )
    assert sum(tag.startswith(PART_PREFIX) for tag in split.blobs) == named


def test_an_edit_and_a_decision_touch_the_same_tags_at_any_size():
    def cost(size):
        world = crowd(size)
        change = {
            "acme": {"members": {"p7": None, "ada": "write"}},
            "acme/web": {"grants": {"qa": "read"}, "about": "Web"},
        }
        with patch.object(
            type(world.blobs), "get", autospec=True, side_effect=type(world.blobs).get
        ) as reads:
            tags = storable(edited(world, change), None)
            assert decide(world, shows("p9"), NOW, Right.WRITE, "acme/web").answer is Ruling.ALLOWED
            assert (
                decide(world, shows("ada-all"), NOW, Right.READ, "acme/web").answer is Ruling.HIDDEN
            )
        return reads.call_count, len(tags), sum(len(blob or b"") for blob in tags.values())

    assert cost(150) == cost(900)
    assert cost(150)[1] == 5


def test_a_long_record_of_an_earlier_release_is_split_by_its_next_edit():
    members = {f"p{number}": "read" for number in range(1500)}
    world = access(RECORDS | {"acme": {"kind": "group", "members": members}})
    found = after(world, {"acme": {"members": {"ada": "admin"}}}).members("acme")
    assert isinstance(found, Entries)
    assert parts.page(found, "", 2000) == sorted((members | {"ada": "admin"}).items())


def test_a_revocation_in_a_long_record_of_an_earlier_release_writes_only_that_record():
    world = access(
        RECORDS
        | {"acme": {"kind": "group", "members": {f"p{number}": "read" for number in range(1500)}}}
    )
    changed = edited(world, {"acme": {"members": {"p7": None}}})
    assert [*storable(changed, lambda: next(IDS), world.record)] == [tag_of("acme")]


def test_a_long_series_of_edits_in_memory_rarely_sorts_all_terms():
    index = FrozenIndex()
    sorted_terms = []
    with patch.object(
        Index,
        "_sort",
        autospec=True,
        side_effect=lambda self: sorted_terms.append(len(self.unsaved)),
    ):
        for step in range(100):
            index = index.changed({f"{step}-{number}": True for number in range(1100)})
    assert sum(sorted_terms) < 100 * 100 * 1100 / 2 / 3


def test_a_full_group_names_a_way_out_and_can_still_change():
    world = crowd(120)
    with patch.dict(edit.ENTRIES_MAX, members=(110, edit.ENTRIES_MAX["members"][1])):
        with pytest.raises(RecordRefused, match=r"acme .*110 members.*another group"):
            edited(world, {"acme": {"members": {"ada": "read"}}})
        assert edited(world, {"acme": {"members": {"ada": "read", "p1": None, "p2": "admin"}}})


def test_an_unreadable_entry_grants_nothing_and_can_be_replaced():
    world = crowd(120)
    tag = entry_tag("members", world.members("acme").part.id, "p3")
    world = world.updated({tag: b'"king"'})
    assert world.members("acme").get("p3") is None
    assert world.groups_of("p3") == []
    assert [*world.unreadable] == [tag]
    for role in ("read", None):
        repaired = after(world, {"acme": {"members": {"p3": role}}})
        assert repaired.members("acme").get("p3") == role
        assert len(repaired.members("acme")) == (120 if role else 119)
        assert not repaired.unreadable


def test_the_entries_of_an_unreadable_record_grant_nothing_but_are_kept():
    world = crowd(120).updated({tag_of("acme"): b"{", tag_of("acme/web"): b"{"})
    assert world.groups_of("p3") == []
    assert world.token(sha256_of("p3")) is None
    assert next_removal(world) == {}


def test_a_new_token_removes_a_bounded_number_of_expired_ones():
    ends = {f"t{n}": NOW + timedelta(minutes=n - 59) for n in range(120)}
    tokens = {
        name: {"sha256": sha256_of(name), "expires_at": at.isoformat()} for name, at in ends.items()
    }
    world = after(access(RECORDS), {"acme/web": {"tokens": tokens}})
    for new, left in (("new", 121 - PURGED_MAX), ("newer", 62)):
        changed, refused = with_tokens(
            world, "acme/web", [{new: {"sha256": sha256_of(new)}}], NOW, lambda _: False
        )
        world = written(world, changed)
        assert len(world.named("acme/web").tokens) == left
        assert refused == {}
    assert set(world.named("acme/web").tokens) == {
        "new",
        "newer",
        *(name for name, at in ends.items() if at > NOW),
    }
