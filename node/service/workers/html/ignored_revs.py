"""Reads the commits that a repository wants blame to skip, such as those that reformat code.

Git stops at the first line that is no full object ID, so it is given only the valid lines. It
accepts the IDs of objects that the repository does not have.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from tempfile import NamedTemporaryFile

from node.service.workers.charsets import decode
from node.service.workers.git import Git

PATH = ".git-blame-ignore-revs"
BYTES_MAX = 1024**2


@dataclass(frozen=True, slots=True)
class IgnoredRevs:
    oids: tuple[str, ...] = ()
    invalid_lines: int = 0

    @contextmanager
    def options(self) -> Iterator[tuple[str, ...]]:
        """Yields the options with which ``git blame`` skips the commits."""
        if not self.oids:
            yield ()
            return
        with NamedTemporaryFile("w") as file:
            file.writelines(f"{oid}\n" for oid in self.oids)
            file.flush()
            yield ("--ignore-revs-file", file.name)


def read(git: Git, commit: str) -> IgnoredRevs:
    entry = git.entry(commit, PATH)
    if entry is None or not entry.is_file:
        return IgnoredRevs()
    lines = decode(git.blob(entry.oid, BYTES_MAX)).split("\n")
    without_comments = (line.partition("#")[0].strip() for line in lines)
    listed = [line for line in without_comments if line]
    full_id = re.compile(f"[0-9a-fA-F]{{{git.object_format.oid_digits}}}")
    oids = tuple(filter(full_id.fullmatch, listed))
    return IgnoredRevs(oids, len(listed) - len(oids))
