"""Tests how rendezvous hashing assigns repositories to nodes."""

from collections import Counter

from node.cluster.voter_choice import Candidate, place

KEYS = [f"acme/r{number}" for number in range(2000)]


def nodes(count):
    return [Candidate(f"node-{number}") for number in range(1, count + 1)]


def test_placement_is_stable_across_releases():
    assert (
        place("acme/web", nodes(6), 3)
        == place("acme/web", reversed(nodes(6)), 3)
        == ("node-3", "node-4", "node-6")
    )


def test_adding_a_node_moves_only_the_copies_assigned_to_that_node():
    arrivals = Counter(
        node
        for key in KEYS
        for node in set(place(key, nodes(11), 3)) - set(place(key, nodes(10), 3))
    )
    assert list(arrivals) == ["node-11"]
    assert abs(arrivals.total() / (3 * len(KEYS)) - 1 / 11) < 0.01


def test_copies_are_spread_over_zones_of_any_size():
    zoned = [Candidate(name, name[0]) for name in ("a1", "a2", "a3", "a4", "b1", "b2", "c1")]
    for count, zones in ((3, "abc"), (5, "aabbc"), (9, "aaaabbc")):
        assert {
            "".join(sorted(node[0] for node in place(key, zoned, count))) for key in KEYS[:100]
        } == {zones}


def test_shares_are_proportional_to_weights():
    firsts = Counter(place(key, [*nodes(2), Candidate("large", weight=2)], 1) for key in KEYS)
    assert abs(firsts["large",] / len(KEYS) - 0.5) < 0.03
