"""``gitquorum start`` and ``rejoin`` wait for a node as long as it makes progress."""

from collections.abc import Iterable
from itertools import count, repeat
from unittest.mock import Mock, patch

import pytest

from node.cli.client.errors import Exit
from node.cli.client.rest import NodeAnswer
from node.cli.deploy.running import waiting
from tests.support.exits import refused


def wait_for(left: Iterable[int]) -> Mock:
    """Waits for a fake node until ``left`` yields 0, and returns the mock output.
    Each clock call advances time by 1 s."""
    answers = (
        NodeAnswer(503 if number else 200, {"detail": f"it waits for {number} repositories"})
        for number in left
    )
    with patch.multiple(
        waiting,
        get=Mock(side_effect=answers),
        time=Mock(monotonic=count().__next__),
        processes=Mock(),
    ):
        output = Mock()
        waiting.wait_serving(Mock(), output)
    return output


def test_a_long_rejoin_shows_progress_instead_of_timing_out() -> None:
    assert "it waits for" in wait_for(reversed(range(100))).progress.call_args.args[0]


@pytest.mark.parametrize(
    ("left", "seconds"), [(repeat(7), 31), (count(1), 600)], ids=["stuck", "endless"]
)
def test_the_wait_eventually_times_out(left: Iterable[int], seconds: int) -> None:
    with refused(Exit.UNAVAILABLE, f"after {seconds} s: it waits"):
        wait_for(left)
