"""An exhaustive model of an upgrade of three nodes, built on the real rules.

At any time, an operator may finalize (possibly after an outdated check of the members), or restart
a node with either program, if that program can open the journal. A disk may be lost or rolled back.
A heartbeat may repeat any earlier state of its sender.
"""

from dataclasses import replace
from itertools import permutations, product
from typing import NamedTuple

import pytest

from node.protocol import levels
from node.protocol.levels import FINAL, HIGHEST, Levels

STAGES = (
    Levels(),
    Levels(HIGHEST),
    Levels(HIGHEST, HIGHEST),
    Levels(HIGHEST, HIGHEST, HIGHEST),
    FINAL,
)
OLD, NEW, PREPARED, SENDING, ACTIVE = range(5)


class Node(NamedTuple):
    stage: int = OLD
    peak: int = OLD
    has_new_data: bool = False

    @property
    def levels(self):
        return STAGES[self.stage]

    def at(self, reached, **changes):
        stage = STAGES.index(reached)
        return self._replace(stage=stage, peak=max(self.peak, stage), **changes)


def steps(node, peers, faults):
    if node.stage <= NEW:
        yield from (node.at(STAGES[OLD]), node.at(STAGES[NEW]))
    if node.stage == NEW:
        yield node.at(STAGES[PREPARED])
    if node.stage == ACTIVE:
        yield node._replace(has_new_data=True)
    for reports in product(*(STAGES[: peer.peak + 1] for peer in peers)):
        yield node.at(levels.advance(node.levels, reports))
    for peer in peers:
        level = peer.levels.sending
        if node.levels.accepts(level):
            yield node.at(
                node.levels.received(level), has_new_data=node.has_new_data or peer.has_new_data
            )
    if "restart" in faults:
        yield node.at(replace(node.levels, sending=node.levels.active).restarted())
    if "disk" in faults:
        for earlier in STAGES[: node.peak + 1]:
            yield node.at(
                earlier.restarted(), has_new_data=node.has_new_data and earlier.sending == HIGHEST
            )


def check(nodes, faults):
    assert not any(node.has_new_data and node.stage < PREPARED for node in nodes), (
        "U2: an old program can open new data"
    )
    if any(node.stage == ACTIVE for node in nodes):
        assert all((node.peak if "disk" in faults else node.stage) >= PREPARED for node in nodes), (
            "U4: a node can go back"
        )
    for sender, receiver in permutations(nodes, 2):
        accepted = receiver.levels.accepts(sender.levels.sending)
        assert not (accepted and sender.stage == OLD and receiver.stage == ACTIVE), (
            "U5: an old program takes part"
        )
        assert accepted or faults, "the upgrade interrupts messages"
    current = [STAGES[max(node.stage, NEW)] for node in nodes]
    for _ in range(3):
        current = [
            levels.advance(own, current[:at] + current[at + 1 :]) for at, own in enumerate(current)
        ]
    begun = any(node.stage >= PREPARED for node in nodes)
    assert set(current) == {STAGES[ACTIVE if begun else NEW]}, (
        "it does not finish, or begins unasked"
    )


def explore(*faults):
    queue = [(Node(),) * 3]
    seen = set(queue)
    for nodes in queue:
        check(nodes, faults)
        for at, node in enumerate(nodes):
            peers = nodes[:at] + nodes[at + 1 :]
            following = {
                tuple(sorted((after, *peers))) for after in steps(node, peers, faults)
            } - seen
            seen |= following
            queue += following
    return seen


@pytest.mark.parametrize("faults", [(), ("restart",), ("restart", "disk")])
def test_the_rules_hold_in_every_reachable_state(faults):
    assert (Node(ACTIVE, ACTIVE, has_new_data=True),) * 3 in explore(*faults)


@pytest.mark.parametrize(
    ("name", "broken", "violation"),
    [
        ("accepts", lambda own, level: level <= own.prepared, "U5"),
        ("restarted", lambda own: own, "U2"),
        ("received", lambda own, level: own, "U2"),
        (
            "merged",
            lambda own, other: (
                STAGES[ACTIVE] if own.supported == other.prepared == HIGHEST else own
            ),
            "U4",
        ),
        ("merged", lambda own, other: own, "does not finish"),
    ],
)
def test_the_model_finds_a_violation_when_a_rule_is_deliberately_broken(
    monkeypatch, name, broken, violation
):
    monkeypatch.setattr(Levels, name, broken)
    with pytest.raises(AssertionError, match=violation):
        explore("restart", "disk")
