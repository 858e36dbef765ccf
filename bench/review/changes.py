"""Finds real changes of a given size in a history, and makes branches of them."""

from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster.harness import git

SEARCHED_COMMITS = 300
HUNKS_MIN = 4
"""A single commit is chosen only if its files have this many hunks on average."""


class Change(NamedTuple):
    old: str
    new: str
    files: list[list[str]]
    """The path of each file, and the new one too if it is renamed."""


class Source:
    """A bare clone of a repository."""

    def __init__(self, folder: Path, repository: Path) -> None:
        git("clone", "--quiet", "--bare", str(repository), "source", cwd=folder)
        self.git = partial(git, cwd=folder / "source")

    def change(self, count: int) -> Change:
        """Returns the newest commit with so many files, or else a part of a series with more."""
        searched = f"-n{SEARCHED_COMMITS}"
        log = self.git("log", "--min-parents=1", "--format=%x00%H", "--name-only", searched).out
        for commit, *paths in map(str.split, log.split("\0")[1:]):
            if len(paths) == count and self._hunks(commit) >= HUNKS_MIN * count:
                return self.between(f"{commit}~", commit)
        newest, *older = self.git("rev-list", "--first-parent", searched, "HEAD").out.split()
        for old in older:
            series = self.between(old, newest)
            if len(series.files) >= count:
                return series._replace(files=series.files[:count])
        raise ValueError(f"the history has no change of {count} files")

    def _hunks(self, commit: str) -> int:
        return self.git("diff", f"{commit}~", commit).out.count("\n@@ ")

    def between(self, old: str, new: str) -> Change:
        rows = self.git("diff", "-M", "--name-status", old, new).out.splitlines()
        return Change(old, new, [row.split("\t")[1:] for row in rows])

    def branch(self, change: Change, name: str) -> str:
        """Makes ``review/NAME-base`` and ``review/NAME``, with commits that no cache has seen.
        They have only the changed files. Returns the size of their diff."""
        paths = [path for file in change.files for path in file]
        parents: list[str] = []
        for end, branch in ((change.old, f"{name}-base"), (change.new, name)):
            entries = self.git("ls-tree", "-r", end, "--", *paths).out
            self.git("read-tree", "--empty")
            self.git("update-index", "--index-info", stdin=entries.encode())
            tree = self.git("write-tree").out.strip()
            made = self.git("commit-tree", "-m", branch, *parents, tree).out.strip()
            self.git("branch", f"review/{branch}", made)
            parents = ["-p", made]
        return self.git("diff", "--shortstat", f"{made}~", made).out.strip()
