"""A hook's retry delays during a long outage, and the handling of a large backlog."""

from itertools import pairwise

from node.common.ports.reception import Reception
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.hooks.hooks import Hook
from node.service.delivery.backlog import Backlog, Copy
from node.service.delivery.pauses import Pauses

COPY = Copy(VoterSet((NodeId("node-1"),)), frozenset(), 0)


def test_a_receiver_that_is_down_for_a_day_is_retried_every_ten_minutes() -> None:
    backlog = Backlog("hook:ci", Hook("https://ci.example.org", ("*",), "ada", 0))
    tries = []
    for number in range(5):
        backlog.moved(RepoId(f"acme/r{number}"), 2, COPY, 0)
    for now in range(86_400):
        backlog.turns.extend(backlog.due(backlog.next_page(100), lambda *_: True, now))
        while turn := backlog.next_turn():
            backlog.refused(turn[0], "502", now)
            backlog.sending.clear()
            tries.append(now)
    assert all(later - earlier <= max(1, earlier / 30) + 1 for earlier, later in pairwise(tries))
    assert tries[-1] - tries[-2] == 600
    assert len(tries) < 350


def test_a_long_backlog_is_scanned_completely_in_batches() -> None:
    backlog = Backlog("hook:ci", Hook("https://ci.example.org", ("*",), "ada", 0))
    for number in range(250):
        backlog.moved(RepoId(f"acme/r{number}"), 2, COPY, 0)
    parts = [backlog.due(backlog.next_page(100), lambda *_: True, 0) for _ in range(4)]
    assert [len(part) for part in parts] == [100, 100, 50, 100]
    assert {repository for part in parts for repository, _ in part} == backlog.waiting.keys()


def test_a_pause_that_a_fast_clock_has_dated_does_not_hold_events_back() -> None:
    pauses = Pauses()
    now_ms = 10**12
    for ahead_ms, reason in ((0, "busy, and asked to wait 60 s"), (500 * 86_400_000, "")):
        pauses.refused("ci", Reception(429, "busy", 60), now_ms + ahead_ms)
        assert pauses.reason("ci", now_ms) == reason
