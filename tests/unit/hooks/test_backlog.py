"""The pauses of a hook over a long time."""

from itertools import pairwise

from node.access.hooks import Hook
from node.hooks.backlog import Backlog
from node.protocol.ids import RepoId


def test_a_receiver_that_is_away_for_a_day_is_tried_every_ten_minutes() -> None:
    backlog, tries = Backlog("hook:ci", Hook("https://ci.example.org", ("*",), "ada", 0)), []
    for number in range(5):
        backlog.moved(RepoId(f"acme/r{number}"), 2, 0)
    for now in range(86_400):
        backlog.turns.extend(backlog.due(lambda repository: True, now))
        while turn := backlog.next_turn():
            backlog.refused(turn[0], "502", now)
            backlog.sending.clear()
            tries.append(now)
    assert all(later - earlier <= max(1, earlier / 30) + 1 for earlier, later in pairwise(tries))
    assert (tries[-1] - tries[-2], len(tries) < 350) == (600, True)
