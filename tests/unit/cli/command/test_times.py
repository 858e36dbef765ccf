"""The times that ``--at`` takes."""

import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from node.cli.backup.folder.choice import number_at
from node.cli.client.errors import CommandError
from node.cli.client.times import given_time


@pytest.fixture(autouse=True)
def berlin(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,86,303/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "reading"),
    [
        ("2027-01-05 14:00", "2027-01-05 13:00:00 UTC, assuming this machine's zone, CET"),
        ("2027-07-05T9:00:30", "2027-07-05 07:00:30 UTC, assuming this machine's zone, CEST"),
        ("2027-01-05 14:00 utc", "2027-01-05 14:00:00 UTC"),
        ("2027-01-05T14:00:00Z", "2027-01-05 14:00:00 UTC"),
        ("2027-01-05 14:00 -05:00", "2027-01-05 19:00:00 UTC"),
        ("2027-10-31 02:30+0100", "2027-10-31 01:30:00 UTC"),
    ],
)
def test_a_time_says_how_it_was_understood(text, reading):
    assert given_time(text).reading == f"--at means {reading}"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "needs a day and a time"),
        ("2027-01-05", "needs a day and a time"),
        ("2027-01-05 14:00 IST", "needs a day and a time"),
        ("2027-02-30 14:00", "not a valid time"),
        ("0001-01-01 00:00+05", "not a valid time"),
        ("2027-10-31 02:30", "ambiguous"),
        ("2027-03-28 02:30", "ambiguous"),
    ],
)
def test_a_time_that_is_not_one_moment_is_refused(text, said):
    with pytest.raises(CommandError, match=said):
        given_time(text)


@pytest.mark.parametrize(
    ("text", "number", "warns"),
    [("14:00", 1, False), ("14:59", 1, False), ("15:00", 2, True), ("23:00", 4, False)],
)
def test_the_last_backup_by_a_time_is_chosen(text, number, warns):
    def summaries(damaged):
        damaged[3] = "it is cut off"
        hours = {1: 13, 2: 14, 4: 16}
        return [SimpleNamespace(number=n, at=f"2027-01-05T{hours[n]}:00:00Z") for n in hours]

    folder = Mock(summaries=summaries)
    reporter = Mock()
    assert number_at(folder, given_time(f"2027-01-05 {text}"), reporter) == number
    assert reporter.warning.called is warns
    with pytest.raises(CommandError, match="the oldest is of 2027-01-05 13:00:00 UTC"):
        number_at(folder, given_time("2027-01-05 13:59"), reporter)
