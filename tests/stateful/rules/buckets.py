"""Backups in a bucket that fails, and that several commands use at once.
Whatever happens, each listed backup has all its files."""

import threading
import time
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

from node.cli.backup.stores import bucket
from tests.stateful.rules import backups, refs, repositories, restores, rule, situation
from tests.stateful.scenario import NoEffect, require
from tests.support.fakes.s3 import APPENDER

FAULTS = ("overloaded", "dropped", "unanswered", "cut")
PAUSES_S = (0,) * 24 + (0.01,) * 12 + (0.3, 0.3, 5)
"""A command waits for one of these before each request to the bucket."""
SURVIVED = situation("a command succeeds although the bucket fails", "use_a_faulty_bucket")
FAILED = situation("a command fails with the bucket", "use_a_faulty_bucket")
OVERTAKEN = situation("a backup starts over, because the bucket has changed", "back_up_at_once")


@rule(3)
def use_a_faulty_bucket(s):
    """Some requests fail, or all from some point on."""
    _use_bucket(s)
    backups.back_up(s, 30)
    s.write_randomly(2)
    server = s.cluster.bucket
    outage_at = len(server.requests) + s.pick((s.rng.randrange(60), 10**9))
    fault = s.pick(FAULTS)

    def intercept(*_):
        if len(server.requests) > outage_at:
            return fault
        return s.pick(FAULTS) if s.chance(0.1) else None

    fired = server.fired.total()
    with patch.object(server, "intercept", intercept):
        result = s.cluster.operate("backup", backups.folder_of(s), "--keep", s.pick((1, 2)))
    had_outage = len(server.requests) > outage_at
    before = set(s.backups.saved)
    _check(s)
    require(result.code or s.backups.saved.keys() - before, "exit 0, but there is no new backup")
    require(
        not result.code or had_outage or _may_fail(s), f"the faults were not overcome: {result.err}"
    )
    if server.fired.total() == fired:
        raise NoEffect
    s.counts[FAILED if result.code else SURVIVED] += 1


@rule(1)
def back_up_without_deleting(s):
    _use_bucket(s)
    s.write_randomly(2)
    before = dict(s.cluster.bucket.objects)
    with patch.dict("os.environ", AWS_ACCESS_KEY_ID=APPENDER):
        result = s.cluster.operate("backup", backups.folder_of(s))
    require(not result.code or _may_fail(s), f"the backup failed: {result.err}")
    require(before.items() <= s.cluster.bucket.objects.items(), "an object has changed")
    _check(s)


@rule(4)
def back_up_at_once(s):
    """Two runs and a pruner. A repository has just returned from the trash, so the runs find files
    that the pruner finds unneeded."""
    _use_bucket(s)
    s.attempt(refs.push_large_file)
    backups.back_up(s, 30)
    s.attempt(repositories.delete)
    backups.back_up(s, 30)
    s.attempt(repositories.undelete)
    s.write_randomly(s.pick((0, 2)))
    if not s.backups.saved:
        raise NoEffect
    folder = backups.folder_of(s)
    s.cluster.start_node()
    nodes = s.cluster.reliable
    commands = [
        ("backup", folder, "--node", nodes[0], *s.pick(((), ("--keep", 1)))),
        ("backup", folder, "--node", nodes[1], *s.pick(((), ("--keep", 1)))),
        ("backup", "prune", folder, "--keep", 1),
    ]
    with _pausing_at_the_bucket(s):
        results = s.cluster.at_once([partial(s.cluster.run, *each) for each in commands], s.rng)
    for result in results:
        require(not result.code or _may_fail(s), f"a command failed beside others: {result.err}")
    s.counts[OVERTAKEN] += any("has changed meanwhile" in each.err for each in results)
    _check(s)
    if s.chance(0.3):
        s.attempt(restores.restore)


def _use_bucket(s):
    if s.backups.store != "bucket":
        backups.change_store(s, "bucket")


def _may_fail(s):
    return s.backups.cluster_replaced or s.model.unfinished


def _check(s):
    backups.follow_folder(s)
    if s.backups.saved:
        s.cluster.must("backup", "verify", backups.folder_of(s))


@contextmanager
def _pausing_at_the_bucket(s):
    """Lets the other commands run before each request to the bucket."""
    run = bucket._Loop.run

    def run_later(loop, work):
        if hasattr(threading.current_thread(), "wait_for"):
            time.sleep(s.pick(PAUSES_S))
        return run(loop, work)

    with patch.object(bucket._Loop, "run", run_later):
        yield
