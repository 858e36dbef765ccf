"""Tests how a coordinator interprets the promises from a majority (C3)."""

from dataclasses import replace

from node.protocol.consensus.acceptor import Accepted
from node.protocol.consensus.promises import Promises
from node.protocol.messages import InlinePack, Promise
from node.protocol.model.ids import Ballot, Digest, NodeId, Position, digest_of
from tests.simulation.scenarios.values import REPOSITORY
from tests.support.values.machines import VOTERS, A, B, C, change

BALLOT = Ballot(9, A, 0)


def position(version: int) -> Position:
    return Position(version, digest_of(f"version {version}"))


HERE = position(4)


def promise(
    committed: Position = HERE, accepted: Accepted | None = None, *, staged: bool = False
) -> Promise:
    return Promise(REPOSITORY, VOTERS.digest, BALLOT, 1, accepted, committed, staged=staged)


def gathered(**by: Promise) -> Promises:
    promises = Promises()
    for name, given in by.items():
        promises.add({"a": A, "b": B, "c": C}[name], given)
    return promises


def test_the_highest_ballot_wins_over_the_most_common_change() -> None:
    often = change("often", HERE)
    once = change("once", HERE)
    low = Accepted(Ballot(2, A, 1), HERE, often)
    high = Accepted(Ballot(3, B, 1), HERE, once)
    promises = gathered(a=promise(accepted=low), b=promise(accepted=high), c=promise(accepted=low))
    assert promises.top(HERE) == high
    assert set(promises.changes_on(HERE)) == {often, once}


def test_a_change_is_still_listed_when_an_abort_with_a_higher_ballot_overrides_it() -> None:
    """The overridden change must not be committed.
    Other voters may store it, so the coordinator proposes an abort (C3)."""
    lower = change("lower", HERE)
    promises = gathered(
        a=promise(accepted=Accepted(Ballot(2, A, 1), HERE, lower)),
        b=promise(accepted=Accepted(Ballot(3, B, 1), HERE, None)),
    )
    top = promises.top(HERE)
    assert top is not None
    assert top.change is None
    assert promises.changes_on(HERE) == (lower,)


def test_an_accepted_change_counts_only_for_its_own_base_version() -> None:
    old = change("old", position(3))
    promises = gathered(a=promise(accepted=Accepted(Ballot(2, A, 1), position(3), old)))
    assert promises.changes_on(HERE) == ()
    assert promises.changes_on(position(3)) == (old,)


def test_a_higher_ballot_for_an_older_version_does_not_override_the_current_change() -> None:
    """Ballots are compared only among the changes and aborts that are based on the current version
    (P5)."""
    old = Accepted(Ballot(8, A, 1), position(3), change("old", position(3)))
    new = Accepted(Ballot(2, B, 1), HERE, change("new", HERE))
    assert gathered(a=promise(position(3), old), b=promise(accepted=new)).top(HERE) == new


def test_promises_show_which_voters_are_ahead_or_have_diverged() -> None:
    ahead = position(6)
    other = replace(HERE, digest=digest_of("another history"))
    promises = gathered(a=promise(), b=promise(ahead), c=promise(ahead))
    assert promises.highest() == ahead
    assert promises.at_least(6) == (B, C)
    assert promises.clash(HERE) is None
    assert gathered(a=promise(), b=promise(other)).clash(HERE) == other


def test_promises_show_where_to_get_the_objects_of_a_change() -> None:
    staged = change("x", HERE)
    accepted = Accepted(Ballot(2, A, 1), HERE, staged)
    small = InlinePack(Digest("1" * 64), b"pack", b"index")
    riding = replace(promise(accepted=accepted), packs=(small,))
    promises = gathered(a=promise(accepted=accepted, staged=True), b=riding, c=riding)
    assert promises.objects_of(staged.position.digest) == ((A,), (small,))
    assert promises.objects_of(digest_of("unheard of")) == ((), ())


def test_an_empty_set_of_promises_has_no_top_ballot() -> None:
    promises = Promises()
    assert len(promises) == 0
    assert NodeId("node-1") not in promises
    assert promises.top(HERE) is None
    assert repr(promises) == "<Promises of nobody>"
