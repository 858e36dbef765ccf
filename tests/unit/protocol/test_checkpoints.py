"""Tests the list of packs (K1), and the state checksum in each change, which describes the
resulting state (K6)."""

from dataclasses import replace

import pytest

from node.protocol.consensus.batch import Pending, form
from node.protocol.effects import Alarm, KeepAside
from node.protocol.events import Decided, Submitted
from node.protocol.messages import Vote, VoteKind
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import RefName, TxnId
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.protocol.replica import Replica, machines
from tests.simulation.scenarios.values import oid, pack
from tests.support.machine_harness import prepare, replies, voter_harness
from tests.support.values.machines import ACCESS_REPOSITORY, RECORD, TIMING, A, B, change, only

WRONG = replace(
    ACCESS_REPOSITORY,
    refs=ACCESS_REPOSITORY.refs.changed({RefName("refs/heads/ghost"): Ref(oid("g"))}),
)


def pushed(*names: str) -> Register:
    register = ACCESS_REPOSITORY
    for name in names:
        register = register.applied(change(name, register.position, packed=True))
    return register


def joining(joined: str, *replaced: str) -> Pending:
    request = Request(
        TxnId("j"),
        "gitquorum",
        A,
        0,
        packs=(pack(joined),),
        replaces=tuple(pack(it).name for it in replaced),
    )
    return Pending.of(Submitted(ChangeKind.PACK, request, 2.0))


def test_k1_a_repack_replaces_some_packs_and_moves_no_ref() -> None:
    before = pushed("a", "b", "c")
    joined = form(before, [joining("j", "a", "b")]).change
    assert joined is not None
    after = before.applied(joined)
    assert after.refs == before.refs
    assert after.head == before.head
    assert after.value == joined.value
    assert after.needs(0).packs == (pack("c"), pack("j"))
    assert after.needs(before.position.version).packs == (pack("j"),)


def test_k1_a_pack_that_is_not_listed_cannot_be_replaced() -> None:
    batch = form(pushed("a"), [joining("j", "a", "b")])
    assert batch.change is None
    ((_, reason),) = batch.rejected
    assert f"{pack('b').name} is no longer" in reason


def test_k1_a_push_cannot_replace_packs() -> None:
    with pytest.raises(ValueError, match="replace packs"):
        Change(
            ACCESS_REPOSITORY.repository,
            ACCESS_REPOSITORY.position,
            ChangeKind.UPDATE,
            (joining("j", "a").submitted.request,),
        )


def test_k6_a_voter_rejects_a_change_with_a_mismatched_state_checksum() -> None:
    effects = voter_harness().request(
        prepare(replace(change("t1"), value=WRONG.value_after(change("t1"))))
    )
    (vote,) = replies(effects)
    assert isinstance(vote, Vote)
    assert vote.kind is VoteKind.NO
    assert "packs differ" in vote.reason
    assert [alarm.set_aside for alarm in only(Alarm, effects)] == [False], (
        "the coordinator may be the one that is wrong"
    )


@pytest.mark.parametrize(("register", "alarms"), [(ACCESS_REPOSITORY, 0), (WRONG, 1)])
def test_k6_a_replica_is_set_aside_if_its_checksum_differs_from_the_decided_checksum(
    register: Register, alarms: int
) -> None:
    replica = Replica(*machines(B, RECORD, register, TIMING, now=0.0), register)
    assert len(only(KeepAside, replica.handle(Decided(change("t1"), None), 0.0))) == alarms
