"""A systemd timer is a schedule too, although its unit runs the same command as an operator."""

import pytest

from node.cli.command.backup.backup import backup
from node.migrations import backup_timer
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow

TIMER = "0::/system.slice/gitquorum-backup.service\n"
SHELL = "0::/user.slice/user-0.slice/session-4.scope\n"


def test_a_timer_removes_only_its_own_backups(tmp_path, monkeypatch):
    folder = tmp_path / "backups"
    monkeypatch.setattr(backup_timer, "CGROUPS", tmp_path / "cgroup")

    def removed_by(cgroup, keep):
        backup_timer.CGROUPS.write_text(cgroup)
        return backup(node.url, folder, keep, Recorder())["removed"]

    with operated(tmp_path / "node") as node:
        assert removed_by(SHELL, None) == []
        assert removed_by(TIMER, 1) == []
        assert removed_by(TIMER, 1) == [2]
        assert removed_by(SHELL, 1) == [1, 3]
