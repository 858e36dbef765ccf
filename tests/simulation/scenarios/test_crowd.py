"""Clients push continuously to one repository through all nodes.
Each node must get a turn (C7) or hand its pushes off (C9)."""

import pytest

from node.protocol.timing import Timing
from tests.support.crowd import Crowd


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "clients", "hop_s"), [(3, 2, 0.02), (3, 9, 0.002), (3, 9, 0.02), (5, 10, 0.02)]
)
def test_every_push_is_accepted_within_a_few_turns(nodes: int, clients: int, hop_s: float) -> None:
    crowd = Crowd(nodes, clients, hop_s).run()
    assert crowd.refused == 0
    turns_s = 10 * nodes * hop_s
    # On a fast network, the pauses of C7 make the longest waits.
    pauses_s = 6 * Timing().backoff_s
    assert crowd.waits_s[len(crowd.waits_s) // 2] < turns_s / 2, "a turn takes five or six hops"
    assert crowd.waits_s[len(crowd.waits_s) * 95 // 100] < max(1.25 * turns_s, pauses_s)
    assert crowd.uneven.sent["Abort"] < len(crowd.waits_s) / 50


@pytest.mark.slow
def test_concurrent_pushes_are_mostly_delegated_to_one_owner() -> None:
    crowd = Crowd(5, 10, 0.06, delegations=True, hops=200).run()
    pushes = len(crowd.waits_s)
    sent = crowd.uneven.sent
    assert crowd.refused == 0
    assert sent["Delegate"] > pushes / 2
    assert sent["Claim"] < pushes / 5, "a claim is four messages"
