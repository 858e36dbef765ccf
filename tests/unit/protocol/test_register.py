"""Tests how a register applies valid changes, and how it refuses invalid ones with git's
messages."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import NodeId, RefName, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason, reason_of
from node.protocol.model.refs import Ref
from node.protocol.model.register import DEFAULT_HEAD, Register, preferred
from tests.simulation.scenarios.values import REPOSITORY, oid, update
from tests.support.values.machines import ACCESS_REPOSITORY, VOTERS, A, B, C, change

DELETION = Change(
    REPOSITORY, ACCESS_REPOSITORY.position, ChangeKind.DELETE, (Request(TxnId("d"), "alice", A, 0),)
)


def pushed(
    *updates: RefUpdate, register: Register = ACCESS_REPOSITORY, head: str | None = None
) -> Change:
    request = Request(TxnId("t"), "alice", A, 0, updates, RefName(head) if head else None)
    return Change(REPOSITORY, register.position, ChangeKind.UPDATE, (request,))


FULL = ACCESS_REPOSITORY.applied(pushed(update("main", "-", "a"), update("topic/one", "-", "b")))


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        (update("main", "-", "b"), "already exists"),
        (update("main", "x", "b"), "fetch first"),
        (update("new", "x", "b"), "does not exist"),
        (update("main", "a", "-"), "deletion of the current branch"),
        (update("main/below", "-", "b"), "'refs/heads/main' exists"),
        (update("topic", "-", "b"), "'refs/heads/topic/one' exists"),
    ],
)
def test_refusals_use_the_wording_of_git(wanted: RefUpdate, words: str) -> None:
    reason = FULL.refuses(pushed(wanted, register=FULL))
    assert reason is not None
    assert words in reason


@pytest.mark.parametrize(
    "wanted",
    [
        update("main", "a", "b"),
        update("new", "-", "b"),
        update("topic/one", "b", "-"),
        update("topic/two", "-", "c"),
    ],
)
def test_a_valid_update_is_applied(wanted: RefUpdate) -> None:
    assert FULL.refuses(pushed(wanted, register=FULL)) is None
    after = FULL.applied(pushed(wanted, register=FULL))
    assert (wanted.ref in after.refs) is not wanted.deletes


def test_updates_are_applied_in_sequence() -> None:
    moved = pushed(update("topic/one", "b", "-"), update("topic", "-", "c"), register=FULL)
    assert FULL.refuses(moved) is None
    assert RefName("refs/heads/topic") in FULL.applied(moved).refs


def test_a_change_applies_only_to_its_base() -> None:
    with pytest.raises(ValueError):
        FULL.applied(change("t1"))


def test_a_deletion_adds_a_version_and_preserves_the_voters() -> None:
    gone = ACCESS_REPOSITORY.applied(DELETION)
    assert gone.exists is False
    assert gone.position.version == 2
    assert gone.deleted_at_version == 2
    assert gone.voters == VOTERS
    assert (
        reason_of(gone.refuses(pushed(update("main", "-", "a"), register=gone)))
        is Reason.REPOSITORY_ABSENT
    )
    again = Change(
        REPOSITORY,
        gone.position,
        ChangeKind.CREATE,
        (Request(TxnId("c"), "alice", A, 0),),
        str(REPOSITORY),
        VOTERS,
    )
    assert gone.refuses(again) is None
    assert "voter set" in gone.refuses(replace(again, voters=VoterSet.of([A, B])))
    assert gone.applied(again).refs == {}


def test_an_existing_repository_is_not_created_again() -> None:
    again = Change(
        REPOSITORY,
        ACCESS_REPOSITORY.position,
        ChangeKind.CREATE,
        (Request(TxnId("c"), "alice", A, 0),),
        str(REPOSITORY),
        VOTERS,
    )
    assert reason_of(ACCESS_REPOSITORY.refuses(again)) is Reason.REPOSITORY_EXISTS


def test_a_request_can_move_head() -> None:
    assert ACCESS_REPOSITORY.head == DEFAULT_HEAD
    after = ACCESS_REPOSITORY.applied(pushed(update("master", "-", "a"), head="refs/heads/master"))
    assert after.head == "refs/heads/master"
    assert after.refs[RefName("refs/heads/master")] == Ref(oid("a"))


@pytest.mark.parametrize("head", ["refs/heads/absent", "refs/tags/v1"])
def test_a_voter_refuses_a_head_that_is_not_a_branch(head: str) -> None:
    tag = RefUpdate(RefName("refs/tags/v1"), oid("-"), oid("a"))
    assert f"{head} is not a branch" in FULL.refuses(pushed(tag, register=FULL, head=head))
    assert FULL.refuses(pushed(register=FULL, head="refs/heads/topic/one")) is None


@given(st.sets(st.sampled_from([A, B, C])))
def test_the_preferred_writer_is_alive_and_the_same_on_every_node(alive: set[NodeId]) -> None:
    assert preferred(REPOSITORY, VOTERS, alive) == preferred(REPOSITORY, VOTERS, sorted(alive))
    assert (preferred(REPOSITORY, VOTERS, alive) in alive) is bool(alive)
