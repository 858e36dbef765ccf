"""Tests how a garbage collection mark changes the register, and which later changes are refused
(K3)."""

from dataclasses import replace

import pytest

from node.protocol.model.change import Change, ChangeKind, PackRef, Request
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from tests.simulation.scenarios.values import REPOSITORY, creation, pack, update

VOTERS = VoterSet((NodeId("node-1"),))
ASKED = Request(TxnId("t1"), "alice", VOTERS.nodes[0], 0)


def change(on: Register, kind: ChangeKind, request: Request) -> Change:
    return Change(REPOSITORY, on.position, kind, (request,))


def push(on: Register, word: str, marked: int) -> Change:
    return change(
        on,
        ChangeKind.UPDATE,
        replace(ASKED, updates=(update(word, "-", word),), packs=(pack(word),), marked=marked),
    )


def replacing(on: Register, kind: ChangeKind, *packs: PackRef, marked: int = 4) -> Change:
    names = tuple(sorted(each.name for each in packs))
    return change(on, kind, replace(ASKED, packs=(pack("new"),), replaces=names, marked=marked))


@pytest.fixture
def marked() -> Register:
    """Returns a register with four packs: a and b precede the garbage collection mark at version 4;
    c and d follow it."""
    register = Register(REPOSITORY, VOTERS).applied(creation(VOTERS))
    for word in "ab":
        register = register.applied(push(register, word, 0))
    register = register.applied(change(register, ChangeKind.MARK, replace(ASKED, keeps_from=3)))
    for word in "cd":
        register = register.applied(push(register, word, 4))
    return register


def test_a_change_is_refused_if_garbage_collection_began_after_its_validation(
    marked: Register,
) -> None:
    assert marked.refuses(push(marked, "e", 4)) is None
    assert marked.refuses(push(marked, "e", 0)) == Reason.GC_BEGAN.sentence()
    assert (
        marked.refuses(replacing(marked, ChangeKind.PACK, pack("c"), pack("d"), marked=0))
        == Reason.GC_BEGAN.sentence()
    )
    assert (
        marked.refuses(change(marked, ChangeKind.MARK, replace(ASKED, keeps_from=1)))
        == Reason.GC_BEGAN.sentence()
    )
    assert (
        marked.refuses(
            change(marked, ChangeKind.UPDATE, replace(ASKED, head=update("b", "-", "b").ref))
        )
        is None
    )


def test_marked_packs_are_skipped_by_a_repack_and_replaced_by_a_sweep(marked: Register) -> None:
    a, b, c, d = map(pack, "abcd")
    assert marked.refuses(replacing(marked, ChangeKind.PACK, c, d)) is None
    assert marked.refuses(replacing(marked, ChangeKind.PACK, a, c))
    assert marked.refuses(replacing(marked, ChangeKind.SWEEP, a))
    assert marked.refuses(replacing(marked, ChangeKind.SWEEP, a, b, c))
    sweep = replacing(marked, ChangeKind.SWEEP, a, b)
    assert marked.refuses(sweep) is None
    swept = marked.applied(sweep)
    assert set(swept.packs) == {c.name, d.name, pack("new").name}
    assert swept.marked == 4
    assert swept.marked_packs == ()


def test_the_mark_is_part_of_the_repository_state_until_the_repository_is_deleted(
    marked: Register,
) -> None:
    assert replace(marked, marked=5).value != marked.value
    assert marked.applied(change(marked, ChangeKind.DELETE, ASKED)).marked == 0
    assert marked.refuses(change(marked, ChangeKind.MARK, replace(ASKED, marked=4, keeps_from=7)))


@pytest.mark.parametrize("asked", [ASKED, replace(ASKED, keeps_from=1, packs=(pack("a"),))])
def test_a_mark_request_is_rejected_if_it_is_incomplete_or_carries_packs(
    marked: Register, asked: Request
) -> None:
    with pytest.raises(ValueError, match="a mark"):
        change(marked, ChangeKind.MARK, asked)
