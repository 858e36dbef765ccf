"""Reads the objects of many repositories through one pair of git processes.

The first repository borrows the objects of the others. That mixes nothing up, because only what is
reachable from a repository's own commit is ever requested.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from io import BufferedReader

from node.service.workers.processes import GitProcess

BATCH = 200
"""The number of names in one request. They must fit in a pipe's buffer."""
_SETTINGS = (
    "core.deltaBaseCacheLimit=32m",
    "core.packedGitWindowSize=16m",
    "core.packedGitLimit=64m",
)


class NotIndexed(Exception):
    """One repository cannot be indexed now. The message says why."""


class Objects:
    """The repositories must have the same object format. Every method may raise ``NotIndexed``."""

    def __init__(self, folders: Sequence[str]) -> None:
        first, *others = folders
        self._environment = {
            **os.environ,
            "GIT_DIR": first,
            "GIT_ALTERNATE_OBJECT_DIRECTORIES": ":".join(
                _quoted(f"{each}/objects") for each in others
            ),
        }
        self._running: dict[str, tuple[GitProcess, BufferedReader]] = {}

    def close(self) -> None:
        while self._running:
            _, (process, _) = self._running.popitem()
            process.close()

    def sizes(self, names: Sequence[str]) -> list[int]:
        with self._answers("--batch-check", names) as answers:
            return [_size(answers, name) for name in names]

    def contents(self, names: Sequence[str], bytes_max: int) -> list[bytes]:
        contents = []
        total = 0
        with self._answers("--batch", names) as answers:
            for name in names:
                size = _size(answers, name)
                total += size
                if total > bytes_max:
                    raise NotIndexed(f"some of its trees take more than {bytes_max >> 20} MiB")
                contents.append(answers.read(size))
                if answers.read(1) != b"\n":
                    raise EOFError
        return contents

    @contextmanager
    def _answers(self, mode: str, names: Sequence[str]) -> Iterator[BufferedReader]:
        """A process whose answers have not all been read is useless, so any error ends it."""
        if mode not in self._running:
            settings = (word for setting in _SETTINGS for word in ("-c", setting))
            process = GitProcess((*settings, "cat-file", mode), self._environment, None)
            self._running[mode] = process, open(process.stdout.fileno(), "rb", closefd=False)  # noqa: SIM115
        process, answers = self._running[mode]
        try:
            with suppress(BrokenPipeError):
                process.stdin.write("".join(f"{name}\n" for name in names).encode())
            yield answers
        except BaseException as error:
            errors = process.errors
            self.close()
            if isinstance(error, EOFError):
                raise NotIndexed(f"git has failed: {errors}") from None
            raise


def _size(answers: BufferedReader, name: str) -> int:
    header = answers.readline().split()
    if not header:
        raise EOFError
    if len(header) != 3:
        raise NotIndexed(f"the object {name} is missing")
    return int(header[2])


def _quoted(path: str) -> str:
    return '"' + path.replace("\\", "\\\\").replace('"', '\\"') + '"'
