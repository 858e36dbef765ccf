"""Handovers and labels: their values, encoding and outcomes for clients.
The simulation covers their safety."""

from dataclasses import replace

import msgspec
import pytest

from node.protocol.consensus.batch import Pending, form
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Submitted
from node.protocol.messages import Claim, HistoryEntry, Query, Refused, SnapshotPage, Status
from node.protocol.model.change import Change, ChangeKind, Label, Request
from node.protocol.model.handover import Handover
from node.protocol.model.ids import NO_BALLOT, ORIGIN, digest_of
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason
from node.protocol.model.register import LABELED_ALREADY, Register
from node.protocol.recovery.snapshot import Snapshot, proved
from tests.simulation.scenarios.script import Script
from tests.simulation.scenarios.values import REPOSITORY, creation

ABC = VoterSet.of("abc")
CREATED = Register(REPOSITORY, ABC).applied(creation(ABC))
REPLACE = Handover(ABC, ABC.successor("abd", 7))


def formed(register, kind, list_version=None, **fields):
    """Returns the change built from a request, or the reason why the request was rejected."""
    name = REPOSITORY if kind is ChangeKind.CREATE else ""
    batch = form(
        register,
        [
            Pending.of(
                Submitted(
                    kind,
                    Request("t", "alice", "a", 0, **fields),
                    1,
                    name=name,
                    list_version=list_version,
                )
            )
        ],
    )
    return batch.change or batch.rejected[0][1]


def after(register, kind, **fields):
    return register.applied(formed(register, kind, **fields))


def outcomes_of(*commands):
    script = Script()
    for command in (*commands, "run 1"):
        script.do(command)
    return {txn: outcomes[-1] for txn, outcomes in script.sim.invariants.outcomes.items()}


def test_digests_and_message_fields_are_unchanged_at_level_1():
    assert ABC.digest == digest_of("gitquorum-voters-v1", "a", "b", "c")
    messages = (
        Snapshot(CREATED, HistoryEntry(creation(ABC), None, 0)).page(0),
        Claim(REPOSITORY, ABC.digest, NO_BALLOT, 1),
        Refused(REPOSITORY, NO_BALLOT, NO_BALLOT),
        Query(REPOSITORY),
    )
    text = msgspec.json.encode(messages)
    assert b'"voters":{"nodes":["a","b","c"]}' in text
    assert not [word for word in (b"handover", b"label", b'"committed"', b"moved") if word in text]
    assert b"in_force" not in msgspec.json.encode(
        Status(REPOSITORY, ABC.digest, 1, ORIGIN, NO_BALLOT, ORIGIN, False, 0)
    )


def test_voter_sets_and_labels_affect_the_digest_of_a_change():
    sets = (ABC, ABC.successor("abc", 0), ABC.successor("abc", 1), VoterSet(ABC.nodes, 0, 1))
    changes = [creation(voters) for voters in sets]
    changes += (
        formed(CREATED, ChangeKind.HANDOVER, handover=Handover(ABC, new)) for new in sets[1:3]
    )
    changes += (
        formed(CREATED, ChangeKind.LABEL, label=label)
        for label in (Label(1), Label(2), Label(2, "x"))
    )
    assert len({replace(change, value="").position for change in changes}) == len(changes)
    assert msgspec.json.decode(msgspec.json.encode(changes), type=list[Change]) == changes


@pytest.mark.parametrize(
    ("old", "allowed", "refused"),
    [
        ("abc", "abd ab abcd", "ade a abcde"),
        ("a", "b ab abc", "bc abcd"),
        ("ab", "a ac abc", "abcd cd"),
    ],
)
def test_a_handover_either_changes_one_voter_or_expands_one_voter_to_three(old, allowed, refused):
    voters = VoterSet.of(old)
    for new in f"{allowed} {refused}".split():
        assert (Handover(voters, voters.successor(new, 0)).objection(voters) is None) == (
            new in allowed.split()
        ), new


def test_a_handover_based_on_outdated_state_is_rejected():
    moved = after(CREATED, ChangeKind.HANDOVER, handover=REPLACE)
    assert "voters have changed" in formed(moved, ChangeKind.HANDOVER, handover=REPLACE)
    back = Handover(moved.voters, moved.voters.successor("abc", 6))
    assert "version 6" in formed(moved, ChangeKind.HANDOVER, handover=back)


def test_voters_and_label_survive_a_deletion_and_are_included_in_a_snapshot():
    deleted = after(after(CREATED, ChangeKind.LABEL, label=Label(5)), ChangeKind.DELETE)
    moved = after(deleted, ChangeKind.HANDOVER, handover=REPLACE)
    change = formed(moved, ChangeKind.CREATE)
    again = moved.applied(change)
    assert moved.exists is False
    assert again.voters == REPLACE.new
    assert again.labeled == 5
    text = msgspec.json.encode(Snapshot(again, HistoryEntry(change, None, 0)).page(0))
    assert (
        proved(
            REPOSITORY, [msgspec.json.decode(text, type=SnapshotPage)], None, {again.position}
        ).register
        == again
    )


def test_a_request_is_rejected_if_its_repository_list_is_older_than_the_label_of_the_repository():
    labeled = after(CREATED, ChangeKind.LABEL, label=Label(5))
    assert formed(labeled, ChangeKind.DELETE, list_version=4) == Reason.RELABELED.sentence()
    assert formed(labeled, ChangeKind.DELETE, list_version=5).kind is ChangeKind.DELETE
    assert formed(labeled, ChangeKind.LABEL, label=Label(5)) == LABELED_ALREADY


def test_only_a_handover_can_carry_new_voters():
    with pytest.raises(ValueError, match="kind does not match"):
        formed(CREATED, ChangeKind.UPDATE, handover=REPLACE)


def test_a_numeric_quorum_is_attainable_with_any_number_of_voters():
    assert [VoterSet.of(nodes).quorum("2") for nodes in ("a", "abd", "abcd")] == [1, 2, 3]


def test_a_queued_push_survives_a_handover_if_its_node_remains_a_voter():
    push = outcomes_of("placed 4 3", "handover node-1 h1 1 2 4", "push node-1 t1 main - a")["t1"]
    assert push.position.version == 3
    assert [report.node for report in push.votes] == ["node-1", "node-2", "node-4"]


def test_a_queued_push_is_aborted_if_a_handover_replaces_its_node():
    push = outcomes_of("placed 4 3", "handover node-3 h1 1 2 4", "push node-3 t1 main - a")["t1"]
    assert push.kind == OutcomeKind.ABORTED
    assert push.moved is True


def test_pushes_continue_if_the_new_voters_are_not_ready():
    outcomes = outcomes_of(
        "placed 3 1", "cut node-1", "handover node-1 h1 1 2 3", "push node-1 t1 main - a"
    )
    assert outcomes["h1"].code == Reason.NO_QUORUM
    assert outcomes["h1"].sent is False
    assert "caught up (1/2)" in outcomes["h1"].reason
    assert outcomes["t1"].position.version == 2
