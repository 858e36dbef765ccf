"""A worker's git processes, and those that it keeps from one job to the next.

Starting git takes longer than reading a file, and one page needs several lookups. So a worker keeps
its ``git cat-file`` processes for the repository that it has read last.
"""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryFile

from node.service.workers.jobs import SLOW_S

KEPT_S = 30.0
"""How long an idle worker keeps its processes."""
USED_S_MAX = SLOW_S
"""A process is kept only until it has been in use for this long. That limits its memory, and the
CPU time that is not charged to the job that has caused it."""

_SUFFIXES = ".idx", ".pack"

Words = tuple[str, ...]


class GitProcess:
    """One git process, which runs until ``close``."""

    def __init__(self, words: Words, environment: Mapping[str, str], cwd: Path | None) -> None:
        self.words = words
        self.used_s = 0.0
        self._errors = TemporaryFile()  # noqa: SIM115 - it lives as long as the process
        try:
            self._popen = subprocess.Popen(
                ("git", *words),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                env=environment,
                cwd=cwd,
                bufsize=0,
            )
        except BaseException:
            self._errors.close()
            raise
        assert self._popen.stdin is not None
        assert self._popen.stdout is not None
        self.pid = self._popen.pid
        self.stdin = self._popen.stdin
        self.stdout = self._popen.stdout

    @property
    def errors(self) -> str:
        """The beginning of what git has written to its standard error."""
        return os.pread(self._errors.fileno(), 600, 0).decode(errors="replace").strip()

    @property
    def is_running(self) -> bool:
        return self._popen.poll() is None

    def wait(self) -> int:
        return self._popen.wait()

    def close(self) -> None:
        self._errors.close()
        with self._popen:
            self._popen.kill()


class KeptProcesses:
    """Holds at most one idle process for each command, all of them in one repository.
    A kept process sees the same objects as a new one: git looks for new packs before it reports an
    object as missing, and the process ends when a pack is hidden or replaced."""

    def __init__(self) -> None:
        self._idle: dict[Words, GitProcess] = {}
        self._repository: tuple[str, tuple[int, ...]] | None = None
        self._packs: set[tuple[str, int]] = set()

    def __bool__(self) -> bool:
        return bool(self._idle)

    def turn_to(self, folder: str, copy: tuple[int, ...]) -> None:
        """Ends the processes that must not serve a job with this ``folder`` and ``copy``."""
        packs = _packs_in(folder)
        if (folder, copy) != self._repository or not packs >= self._packs:
            self.close()
        self._repository = folder, copy
        self._packs = packs

    def take(self, words: Words) -> GitProcess | None:
        process = self._idle.pop(words, None)
        if process and not process.is_running:
            process.close()
            return None
        return process

    def keep(self, process: GitProcess) -> bool:
        """Returns whether the process is kept. One that has reported an error is not, because git
        remembers damaged objects."""
        if process.words in self._idle or process.used_s >= USED_S_MAX or process.errors:
            return False
        self._idle[process.words] = process
        return True

    def close(self) -> None:
        while self._idle:
            _, process = self._idle.popitem()
            process.close()


def _packs_in(folder: str) -> set[tuple[str, int]]:
    """Returns the names and inodes of the packs and their indexes."""
    try:
        with os.scandir(f"{folder}/objects/pack") as files:
            return {(each.name, each.inode()) for each in files if each.name.endswith(_SUFFIXES)}
    except OSError:
        return set()
