"""The backup that an earlier release scheduled keeps running, and brings back its cluster."""

import json
import os
import shlex
import shutil
import tomllib

import pytest

from node.cli.backup.folder.backup_set import BackupSet
from tests.compatibility import machines
from tests.compatibility.fixtures import having
from tests.compatibility.machines import LAST_WITH_TIMER, WITH_SCHEDULE, finalize, run_backup_unit

WITHOUT_TIMER = WITH_SCHEDULE[1:]

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.long,
    pytest.mark.xdist_group("webhook port"),
]


@pytest.mark.parametrize("release", [LAST_WITH_TIMER])
def test_the_old_unit_adds_to_the_old_folder_before_and_after_the_cluster_is_finalized(
    release, tmp_path
):
    with machines.unpacked(release, tmp_path) as (servers, _, _):
        first = servers[0]
        backup = first.root / machines.BACKUP
        machines.start(*servers)

        run_backup_unit(first)
        assert BackupSet(backup).numbers() == [1, 2]
        finalize(first)
        run_backup_unit(first)
        assert BackupSet(backup).numbers() == [2, 3]
        assert first.run("backup", "verify", str(backup)).code == 0

        (advice,) = timer_problems(first)
        assert advice["commands"][0].endswith(f" schedule-backup {backup}")
        units = first.unit.parent
        assert {"gitquorum-backup.service", "gitquorum-backup.timer"} <= set(os.listdir(units))
        assert first.run("schedule-backup", "--off", "--yes").code == 0
        assert not list(units.glob("gitquorum-backup.*"))
        assert not timer_problems(first)


@pytest.mark.parametrize("release", having("timer"))
def test_a_timer_that_the_cluster_has_stored_keeps_running_until_a_schedule_replaces_it(
    release, tmp_path
):
    with machines.unpacked(release, tmp_path, "timer") as (servers, laptop, expected):
        first = servers[0]
        backup = machines.backup_of(first)
        assert BackupSet(backup).numbers() == [1, 2]
        machines.start(*servers)
        assert machines.stored_schedules(first) == expected["schedules"]
        assert [each["timer"] for each in expected["schedules"]] == [True]

        finalize(first)
        assert machines.clone(laptop, servers[1], tmp_path / "work").tip() == expected["main"]
        run_backup_unit(first)
        assert BackupSet(backup).numbers()[-1] == 3
        for words in (("backup", "verify", str(backup)), ("verify",), ("audit",)):
            result = first.run(*words)
            assert result.code == 0, result.err

        (remote,) = timer_problems(servers[1])
        assert remote["elsewhere"][0]["command"] == f"gitquorum schedule-backup {backup}"
        (advice,) = timer_problems(first)
        (command,) = advice["commands"]
        replaced = first.run(*shlex.split(command)[1:], "--yes", "--json").json
        assert (replaced["keep"], replaced["at"]) == (2, "03:15")
        assert not timer_problems(first)
        assert [each["timer"] for each in machines.stored_schedules(first)] == [False]
        assert not list(first.unit.parent.glob("gitquorum-backup.*"))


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


def timer_problems(machine):
    findings = json.loads(machine.run("doctor", "--json").out)
    return [each for each in findings if each["state"] == "problem" and "timer" in each["detail"]]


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


def shared_keys(machine):
    return {
        name: (machine.folder / name).read_bytes() for name in ("ssh.key", "hook.key", "ca.key")
    }
