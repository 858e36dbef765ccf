"""Reads a bare repository on this machine with stock git.
The user's settings are ignored, so they cannot change a result."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from node.cli.client.errors import CommandError
from node.cli.client.git import NO_GIT
from node.protocol.model.object_format import ObjectFormat

ERROR_BYTES_MAX = 2000


class LocalGitFailed(CommandError):
    """The local repository is damaged, or its disk is full."""


class LocalRepository:
    """Methods raise ``LocalGitFailed`` with git's error message."""

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()

    def lines(self, *arguments: str, given: Iterable[str] = ()) -> Iterator[str]:
        """Runs git with the given lines as its input, and yields the lines of its output."""
        with self.reading(*arguments, given=given) as output:
            yield from (
                line.removesuffix(b"\n").decode(errors="surrogateescape") for line in output
            )

    def run(self, *arguments: str, given: Iterable[str] = ()) -> str:
        return "\n".join(self.lines(*arguments, given=given))

    def succeeds(self, *arguments: str) -> bool:
        try:
            self.run(*arguments)
        except LocalGitFailed:
            return False
        return True

    def create(self, object_format: ObjectFormat) -> None:
        """Creates an empty bare repository.
        The object format is explicit, because git's default depends on its version."""
        self.run(
            "init", "--quiet", "--bare", "--template=", f"--object-format={object_format.value}"
        )

    def object_format(self) -> ObjectFormat:
        return ObjectFormat(self.run("rev-parse", "--show-object-format"))

    def packed_bytes(self) -> int:
        return sum(path.stat().st_size for path in self.path.glob("objects/pack/*.pack"))

    def refs(self) -> dict[str, str]:
        lines = (
            line.partition(" ")
            for line in self.lines("for-each-ref", "--format=%(refname) %(objectname)")
        )
        return {ref: oid for ref, _, oid in lines}

    def present(self, oids: Iterable[str]) -> set[str]:
        """Returns the subset of ``oids`` that exists in this repository."""
        return {
            line
            for line in self.lines(
                "cat-file", "--buffer", "--batch-check=%(objectname)", given=oids
            )
            if " " not in line
        }

    @contextmanager
    def reading(self, *arguments: str, given: Iterable[str] = ()) -> Iterator[IO[bytes]]:
        """Yields git's output as a stream. An exception in the caller's block ends git."""
        environment = {
            "PATH": os.environ.get("PATH", os.defpath),
            "GIT_DIR": str(self.path),
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_NO_REPLACE_OBJECTS": "1",
            "LC_ALL": "C",
        }
        if sys.platform == "win32":  # the system's libraries need it
            environment["SYSTEMROOT"] = os.environ.get("SYSTEMROOT", "")
        with tempfile.TemporaryFile() as source, tempfile.TemporaryFile() as errors:
            source.writelines(f"{line}\n".encode(errors="surrogateescape") for line in given)
            source.seek(0)
            try:
                process = subprocess.Popen(
                    ["git", *arguments],
                    env=environment,
                    stdin=source,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                )
            except FileNotFoundError as error:
                raise CommandError(NO_GIT) from error
            with process:
                assert process.stdout is not None
                try:
                    yield process.stdout
                except BaseException:
                    process.kill()
                    raise
            if process.returncode:
                errors.seek(0)
                said = errors.read(ERROR_BYTES_MAX).decode(errors="replace").strip()
                raise LocalGitFailed(f"git {arguments[0]} failed in {self.path}: {said}")
