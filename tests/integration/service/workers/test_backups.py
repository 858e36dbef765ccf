"""The process of a scheduled backup yields to the node, and its failures become results."""

import asyncio
import json
import os

import psutil
import pytest

from node.records.catalog.backup_schedules import Plan
from node.service.backups.runner import BackupJob
from node.service.workers import backups
from tests.support.processes import is_alive
from tests.support.waiting import until

JOB = BackupJob("backup", Plan("/nowhere", "node-1"), "", ["node-1"])
STUCK = """
import json, os, sys, tempfile, time
from node.cli.command.schedule import child

def perform(job, home):
    state = [os.getpid(), os.nice(0), tempfile.mkstemp()[1]]
    (home.folder / "partial").write_text(json.dumps(state))
    (home.folder / "partial").rename(home.folder / "state")
    time.sleep(600)

child.perform = perform
child.main(sys.argv[1])
"""


@pytest.fixture
def runner(tmp_path, monkeypatch):
    """Its child is the real one, but with a job that never ends."""
    (tmp_path / "stuck.py").write_text(STUCK)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.delenv("TMPDIR", raising=False)
    monkeypatch.setattr(backups, "CHILD", "stuck")
    return backups.BackupProcesses(tmp_path, tmp_path)


async def state_in(folder):
    await until((folder / "state").exists, timeout_s=120, every_s=0.05)
    return json.loads((folder / "state").read_text())


@pytest.mark.long
async def test_a_killed_child_is_a_failed_run_that_leaves_no_files(runner, tmp_path):
    running = asyncio.create_task(runner.run(JOB))
    pid, nice, temporary = await state_in(tmp_path)
    assert nice == min(19, os.nice(0) + backups.NICE)
    assert temporary.startswith(str(tmp_path / backups.TEMPORARY))
    psutil.Process(pid).kill()
    assert (await running).error == "the backup's process was killed by signal 9"
    assert not os.listdir(tmp_path / backups.TEMPORARY)


@pytest.mark.long
async def test_a_child_without_progress_is_ended(runner, tmp_path, monkeypatch):
    monkeypatch.setattr(backups, "STALLED_S", 1.0)
    assert (await runner.run(JOB)).error.startswith("it made no progress")


async def test_a_child_ends_when_its_pipe_from_the_node_closes(runner, tmp_path, monkeypatch):
    monkeypatch.setattr(backups.os, "killpg", lambda *_: None)  # as if the node had been killed
    running = asyncio.create_task(runner.run(JOB))
    pid, _, _ = await state_in(tmp_path)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await until(lambda: not is_alive(pid), timeout_s=60, every_s=0.05)
