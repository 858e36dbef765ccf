"""Tests when a node with a new journal founds a cluster, and how separately founded clusters are
distinguished."""

from collections.abc import Mapping

import pytest

from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import MemberRecord, MemberState
from node.protocol.recovery.founding import (
    Found,
    Lost,
    Undecided,
    cluster_id,
    foreign,
    founding,
    merge_founders,
)

B = NodeId("node-2")
C = NodeId("node-3")
NEW = MemberRecord(MemberState.NEW)
REJOINING = MemberRecord(MemberState.REJOINING)


def member(*founders: str) -> MemberRecord:
    return MemberRecord(MemberState.MEMBER, founders)


@pytest.mark.parametrize(
    ("heard", "verdict"),
    [
        ({}, Undecided((B, C))),
        ({B: ("b", NEW)}, Undecided((C,))),
        ({B: ("b", NEW), C: ("c", NEW)}, Found(("a", "b", "c"))),
        ({B: ("b", member("a", "b", "c"))}, Found(("a", "b", "c"))),
        ({B: ("b", member("a", "b", "c")), C: ("other", REJOINING)}, Found(("a", "b", "c"))),
        ({B: ("b", member("gone", "b", "c")), C: ("c", NEW)}, Lost("")),
        ({B: ("b", member("a", "b", "c")), C: ("c", member("gone", "b", "c"))}, Lost("")),
        ({B: ("b", NEW), C: ("c", REJOINING)}, Undecided((C,))),
    ],
)
def test_founding_a_cluster_requires_all_members(
    heard: Mapping[NodeId, tuple[str, MemberRecord]], verdict: Found | Lost | Undecided
) -> None:
    decided = founding("a", (), (B, C), heard)
    assert type(decided) is type(verdict)
    assert isinstance(decided, Lost) or decided == verdict


def test_a_single_node_cluster_is_founded_immediately() -> None:
    assert founding("a", (), (), {}) == Found(("a",))


def test_a_node_that_knows_of_an_existing_cluster_does_not_found_a_new_one() -> None:
    assert founding("a", ("x",), (), {}) == Undecided(())
    assert founding("a", ("x",), (B,), {B: ("b", member("a", "b"))}) == Undecided((B,))


def test_an_interrupted_founding_is_finished() -> None:
    assert founding("a", ("a", "b"), (B,), {}) == Found(("a", "b"))


def test_founder_lists_from_earlier_releases_converge_on_one_cluster_id() -> None:
    founder = ("b", "c", "d")
    rejoined = ("a", "b", "c", "d")
    assert not foreign(founder, rejoined)
    assert foreign(founder, ("a", "e"))
    assert (
        cluster_id(merge_founders(founder, rejoined)) == cluster_id(rejoined) != cluster_id(("e",))
    )
