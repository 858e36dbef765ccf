"""Chooses what each round asks about."""

import random
import re
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.harness import git

COMPARED = 20
"""The commits of a comparison, which is also the distance between two rounds."""
PROPOSED = 3
"""The commits of a pull request."""
COMMENTS = 5
FILE_BYTES = range(8_000, 40_000)
SOURCES = (".c", ".go", ".js", ".py", ".rs")
WORDS = (
    "timeout buffer redirect cookie proxy header stream encode "
    "socket length status config retry token parse cache"
)

_FIRST_ADDED = re.compile(r"^\+\+\+ b/([\w./-]+)\n@@ \S+ \+(\d+)(?:,[1-9]\d*)? @@", re.MULTILINE)


class Sample(NamedTuple):
    number: int
    commit: str
    older: str
    """The base of the comparison."""
    file: str
    word: str
    proposed: str
    """The tip of the pull request's branch. No other row shows its commits alone."""
    base: str
    lines: list[tuple[str, int]]
    """Lines that the pull request has added, to comment on."""

    @property
    def folder(self) -> str:
        return self.file.rpartition("/")[0]


class History:
    """A bare copy of the repository's current branch. Raises ``ValueError`` if it is too small."""

    def __init__(self, folder: Path, repository: Path, rounds: int) -> None:
        git("clone", "--bare", "--single-branch", str(repository), "source", cwd=folder)
        self.git = partial(git, cwd=folder / "source")
        self.objects = int(self.git("rev-list", "--objects", "--count", "HEAD").out)
        needed = COMPARED * rounds + 1
        line = self.git("rev-list", "--first-parent", f"-n{needed}", "HEAD").out.split()
        if len(line) < needed:
            raise ValueError(f"the branch needs {needed} commits; try fewer --rounds")
        self.samples = [self._sample(number, line[COMPARED * number :]) for number in range(rounds)]

    def _sample(self, number: int, line: list[str]) -> Sample:
        words = WORDS.split()
        proposed = line[COMPARED // 2]
        base = line[COMPARED // 2 + PROPOSED]
        added = _FIRST_ADDED.findall(self.git("diff", "-U0", base, proposed).out)
        return Sample(
            number=number,
            commit=line[0],
            older=line[COMPARED],
            file=random.Random(number).choice(self._sources(line[0])),
            word=words[number % len(words)],
            proposed=proposed,
            base=base,
            lines=[(path, int(at)) for path, at in added[:COMMENTS]],
        )

    def _sources(self, commit: str) -> list[str]:
        rows = (row.split("\t") for row in self.git("ls-tree", "-rl", commit).out.splitlines())
        found = [
            path
            for facts, path in rows
            if "/" in path and path.endswith(SOURCES) and " blob " in facts
            if int(facts.split()[3]) in FILE_BYTES
        ]
        if not found:
            raise ValueError(f"the commit {commit} has no source file of 8 to 40 kB in a folder")
        return found
