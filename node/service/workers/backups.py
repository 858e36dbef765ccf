"""Runs each scheduled backup in a child process, at low priority (``command/schedule/child.py``).

The job goes through a pipe, so its secrets are in no command line and no environment. The child
ends when that pipe closes, and therefore does not outlive the node.

A scheduled backup is a client of the cluster, with an operator's rights. So it is started as a
program, which the import contracts do not see. The two sides exchange only the types in
``node/service/backups/runner.py``.
"""

import asyncio
import os
import shutil
import signal
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import suppress
from itertools import count
from pathlib import Path

import msgspec
import psutil

from node.common.tasks import cancel_all
from node.service.backups.runner import BackupJob, BackupResult

CHILD = "node.cli.command.schedule.child"
TEMPORARY = ".backup-tmp"
"""The child's temporary files are in the data directory, because ``/tmp`` may be in memory."""
NICE = 10
IO_PRIORITY = 7
"""The lowest of the usual class. In the idle class, a busy disk would starve the backup."""
STALLED_S = 1800.0
"""A child that uses no CPU for this long is blocked, as on a network disk that is gone."""
ENDING_S = 5.0
OUTPUT_BYTES_MAX = 16 * 1024


class BackupProcesses:
    """Implements ``BackupRunner``. The child inherits the node's environment, which may have
    settings."""

    def __init__(self, node_folder: Path, data_dir: Path) -> None:
        self._node_folder = node_folder
        self._temporary = data_dir / TEMPORARY
        self._numbers = count(1)

    async def run(self, job: BackupJob) -> BackupResult:
        """Jobs may overlap, so each has its own temporary folder."""
        temporary = self._temporary / str(next(self._numbers))
        try:
            await asyncio.to_thread(temporary.mkdir, 0o700, parents=True, exist_ok=True)
            return await self._run(job, temporary)
        except OSError as error:
            return BackupResult(error=f"the backup's process cannot be started: {error}")
        finally:
            await asyncio.to_thread(shutil.rmtree, temporary, ignore_errors=True)

    async def remove_leftovers(self) -> None:
        await asyncio.to_thread(shutil.rmtree, self._temporary, ignore_errors=True)

    async def _run(self, job: BackupJob, temporary: Path) -> BackupResult:
        command = (sys.executable, "-P", "-m", CHILD, self._node_folder)
        environment = {"TMPDIR": str(temporary), **os.environ}
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, env=environment, process_group=0
        )
        assert process.stdin is not None
        reading = asyncio.create_task(_result_of(process))
        try:
            _lower_priority(process.pid)
            process.stdin.write(msgspec.json.encode(job) + b"\n")
            while True:
                used_s = _cpu_s(process.pid)
                await asyncio.wait([reading], timeout=STALLED_S)
                if reading.done():
                    return reading.result()
                if _cpu_s(process.pid) == used_s:
                    return BackupResult(error=f"it made no progress for {STALLED_S / 60:g} minutes")
        finally:
            process.stdin.close()
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
            await asyncio.wait([reading], timeout=ENDING_S)
            await cancel_all([reading])

    async def has_backups(self, folder: str) -> bool:
        return await asyncio.to_thread(os.path.isdir, Path(folder, "backups"))


async def _result_of(process: Process) -> BackupResult:
    answer, complaints = await asyncio.gather(_tail(process.stdout), _tail(process.stderr))
    code = await process.wait()
    with suppress(msgspec.DecodeError):
        return msgspec.json.decode(answer, type=BackupResult)
    ending = f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}"
    last_lines = complaints.decode(errors="replace").splitlines()[-1:]
    return BackupResult(error=": ".join([f"the backup's process {ending}", *last_lines]))


async def _tail(stream: asyncio.StreamReader | None) -> bytes:
    tail = b""
    while stream and (piece := await stream.read(OUTPUT_BYTES_MAX)):
        tail = (tail + piece)[-OUTPUT_BYTES_MAX:]
    return tail


def _lower_priority(pid: int) -> None:
    """Gives the child less CPU and disk time than the node, and lets the kernel kill it first."""
    with suppress(OSError, psutil.Error):
        os.setpriority(os.PRIO_PROCESS, pid, os.nice(0) + NICE)
        if sys.platform == "linux":
            psutil.Process(pid).ionice(psutil.IOPRIO_CLASS_BE, IO_PRIORITY)
            Path(f"/proc/{pid}/oom_score_adj").write_text("1000")


def _cpu_s(pid: int) -> float:
    """Returns the CPU time of a process and of its descendants."""
    with suppress(psutil.Error):
        process = psutil.Process(pid)
        return sum(sum(each.cpu_times()[:4]) for each in (process, *process.children(True)))
    return 0.0
