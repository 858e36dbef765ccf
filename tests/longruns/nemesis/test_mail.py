"""The judge of the workload with mail finds each fault that it looks for."""

import pytest

from tests.longruns.nemesis.mail import AUTHOR, FULL, WRITER, Received, check_mails

TEXT = f"comment 1 for @{FULL}"
GOOD = [Received(AUTHOR, TEXT, "<a>"), Received(FULL, TEXT, "<b>")]


def test_a_repeat_with_the_same_id_is_no_fault():
    found = check_mails([TEXT], [*GOOD, GOOD[0]])
    assert not found.bad
    assert found.counts == {"mails": 2, "repeated mails": 1}


@pytest.mark.parametrize(
    ("received", "fault"),
    [
        (GOOD[:1], "was never told"),
        ([*GOOD, Received(WRITER, TEXT, "<c>")], "was wrongly told"),
        ([*GOOD, Received(AUTHOR, TEXT, "<c>")], "a repeat has another Message-ID"),
        ([GOOD[0], Received(FULL, TEXT, "<a>")], "different mails have"),
    ],
)
def test_a_fault_is_found(received, fault):
    (found,) = check_mails([TEXT], received).bad
    assert fault in found
