"""Time, wrong clocks and stopped nodes.
A fault lasts until another rule ends it, so every rule also runs during faults."""

import time

from tests.stateful.cluster import NODES
from tests.stateful.model import DAY_S
from tests.stateful.rules import releases, repositories, rule, situation, space, statuses
from tests.stateful.scenario import NoEffect

PERIODS_S = (3 * 3600, 2 * DAY_S, 6 * DAY_S, 20 * DAY_S, 250 * DAY_S, 410 * DAY_S)
ERRORS_S = (2 * 3600, 20 * DAY_S, *[500 * DAY_S] * 4)
TRASH_INTERVAL_S = 62
"""Nodes look for expired repositories once a minute."""
AHEAD = situation("a clock is ahead")
BEHIND = situation("a clock is behind")
UNDECIDED = situation("a node starts with a wrong clock while another is stopped", "skew_clock")


@rule(4)
def let_time_pass(s, seconds=None):
    s.cluster.skip_time(seconds or s.pick(PERIODS_S))
    _wait_for_background_work(s)
    statuses.note_removable(s)


@rule(4)
def work_for_months(s):
    """Lets time pass between writes, some of them through a node whose clock is wrong."""
    s.attempt(statuses.build_commits)
    if s.chance(0.7):
        s.attempt(skew_clock)
        s.attempt(start_node)
        s.attempt(correct_clock)
        _wait_for_background_work(s)
    let_time_pass(s, s.pick(PERIODS_S[-3:]))
    s.attempt(statuses.post_many_statuses, length=200)
    s.write_randomly(3)


@rule(2)
def stop_node(s):
    s.cluster.stop_node(s.pick(NODES))
    s.doubt()


@rule(3)
def start_node(s):
    if not s.cluster.stopped:
        raise NoEffect
    s.cluster.start_node()
    s.doubt()


@rule(3)
def skew_clock(s):
    """Makes one clock wrong, in one direction and then perhaps in the other, and sends writes
    through its node."""
    cluster = s.cluster
    node = s.pick(NODES)
    if s.chance(0.75) or cluster.stopped == node:
        cluster.stop_node(s.pick(each for each in NODES if each != node))
    for sign in s.rng.sample((1, -1), s.pick((1, 2, 2))):
        cluster.set_clock(node, sign * s.pick(ERRORS_S))
        s.counts[AHEAD if sign > 0 else BEHIND] += 1
        if s.chance(0.75):
            cluster.restart_node(node)  # it forgets the clock of the stopped node
            s.counts[UNDECIDED] += bool(cluster.stopped)
        time.sleep(s.pick((0, 6)))
        s.entry_node = node
        s.write_randomly(1)
        s.attempt(releases.create_release)
        s.attempt(s.pick((statuses.build_commits, statuses.post_many_statuses)))
        s.attempt(space.collect_garbage, now=s.chance(0.2))
        s.attempt(repositories.delete if s.chance(0.2) else repositories.create_and_delete)
        s.entry_node = ""
        _wait_for_background_work(s)
        s.check()
    if s.chance(0.8):
        s.attempt(correct_clock)
        s.attempt(releases.create_release)
        s.attempt(statuses.post_status)


@rule(2)
def correct_clock(s):
    if not s.cluster.skewed:
        raise NoEffect
    s.cluster.correct_clock()
    if s.chance(0.8):
        s.attempt(start_node)
    _wait_for_background_work(s)


def _wait_for_background_work(s):
    time.sleep(TRASH_INTERVAL_S if s.model.trash else 3)
    if not (s.cluster.skewed or s.cluster.stopped):
        repositories.check_expiry(s)
    s.doubt()
