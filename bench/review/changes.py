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
    files: int
    lines: int


class Source:
    """A bare clone of a repository."""

    def __init__(self, folder: Path, repository: Path) -> None:
        git("clone", "--quiet", "--bare", str(repository), "source", cwd=folder)
        self.git = partial(git, cwd=folder / "source")
        listed = self.git("rev-list", "--first-parent", f"-n{SEARCHED_COMMITS}", "HEAD")
        self._commits = listed.out.split()

    def change(self, files: int) -> Change:
        """Returns the newest commit with so many files, or else the shortest series with more."""
        log = self.git(
            "log", "--first-parent", "--format=%x00%H", "--shortstat", f"-n{len(self._commits) - 1}"
        )
        for entry in log.out.split("\0")[1:]:
            commit, *words = entry.split()
            if words and int(words[0]) == files:
                patch = self.git("diff", f"{commit}~", commit).out
                if patch.count("\n@@ ") >= HUNKS_MIN * files:
                    return self._between(f"{commit}~", commit)
        series = (self._between(old, self._commits[0]) for old in self._commits[1:])
        found = next((each for each in series if each.files >= files), None)
        if found is None:
            raise ValueError(f"the history has no change of {files} files")
        return found

    def _between(self, old: str, new: str) -> Change:
        rows = [
            line.split() for line in self.git("diff", "-M", "--numstat", old, new).out.splitlines()
        ]
        lines = sum(int(count) for row in rows for count in row[:2] if count != "-")
        return Change(old, new, len(rows), lines)

    def branch(self, change: Change, name: str) -> None:
        """Makes ``review/NAME-base`` and ``review/NAME``, with commits that no cache has seen.
        They have only the changed files."""
        paths = self.git("diff", "--name-only", "--no-renames", "-z", change.old, change.new).out
        parents: list[str] = []
        for end, branch in ((change.old, f"{name}-base"), (change.new, name)):
            entries = self.git("ls-tree", "-r", "-z", end, "--", *paths.split("\0")[:-1]).out
            self.git("read-tree", "--empty")
            self.git("update-index", "-z", "--index-info", stdin=entries.encode())
            tree = self.git("write-tree").out.strip()
            made = self.git("commit-tree", "-m", branch, *parents, tree).out.strip()
            self.git("branch", f"review/{branch}", made)
            parents = ["-p", made]
