"""Tests when a former voter counts as restored (P14)."""

import pytest

from node.protocol.messages import AcceptorPage, HeldRecord
from node.protocol.model.ids import NO_BALLOT, Digest, Position
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.rejoin import Restore
from node.protocol.recovery.rejoin_repository import Wait, decide

OLD = VoterSet.of("abc")
NEW = OLD.successor("abd", 1)
BEHIND = Wait("a majority of its new voters is behind")


def page(voters, *, set_aside=False, incarnations=()):
    committed = Position(1 + voters.number, Digest(str(voters.number) * 64))
    return AcceptorPage(
        True,
        (HeldRecord("alice/r", voters, NO_BALLOT, None, committed, set_aside),),
        False,
        1,
        incarnations,
    )


@pytest.mark.parametrize(
    ("pages", "waits"),
    [
        pytest.param(
            {"a": page(NEW), "b": page(OLD), "d": page(OLD)}, True, id="one has the handover"
        ),
        pytest.param({"a": page(NEW), "d": page(NEW)}, False, id="two have it"),
        pytest.param(
            {"a": page(NEW), "b": page(OLD), "e": page(NEW)}, True, id="one of two is no voter"
        ),
        pytest.param(
            {"a": page(NEW), "d": page(NEW, set_aside=True)}, False, id="one of two is set aside"
        ),
        pytest.param(
            {"a": page(NEW, incarnations=(("d", 2),)), "b": page(OLD), "d": page(NEW)},
            True,
            id="one of two has lost its disk",
        ),
        pytest.param({"a": page(OLD), "b": page(OLD)}, False, id="no handover"),
    ],
)
def test_a_replaced_voter_rejoins_only_after_most_new_voters_commit_the_handover(pages, waits):
    verdict = decide("c", "alice/r", OLD, pages)
    assert verdict == BEHIND if waits else isinstance(verdict, Restore)
    assert isinstance(decide("c", "alice/r", OLD, pages, accept_loss=True), Restore)


def test_a_new_voter_rejoins_without_waiting_for_a_majority_to_commit_the_handover():
    assert isinstance(decide("d", "alice/r", OLD, {"a": page(NEW), "b": page(OLD)}), Restore)
