"""The backup that an earlier release scheduled keeps running, and brings back its cluster."""

import os
import shutil
import tomllib

import pytest

from node.backup.folder.backup_set import BackupSet
from node.common.platform.operator_files import read_schedule
from tests.compatibility import interface, machines
from tests.compatibility.fixtures import RELEASES, TIMEOUT_S
from tests.support.cluster.harness import run
from tests.support.waiting import wait

COMMAND = "command gitquorum schedule-backup"
WITH_SCHEDULE = [
    release for release in RELEASES if COMMAND in interface.recorded(release, "declared")
]
WITH_TIMER = WITH_SCHEDULE[:1]
"""From 0.7.0 on, the cluster stores the schedule and runs it."""
WITHOUT_TIMER = WITH_SCHEDULE[1:]

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.xdist_group("webhook port"),
]


@pytest.mark.parametrize("release", WITH_TIMER)
def test_the_old_unit_adds_to_the_old_folder_before_and_after_the_cluster_is_finalized(
    release, tmp_path
):
    with machines.unpacked(release, tmp_path) as (servers, _, _):
        first = servers[0]
        backup = first.root / machines.BACKUP
        recorded = read_schedule(first.folder)
        assert recorded.folder == str(backup)
        assert recorded.good_at_s
        machines.start(*servers)

        run_unit(first)
        assert BackupSet(backup).numbers() == [1, 2]
        finalize(first)
        run_unit(first)
        assert BackupSet(backup).numbers() == [2, 3]
        assert read_schedule(first.folder).good_at_s != recorded.good_at_s
        assert first.run("backup", "verify", str(backup)).code == 0

        units = first.unit.parent
        assert {"gitquorum-backup.service", "gitquorum-backup.timer"} <= set(os.listdir(units))
        assert first.run("schedule-backup", "--off", "--yes").code == 0
        assert not list(units.glob("gitquorum-backup.*"))


@pytest.mark.parametrize("release", WITHOUT_TIMER)
def test_the_old_schedule_adds_to_the_old_folder_before_and_after_the_cluster_is_finalized(
    release, tmp_path
):
    with machines.unpacked(release, tmp_path) as (servers, _, _):
        first = servers[0]
        backup = machines.backup_of(first)
        assert BackupSet(backup).numbers() == [1]
        machines.start(*servers)

        # Depending on the date, the node also makes up a missed run.
        assert first.run("schedule-backup", "--now", "--json").json["folder"] == str(backup)
        before = BackupSet(backup).numbers()[-1]
        assert before > 1
        finalize(first)
        assert first.run("schedule-backup", "--now", "--json").json["keep"] == 2
        older, _ = BackupSet(backup).numbers()
        assert older >= before
        assert first.run("backup", "verify", str(backup)).code == 0


@pytest.mark.parametrize("release", WITH_SCHEDULE)
def test_an_empty_machine_gets_the_data_keys_and_settings_from_the_old_folder(release, tmp_path):
    check_restore(release, tmp_path, lambda machine: [str(machines.backup_of(machine))])


@pytest.mark.parametrize("release", WITHOUT_TIMER)
def test_an_empty_machine_gets_the_same_from_an_encrypted_backup(release, tmp_path):
    check_restore(release, tmp_path, lambda _: machines.ENCRYPTED)


def check_restore(release, tmp_path, source_of):
    with machines.unpacked(release, tmp_path) as ((first, *_), laptop, expected):
        keys = shared_keys(first)
        shutil.rmtree(first.folder)
        shutil.rmtree(first.unit.parent)
        first.unit.parent.mkdir()

        source = source_of(first)
        restored = first.run(
            "setup", "--url", first.url, "--restore", *source, "--ssh-port", str(machines.SSH_PORT)
        )
        assert restored.code == 0, restored.err
        assert shared_keys(first) == keys
        settings = tomllib.loads((first.folder / "node.toml").read_text())
        assert settings["public_url"] == machines.PUBLIC_URL
        assert machines.clone(laptop, first, tmp_path / "work").tip() == expected["main"]


@pytest.mark.parametrize("release", WITH_SCHEDULE)
def test_the_commands_of_a_machine_answer_as_in_earlier_releases(release, tmp_path):
    with machines.unpacked(release, tmp_path) as ((first, second, _), _, expected):
        machines.start(first, second)
        present = machines.observed(first, expected["calls"])
    for call, earlier in expected["calls"].items():
        assert not interface.missing(set(earlier), set(present[call])), call


def finalize(machine):
    wait(
        lambda: machine.run("upgrade", "finalize").code == 0,
        TIMEOUT_S,
        "the cluster is finalized",
        1,
    )


def run_unit(machine):
    started = run(
        ["systemctl", "start", "gitquorum-backup"], machine.environment, machine.root, ok=False
    )
    assert started.code == 0, (machine.root / "log").read_text()


def shared_keys(machine):
    return {
        name: (machine.folder / name).read_bytes() for name in ("ssh.key", "hook.key", "ca.key")
    }
