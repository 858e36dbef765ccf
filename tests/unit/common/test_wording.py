"""Tests the wording of durations."""

import pytest

from node.common.text.wording import duration

HOUR_S = 3600


@pytest.mark.parametrize(
    ("seconds", "said"),
    [
        (0.4, "a moment"),
        (1, "1 second"),
        (119.9, "119 seconds"),
        (120, "2 minutes"),
        (2 * HOUR_S - 1, "119 minutes"),
        (25 * HOUR_S, "25 hours"),
        (47.9 * HOUR_S, "47 hours"),
        (48 * HOUR_S, "2 days"),
        (500 * 24 * HOUR_S, "500 days"),
    ],
)
def test_a_duration_is_given_in_a_unit_that_fits_twice(seconds, said):
    assert duration(seconds) == said
