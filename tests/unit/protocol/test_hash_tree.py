"""Tests that incremental updates of the hash tree match a rebuild, and that comparing two trees
takes few queries."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.protocol.model.ids import Digest, Position, RepoId
from node.protocol.recovery.hash_tree import DEPTH, PREFIXES_MAX, Difference, HashTree, Leaf

NAMES = st.integers(0, 60).map(lambda number: RepoId(f"o/r{number}"))
POSITIONS = st.builds(
    lambda version, digit: Position(version, Digest(f"{digit:064x}")),
    st.integers(1, 5),
    st.integers(0, 3),
)


def position(version: int, mark: int = 0) -> Position:
    return Position(version, Digest(f"{version * 100 + mark:064x}"))


def tree(count: int) -> HashTree:
    return HashTree(Leaf(RepoId(f"o/r{number}"), position(1)) for number in range(count))


def differences(mine: HashTree, theirs: HashTree) -> tuple[int, list[Difference]]:
    """Compares two trees as nodes do after exchanging roots.
    Returns the number of queries and the differences."""
    if mine.hash() == theirs.hash():
        return 0, []
    asked = 0
    found = list[Difference]()
    frontier = [""]
    while frontier:
        asked += 1
        page = frontier[:PREFIXES_MAX]
        frontier = frontier[PREFIXES_MAX:]
        for prefix in page:
            deeper, certain = mine.compare(theirs.subtree(prefix))
            frontier += deeper
            found += certain
    return asked, found


@given(st.lists(st.tuples(NAMES, POSITIONS)))
def test_an_incrementally_updated_tree_equals_a_rebuilt_one(
    steps: list[tuple[RepoId, Position]],
) -> None:
    kept = HashTree()
    last: dict[RepoId, Position] = {}
    for name, at in steps:
        kept.put(name, at)
        last[name] = at
    anew = HashTree(Leaf(name, at) for name, at in sorted(last.items(), reverse=True))
    assert kept.hash() == anew.hash()
    assert len(kept) == len(last)
    assert differences(kept, anew) == (0, [])
    assert all(kept.get(name) == at for name, at in last.items())


@settings(deadline=None)
@given(st.dictionaries(NAMES, POSITIONS), st.dictionaries(NAMES, POSITIONS), st.integers(0, 400))
def test_a_comparison_finds_every_difference_and_nothing_else(
    one: dict[RepoId, Position], other: dict[RepoId, Position], shared: int
) -> None:
    mine = tree(0)
    theirs = tree(0)
    for number in range(shared):
        for each in (mine, theirs):
            each.put(RepoId(f"shared/r{number}"), position(1))
    for each, leaves in ((mine, one), (theirs, other)):
        for name, at in leaves.items():
            each.put(name, at)
    _, found = differences(mine, theirs)
    expected = {name for name in one.keys() | other.keys() if one.get(name) != other.get(name)}
    assert {difference.repository for difference in found} == expected
    assert len(found) == len(expected)
    assert all(
        (d.mine, d.theirs) == (one.get(d.repository), other.get(d.repository)) for d in found
    )


def test_equal_trees_need_no_query_whatever_their_size() -> None:
    for count in (0, 1, 100, 1_000):
        assert differences(tree(count), tree(count)) == (0, [])


@pytest.mark.slow
def test_finding_one_difference_takes_one_query_per_tree_level() -> None:
    costs = {}
    for count in (1, 10, 100, 1_000, 5_000):
        mine = tree(count)
        theirs = tree(count)
        theirs.put(RepoId("o/r0"), position(2))
        costs[count], found = differences(mine, theirs)
        assert found == [Difference(RepoId("o/r0"), position(1), position(2))]
    assert costs[1] == costs[10] == 1
    assert all(cost <= DEPTH + 1 for cost in costs.values()), costs
    assert costs[100] <= costs[1_000] <= costs[5_000]


def test_many_differences_need_only_one_query_per_tree_level() -> None:
    mine = tree(5_000)
    theirs = tree(5_000)
    for number in range(50):
        theirs.put(RepoId(f"o/r{number * 7}"), position(3))
    asked, found = differences(mine, theirs)
    assert len(found) == 50
    assert asked <= DEPTH + 1


def test_different_digests_at_the_same_version_are_reported_as_a_difference() -> None:
    mine = tree(3)
    theirs = tree(3)
    theirs.put(RepoId("o/r1"), position(1, mark=7))
    _, (found,) = differences(mine, theirs)
    assert found.mine is not None
    assert found.theirs is not None
    assert found.mine.version == found.theirs.version
