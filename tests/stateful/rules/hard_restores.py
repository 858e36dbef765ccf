"""What was verified can be restored: under a stricter policy, and in several attempts on a cluster
that is already in use."""

from contextlib import contextmanager, suppress
from unittest.mock import patch

from node.cli.backup.restore.rebuild import Rebuild
from node.cli.client.errors import CommandError, Exit
from tests.stateful.limits import SETTINGS
from tests.stateful.model import Backups, Model
from tests.stateful.rules import backups, refs, repositories, restores, rule, settings
from tests.stateful.scenario import NoEffect, require, require_equal
from tests.support.interruptions import killed_before


@rule(1)
def restore_under_a_stricter_policy(s):
    refs.push_large_file(s)
    name, repository = s.repository()
    _back_up_and_verify(s)
    repositories.delete_permanently(s, name)
    with _stricter_policy(s):
        restores.restore_fully(s, "--only", name)
        if name in s.model.live:  # it may have been erased to keep the model small
            with suppress(NoEffect):
                commit = s.pick(repository.commits)
                refs.push(s, name, "refs/heads/unchecked", commit, forbidden=True)


@rule(1)
def continue_a_restore_after_a_new_token(s):
    """All disks are lost. The first restore is killed, or one repository fails in it."""
    name, _ = refs.with_commits(s)
    settings.set_setting(s, name, "grants", {"ada": "write"})
    _back_up_and_verify(s)
    saved = s.model.live
    _lose_all_disks(s)
    if s.chance(0.5):
        _restore_with_an_outage(s, name)
    else:
        step = s.pick((2, 3, 4))
        s.cluster.record(f"the next restore is killed before its write number {step + 1}")
        killed_before(step, lambda: _restore(s), files=False, processes=False)

    holder = name if name in s.listed() else s.pick(s.listed())
    s.must("POST", "/tokens", {"for": holder, "name": "meanwhile", "may": "read"})
    result = _restore(s)
    require(not result.code, f"the rerun has failed: {result.err}")
    tokens = s.read("/access")["records"][holder].get("tokens", {})
    require("meanwhile" in tokens, "the rerun has removed a new token")
    s.must("PATCH", "/access", {holder: {"tokens": {"meanwhile": None}}})
    shown, _ = settings.shown_settings(s)
    for each, repository in saved.items():
        require_equal(shown.get(each, {}), repository.settings, f"the settings of {each}")

    restores.restore_fully(s)  # this checks the content, and adds it to the model
    require(not s.cluster.operate("take-over").code, "the takeover has failed")
    s.backups = Backups(s.backups.folder + 1, s.backups.store)


def _back_up_and_verify(s):
    """Begins a new folder, so that the backup has exactly what the model has."""
    backups.change_store(s, s.backups.store)
    backups.back_up(s)
    result = s.cluster.operate("backup", "verify", backups.folder_of(s))
    require(not result.code, f"the new backup is damaged: {result.err}")


@contextmanager
def _stricter_policy(s):
    program = s.cluster.folder / "policy"
    program.write_text("#!/bin/sh\nexit 1\n")
    program.chmod(0o755)
    s.cluster.record("the nodes now refuse every push and every large file")
    with patch.dict(SETTINGS, pre_receive=program, lfs_file_bytes_max=1):
        _restart(s)
        yield
    _restart(s)


def _restart(s):
    with s.cluster.shut_down():
        s.doubt()


def _lose_all_disks(s):
    s.cluster.found_again()
    s.cluster.other_host.check(s.model.replaced)
    s.cluster.other_host.running.clear()
    s.backups.lost |= s.model.writes
    s.backups.cluster_replaced = True
    s.model = Model()
    s.doubt()


def _restore(s):
    return s.cluster.operate("restore", backups.folder_of(s), "--json")


def _restore_with_an_outage(s, failing):
    upload = Rebuild._upload

    def fail(rebuild, name, files):
        if name == failing:
            raise CommandError("the store for large files does not answer", Exit.UNAVAILABLE)
        upload(rebuild, name, files)

    with patch.object(Rebuild, "_upload", fail):
        result = _restore(s)
    require(result.out, f"{failing} has held back the rest: {result.err}")
    require(list(result.json["failed"]) == [failing], f"not just {failing} failed: {result.err}")
    require(result.code, "the restore reports success")
