"""Notices that the Python under a running node was removed or replaced, as by a system upgrade.

The node itself keeps running from memory, but it can start no worker, and cannot be started again.
A security update replaces the same files and does no harm, so a change only triggers a trial run.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from node.common.jobs import Periodic, ignore

CHECK_S = 5.0
TRIAL_S = 30.0
REINSTALL = "run make install in a checkout of gitquorum on its machine"

Files = tuple[tuple[int, int] | None, ...]


async def watch_python(report: Callable[[str], None]) -> None:
    """Reports the problem, or an empty string once there is none. Runs until cancelled."""
    working: Files | None = await asyncio.to_thread(_files)

    async def check() -> None:
        nonlocal working
        files = await asyncio.to_thread(_files)
        if files == working:
            return
        starts = await _starts()
        working = files if starts else None
        problem = (
            f"its Python, {sys.executable}, was removed or replaced, so it cannot render pages, "
            f"and will not start again; {REINSTALL}"
        )
        report("" if starts else problem)

    # A timeout, or a lack of memory or processes, proves nothing.
    await Periodic("python", check, every_s=CHECK_S, expected=OSError, on_error=ignore).run()


def _files() -> Files:
    """Identifies the interpreter, its standard library and gitquorum's own code."""
    return tuple(map(_identity, (sys.executable, os.__file__, __file__)))


def _identity(path: str) -> tuple[int, int] | None:
    try:
        status = Path(path).stat()
    except OSError:
        return None
    return status.st_ino, status.st_ctime_ns


async def _starts() -> bool:
    """Whether a new process can load what a worker needs."""
    command = sys.executable, "-P", "-c", "import node.service.workers.worker"
    nothing = subprocess.DEVNULL
    try:
        process = await asyncio.create_subprocess_exec(
            *command, stdin=nothing, stdout=nothing, stderr=nothing
        )
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return False
    try:
        return await asyncio.wait_for(process.wait(), TRIAL_S) == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
