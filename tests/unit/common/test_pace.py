"""Tests the minimum speed of a download."""

import pytest

from node.common.net.pace import BYTES_MIN, Pace
from node.common.net.tcp import TcpState


def cut_after_s(share: float, step_bytes: int, burst_bytes: int = 0) -> int | None:
    """Runs a client at this share of the minimum for an hour. TCP shows its progress in steps."""
    pace = Pace(30)
    for second in range(3600):
        read = int(share * BYTES_MIN * second / 30)
        delivered = 1 + read - read % step_bytes + (burst_bytes if second else 0)
        if pace.is_missed(second, TcpState(False, False, 0, delivered, delivered), 10**6):
            return second
    return None


@pytest.mark.parametrize("step_bytes", [1, 1400, 11_200, 15_000])
def test_the_minimum_holds_whatever_the_steps_of_tcp(step_bytes: int) -> None:
    assert cut_after_s(1.02, step_bytes) is None
    assert cut_after_s(0.98, step_bytes) is not None


def test_a_burst_earns_only_one_period() -> None:
    assert cut_after_s(0, 1, burst_bytes=10**9) == 31


def test_the_unsent_bytes_show_the_progress_if_the_kernel_does_not() -> None:
    pace = Pace(30)
    assert not any(pace.is_missed(second, None, 10**6 - 600 * second) for second in range(100))
    assert any(pace.is_missed(second, None, 10**6 - 60_000) for second in range(100, 132))
