"""Tests how a rollback is detected by comparing a node's journal epochs (R4)."""

from dataclasses import replace
from itertools import permutations

import pytest

from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch, merge_epochs, together

A = NodeId("node-1")
B = NodeId("node-2")
C = NodeId("node-3")
EPOCH = JournalEpoch(2, "journal", 5, "mine", 100, writes_at_boot=97)


@pytest.mark.parametrize(
    ("seen", "reason"),
    [
        (EPOCH, ""),
        (replace(EPOCH, boot=4, boot_id="before", writes=90), ""),
        (replace(EPOCH, incarnation=1, writes=9999, boot=99), ""),
        (replace(EPOCH, incarnation=3), "incarnation 3 of it is known"),
        (replace(EPOCH, journal="another"), "journal another"),
        (replace(EPOCH, writes=101), "101 writes"),
        (replace(EPOCH, boot=6, boot_id="later"), "start 6"),
        (replace(EPOCH, boot_id="theirs"), "another process"),
        (
            replace(EPOCH, boot=4, boot_id="before", writes=98),
            "98 writes of its journal were seen before its start 5",
        ),
        (replace(EPOCH, writes=98, lost=True), "98 writes"),
        (replace(EPOCH, incarnation=1, writes=9999, lost=True), ""),
    ],
)
def test_an_epoch_is_outdated_if_peers_have_seen_a_later_epoch(
    seen: JournalEpoch, reason: str
) -> None:
    assert reason in EPOCH.behind(seen)
    assert bool(EPOCH.behind(seen)) == bool(reason)


def test_a_delayed_answer_is_accepted_unless_its_sender_has_restarted_since() -> None:
    assert EPOCH.answers_behind(replace(EPOCH, writes=500)) == ""
    assert replace(EPOCH, boot=4, boot_id="before").answers_behind(EPOCH)
    assert EPOCH.answers_behind(replace(EPOCH, boot_id="theirs"))


EARLIER = replace(EPOCH, boot=4, boot_id="before", writes=98, writes_at_boot=90)


@pytest.mark.parametrize(("first", "second"), [(EPOCH, EARLIER), (EARLIER, EPOCH)])
def test_a_node_that_lost_writes_across_a_restart_is_never_trusted(
    first: JournalEpoch, second: JournalEpoch
) -> None:
    """Two epochs together prove that writes were lost.
    Whichever epoch arrives second is rejected."""
    counts, known = merge_epochs(None, first)
    assert counts
    counts, known = merge_epochs(known, second)
    assert not counts
    assert EPOCH.behind(known), "the node is told, whatever it has written since"
    for heard in (
        EPOCH,
        EARLIER,
        replace(EPOCH, writes=10_000),
        replace(EPOCH, boot=6, boot_id="next", writes_at_boot=10_000, writes=10_001),
    ):
        counts, known = merge_epochs(known, heard)
        assert not counts, heard
        assert heard.behind(known), heard
    rejoined = replace(EPOCH, incarnation=3, writes=3)
    assert merge_epochs(known, rejoined) == (True, rejoined)
    assert rejoined.behind(known) == ""


def test_a_restarted_node_that_still_has_all_earlier_writes_is_trusted() -> None:
    for earlier in (
        replace(EARLIER, writes=97),
        replace(EARLIER, incarnation=1, writes=500),
        replace(EARLIER, writes=0),
    ):
        assert merge_epochs(earlier, EPOCH) == (True, EPOCH)
        assert merge_epochs(EPOCH, earlier) == (False, EPOCH)


def test_merging_epochs_is_independent_of_their_order() -> None:
    between = replace(EPOCH, boot=6, boot_id="later", writes=140, writes_at_boot=120)
    rejoined = replace(EPOCH, incarnation=3, boot=1, writes=0, writes_at_boot=0)
    honest = replace(EARLIER, writes=97)
    for epochs, known in (
        ((honest, EPOCH), EPOCH),
        ((EARLIER, EPOCH), replace(EPOCH, writes=100, lost=True)),
        # ``between`` conflicts with neither epoch.
        ((EARLIER, EPOCH, between), replace(EPOCH, writes=100, lost=True)),
        (
            (EPOCH, replace(EPOCH, boot_id="theirs", writes=90)),
            replace(EPOCH, boot_id="theirs", writes=100, lost=True),
        ),
        ((EARLIER, EPOCH, rejoined), rejoined),
        ((EPOCH, replace(EPOCH, incarnation=1, lost=True)), EPOCH),
    ):
        for order in permutations(epochs):
            assert together(*order) == known, order
        assert together(known, *epochs) == known, epochs


def test_the_later_epoch_is_remembered() -> None:
    assert EPOCH.later(None) == EPOCH
    assert EPOCH.later(replace(EPOCH, writes=99)) == EPOCH
    assert EPOCH.later(replace(EPOCH, incarnation=3, writes=0)).incarnation == 3
