"""Samples this machine's load and setup in a thread, so that callers can read the values without
waiting.

psutil reads ``/proc``. That is quick, but the event loop must never wait for a file system. So a
worker thread takes a sample every ``INTERVAL_S``, and callers get the last one, with the time at
which it was taken.
"""

import asyncio
import hashlib
import os
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path

import psutil

from node.common.jobs import Periodic
from node.common.platform.encryption import encrypted
from node.common.platform.operator_files import unsaved
from node.common.platform.volumes import is_in_memory
from node.config import Config

INTERVAL_S = 5.0


@dataclass(frozen=True, slots=True)
class Sample:
    """One sample. The percentages are for the whole machine, from 0 to 100."""

    cpu_percent: float
    memory_percent: float
    at: datetime
    encrypted: bool | None = None
    """Whether ``data_dir`` lies on an encrypted disk; ``None`` if that cannot be determined."""
    pre_receive: str = ""
    """The SHA-256 of the pre-receive program, or an error message if it is unreadable.
    Empty if no program is configured."""
    rescued: int = 0
    in_memory: bool = False
    """Whether ``data_dir`` lies on a tmpfs."""


class Sampler:
    """Takes samples between ``start`` and ``stop``. Reading ``last`` never blocks or fails."""

    def __init__(self, config: Config, interval_s: float = INTERVAL_S) -> None:
        self._config = config
        self._interval_s = interval_s
        self._task: asyncio.Task[None] | None = None
        self.last = Sample(0.0, 0.0, datetime.now(UTC))

    async def start(self) -> None:
        """Takes the first sample, and then continues sampling in the background."""
        if self._task is not None:
            return
        await self._sample()
        job = Periodic("load_sampler", self._sample, every_s=self._interval_s)
        self._task = asyncio.create_task(job.run(), name="health-sampler")

    async def stop(self) -> None:
        task = self._task
        self._task = None
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _sample(self) -> None:
        self.last = await asyncio.to_thread(read_sample, self._config)


def read_sample(config: Config) -> Sample:
    """Takes one sample.
    CPU usage is the mean since the previous sample, and is 0 in the first sample of a process."""
    return Sample(
        cpu_percent=min(100.0, max(0.0, psutil.cpu_percent(interval=None))),
        memory_percent=psutil.virtual_memory().percent,
        at=datetime.now(UTC),
        encrypted=_encrypted(config.data_dir),
        pre_receive=_fingerprint(config.pre_receive) if config.pre_receive else "",
        rescued=len(unsaved(config.data_dir)),
        in_memory=is_in_memory(config.data_dir),
    )


def _encrypted(data: Path) -> bool | None:
    try:
        return encrypted(data)
    except OSError:  # the folder is gone, which the node reports elsewhere
        return None


def _fingerprint(program: Path) -> str:
    try:
        found = program.stat()
        return _sha256(program, found.st_ino, found.st_size, found.st_mtime_ns)
    except OSError as error:
        return f"{program}: {os.strerror(error.errno or 0)}"


@lru_cache(maxsize=1)
def _sha256(program: Path, *_version: int) -> str:
    """Hashes the program. The result is cached until the file changes."""
    with program.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
