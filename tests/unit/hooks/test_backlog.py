"""A hook's retry delays during a long outage, and the handling of a large backlog."""

from itertools import pairwise

from node.access.hooks import Hook
from node.hooks.backlog import Backlog
from node.protocol.model.ids import RepoId


def test_a_receiver_that_is_down_for_a_day_is_retried_every_ten_minutes() -> None:
    backlog, tries = Backlog("hook:ci", Hook("https://ci.example.org", ("*",), "ada", 0)), []
    for number in range(5):
        backlog.moved(RepoId(f"acme/r{number}"), 2, 0)
    for now in range(86_400):
        backlog.turns.extend(backlog.due(lambda repository: True, now, 100))
        while turn := backlog.next_turn():
            backlog.refused(turn[0], "502", now)
            backlog.sending.clear()
            tries.append(now)
    assert all(later - earlier <= max(1, earlier / 30) + 1 for earlier, later in pairwise(tries))
    assert (tries[-1] - tries[-2], len(tries) < 350) == (600, True)


def test_a_long_backlog_is_scanned_completely_in_batches() -> None:
    backlog = Backlog("hook:ci", Hook("https://ci.example.org", ("*",), "ada", 0))
    for number in range(250):
        backlog.moved(RepoId(f"acme/r{number}"), 2, 0)
    parts = [backlog.due(lambda repository: True, 0, 100) for _ in range(4)]
    assert [len(part) for part in parts] == [100, 100, 50, 100]
    assert {repository for part in parts for repository, _ in part} == backlog.waiting.keys()


def test_a_pause_that_a_fast_clock_has_dated_does_not_hold_events_back() -> None:
    backlog, now_ms = Backlog("ci", Hook("https://ci.example.org", ("acme/web",), "ada", 0)), 10**12
    for ahead_ms, reason in ((0, "busy"), (500 * 86_400_000, "")):
        backlog.set_pause(now_ms + ahead_ms, now_ms + ahead_ms + 60_000, "busy")
        assert backlog.paused(now_ms) == reason
