"""Installing, upgrading and going back, on a machine with a fake ``systemctl``."""

import json
import os
import subprocess
from itertools import count

import pytest

from tests.unit.installer.machine import status
from tools.installer import releases


def test_everybody_can_start_a_first_installation_whatever_the_umask(fresh):
    os.umask(0o077)
    assert fresh.install("a") == 0
    assert fresh.active == "a"
    assert fresh.restarts == []
    folders = [
        path for top in ("opt", "usr") for path in (fresh.root / top).rglob("*") if path.is_dir()
    ]
    assert {path.stat().st_mode & 0o777 for path in folders} == {0o755}


def test_an_upgrade_restarts_the_node_once_and_a_rerun_does_not(machine):
    assert [machine.install("b"), machine.install("b")] == [0, 0]
    assert machine.active == "b"
    assert machine.restarts == ["b"]


def test_a_repeated_rollback_does_not_go_forward_again(machine):
    assert [machine.install("b"), machine.rollback(), machine.rollback()] == [0, 0, 0]
    assert machine.active == "a"
    assert machine.restarts == ["b", "a"]
    assert machine.kept == ["a", "b"]


def test_a_rollback_needs_an_earlier_release(machine, capsys):
    assert machine.rollback() == 1
    assert "no earlier release" in capsys.readouterr().err


def test_an_upgrade_and_a_rollback_are_refused_while_another_node_is_down_unless_forced(
    machine, capsys
):
    machine.set(status=json.dumps(status(down=["node-3"])))
    assert machine.install("b") == 4
    assert machine.active == "a"
    assert machine.restarts == []
    assert "node-3 (no answer)" in capsys.readouterr().err
    assert machine.install("b", "--force", then=status(down=["node-3"])) == 0
    assert machine.active == "b"
    assert machine.rollback() == 4
    assert machine.active == "b"
    assert machine.rollback("--force") == 0
    assert machine.active == "a"


def test_a_release_that_cannot_read_the_configuration_is_refused_even_if_forced(machine, capsys):
    assert machine.install("b", "--force", refusal="colour is not a setting") == 1
    assert machine.active == "a"
    assert "colour is not a setting" in capsys.readouterr().err


def test_neither_a_rollback_nor_an_older_checkout_leads_below_a_finalized_level(machine, capsys):
    assert machine.install("b", then=status(level=4)) == 0
    assert [machine.rollback("--force"), machine.install("c", level=3)] == [1, 1]
    assert machine.active == "b"
    assert capsys.readouterr().err.count("finalized") == 2


def test_the_journal_decides_about_a_rollback_if_no_node_answers(machine):
    assert machine.install("b") == 0
    machine.release("a", level=3, journal_is_too_new=True)
    machine.set(status=json.dumps(status(down=["node-1", "node-2", "node-3"])))
    assert machine.rollback() == 1
    assert machine.active == "b"


def test_a_rollback_after_failed_upgrades_returns_to_the_release_that_worked(machine, capsys):
    assert [machine.install(name, crashes=True) for name in "bc"] == [1, 1]
    assert "To go back to a, run: make rollback" in capsys.readouterr().err
    machine.set(status=json.dumps(status(down=["node-1", "node-2"])))
    assert machine.rollback() == 0
    assert machine.restarts == ["b", "c", "a"]


def test_the_wait_for_a_lagging_node_is_bounded_and_can_be_resumed(machine, capsys):
    assert (
        machine.install("b", "--wait", "2", then=status(replicas=[("lagging", 4), ("current", 5)]))
        == 4
    )
    assert "behind in ada/web" in capsys.readouterr().err
    machine.set(status=json.dumps(status()))
    assert machine.install("b") == 0
    assert machine.restarts == ["b"]


def test_a_cluster_that_needs_a_conversion_is_upgraded_only_while_the_node_is_stopped(
    machine, capsys
):
    reason = "its cluster is below level 8"
    assert machine.install("b", "--force", needs_conversion=reason) == 1
    assert machine.active == "a"
    refusal = capsys.readouterr().err
    assert reason in refusal
    assert "systemctl stop gitquorum" in refusal

    machine.stop()
    (machine.systemd / "status").unlink()  # the command cannot read older nodes
    assert machine.install("b", needs_conversion=reason) == 0
    assert machine.active == "b"
    assert machine.restarts == []


def test_an_upgrade_is_refused_while_another_node_is_behind(machine, capsys):
    state = status()
    state["nodes"][2]["health"]["behind_s"] = 40.0
    machine.set(status=json.dumps(state))
    assert machine.install("b") == 4
    assert machine.active == "a"
    assert "node-3 is 40 s behind" in capsys.readouterr().err


def test_a_stopped_node_stays_stopped(machine):
    machine.stop()
    machine.set(status=json.dumps(status(down=["node-1", "node-2", "node-3"])))
    assert [machine.install("b"), machine.install("c"), machine.rollback()] == [0, 0, 0]
    assert machine.active == "b"
    assert machine.restarts == []


def test_a_unit_that_starts_another_program_is_left_alone(machine):
    machine.set(program="/usr/bin/gitquorum")
    assert machine.install("b") == 1
    assert machine.active == "a"
    assert machine.restarts == []


def test_pruning_keeps_the_previous_release_and_those_in_use(machine):
    with subprocess.Popen([machine.releases.named("a").python, "60"], executable="sleep") as backup:
        try:
            assert [machine.install(name) for name in "bcd"] == [0, 0, 0]
            assert machine.kept == ["a", "c", "d"]
        finally:
            backup.kill()
    assert machine.install("d") == 0
    assert machine.kept == ["c", "d"]


def test_a_second_run_on_the_same_machine_is_refused(machine):
    with machine.releases.locked():
        assert machine.install("b") == 4
        assert machine.kept == ["a"]


def test_a_folder_that_others_can_write_is_refused(machine):
    machine.releases.home.chmod(0o777)
    assert machine.install("b") == 1
    assert machine.kept == ["a"]


@pytest.mark.long
def test_a_node_that_pip_installed_is_upgraded_and_goes_back_after_an_interruption_at_any_write(
    fresh, monkeypatch
):
    fresh.release("pip")
    program = fresh.releases.launcher.read_bytes()
    sync = releases.sync
    for step in count():
        fresh.releases.launcher.unlink()
        (fresh.releases.home / "previous").unlink(missing_ok=True)
        fresh.release("pip")
        fresh.start()
        writes = count()

        def interrupting(path, writes=writes, step=step):
            if next(writes) == step:
                raise KeyboardInterrupt
            sync(path)

        monkeypatch.setattr(releases, "sync", interrupting)
        if fresh.install("b") == 0:
            break
        assert os.access(fresh.releases.launcher, os.X_OK)
        assert fresh.install("b") == 0
        assert fresh.rollback() == 0
        assert fresh.restarts == ["b", "pip"]
        assert fresh.releases.command.read_bytes() == program
    assert step >= 7


def test_an_unreadable_status_refuses_the_upgrade(machine):
    (machine.systemd / "status").unlink()
    assert machine.install("b") == 1
    assert machine.active == "a"
