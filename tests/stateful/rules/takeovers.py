"""Backups go on afterwards. After any sequence of restores and takeovers, the next backup succeeds,
with the access that the operator last gave. The backups that are newer than the restored one stay
until the operator gives them up."""

import os
from unittest.mock import patch

from tests.stateful.model import Backups
from tests.stateful.rules import backups, disasters, refs, restores, rule, schedules, situation
from tests.stateful.scenario import NoEffect, require

KEY = "AWS_ACCESS_KEY_ID"
EARLIER = situation("a cluster takes over from an earlier backup", "take_over_repeatedly")
NEW_KEY = situation("a cluster takes over after the key was replaced", "take_over_repeatedly")


@rule(1)
def take_over_repeatedly(s):
    """A schedule makes the backups in a bucket, and the operator those in a folder."""
    if s.model.unfinished:
        raise NoEffect
    s.cluster.correct_clock()
    s.cluster.start_node()
    if s.model.schedule:
        schedules.remove_the_schedule(s)
    backups.change_store(s, s.pick((*backups.STORES, "bucket", "bucket")))
    with patch.dict(os.environ, {KEY: f"key-{next(s.numbers)}"}):
        s.attempt(refs.push_commit)
        _back_up(s)  # it has no schedule
        s.attempt(refs.push_commit)
        _back_up(s, backups.folder_of(s), "--keep", 30, "--verify-every", 0)
        superseded = set()
        for key_kind in s.rng.sample(("new", "reader"), 2):
            chosen = s.pick(s.backups.saved)
            superseded.discard(chosen)
            superseded.update(number for number in s.backups.saved if number > chosen)
            _take_over(s, chosen, key_kind)
            s.attempt(refs.push_commit)
            _back_up(s, "--now")
        _give_up(s, superseded)
    s.cluster.must("schedule-backup", "--off")
    s.backups = Backups(s.backups.folder + 1, s.backups.store)


def _take_over(s, number, key_kind):
    hook_key = (s.cluster.nodes[0].folder / "hook.key").read_bytes()
    disasters.replace_cluster(s)
    for node in s.cluster.nodes:  # as ``setup --restore`` does
        (node.folder / "hook.key").write_bytes(hook_key)
    key = _key_for_restore(s, key_kind)
    with patch.dict(os.environ, {KEY: key}):
        restores.restore_fully(s, "--number", number)
    s.cluster.must("take-over")
    s.counts[EARLIER] += number < max(s.backups.saved)


def _key_for_restore(s, kind):
    """Returns a key that can only read, or one that replaces the schedule's."""
    limited = s.cluster.bucket.limited_keys
    s.cluster.record(f"the restore gets a {kind} key")
    if kind == "reader":
        limited["reader"] = ("GET", "HEAD")
        return "reader"
    limited[os.environ[KEY]] = ()
    os.environ[KEY] = f"key-{next(s.numbers)}"
    s.counts[NEW_KEY] += s.backups.store == "bucket"
    return os.environ[KEY]


def _back_up(s, *scheduling):
    last = max(s.backups.saved, default=0)
    if scheduling and s.backups.store == "bucket":
        with s.cluster.running_scheduled_backups():
            result = s.cluster.operate("schedule-backup", *scheduling)
    else:
        result = s.cluster.operate("backup", backups.folder_of(s))
    require(not result.code, f"the next backup has failed: {result.err}")
    backups.follow_folder(s)
    require(max(s.backups.saved) > last, "the run has succeeded, but added no backup")


def _give_up(s, superseded):
    last = max(s.backups.saved)
    prune = "backup", "prune", backups.folder_of(s), "--keep", 1, "--json"
    kept = s.cluster.must(*prune).json["kept"]
    require(
        kept == [*sorted(superseded), last],
        f"pruning has kept {kept}, but the takeovers have left {sorted(superseded)} behind",
    )
    options = [f"--give-up={number}" for number in sorted(superseded)]
    s.cluster.must(*prune, *options)
    result = s.cluster.must("backup", backups.folder_of(s), "--json").json
    require(not result["only_copies"], f"backups are still protected: {result['only_copies']}")
