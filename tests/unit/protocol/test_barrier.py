"""Which version a read must wait for (R5)."""

import pytest

from node.protocol.messages import Status
from node.protocol.model.ids import NO_BALLOT, Ballot, Digest, Position
from node.protocol.reads.barrier import Barrier, barrier
from tests.simulation.scenarios.values import REPOSITORY
from tests.support.values.machines import VOTERS, A, B, ballot


def status(
    committed: int, at: Ballot = NO_BALLOT, base: int = 0, *, change: bool = False
) -> Status:
    def position(version: int) -> Position:
        return Position(version, Digest(f"{version:064d}"))

    return Status(
        REPOSITORY, VOTERS.digest, 1, position(committed), at, position(base), change, committed
    )


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ([status(3), status(3)], Barrier(3, doubtful=False)),
        ([status(2), status(3)], Barrier(3, doubtful=False)),
        # an accepted change above the highest commit may be decided already, so the read must await
        # or force its outcome
        ([status(3), status(3, ballot(5), 3, change=True)], Barrier(4, doubtful=True)),
        (
            [status(2, ballot(5), 2, change=True), status(3, ballot(5), 2, change=True)],
            Barrier(3, doubtful=False),
        ),
        # only the record with the highest ballot counts
        (
            [status(3, ballot(5), 3, change=True), status(3, ballot(5, A, 2), 3)],
            Barrier(3, doubtful=False),
        ),
        (
            [status(3, ballot(5), 3), status(3, ballot(6, B), 3, change=True)],
            Barrier(4, doubtful=True),
        ),
        # a higher ballot for an older version does not override a change for the newest version
        # (P5)
        (
            [status(3, ballot(4), 3, change=True), status(3, ballot(9, B), 2, change=True)],
            Barrier(4, doubtful=True),
        ),
    ],
)
def test_the_barrier_is_computed_from_the_answers_of_a_majority(
    answers: list[Status], expected: Barrier
) -> None:
    assert barrier(answers) == expected
    assert barrier(answers[::-1]) == expected
