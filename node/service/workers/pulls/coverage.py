"""Compares what a merge would land with what a reviewer could read.

A reviewer could read a diff, and the commits between its ends. A merge can bring more than that,
although it gives the same files as the diff. Git follows a file that the base has renamed, so it
changes a path that the diff does not list. And later commits can add what they also remove.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

from node.records.pulls.commits import REBASED_MAX, Diff
from node.service.workers.git import TooMuch, Unreadable
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.checkout import CHANGES_BYTES_MAX, RAW, Changes
from node.service.workers.objects.scratch import Scratch

REPLAYS_MAX = REBASED_MAX
"""How many merges may be tried to show that the commits of one landing bring nothing new."""


class _Version(NamedTuple):
    """A file as one tree has it. The mode and the ID are zeros if it is absent."""

    path: bytes
    mode: bytes
    oid: bytes


class _Step(NamedTuple):
    """A commit, or a whole diff. Of a merge, it has the files that differ from all parents."""

    commit: str
    parents: Sequence[str]
    written_at: str
    before: set[_Version]
    after: set[_Version]

    @property
    def paths(self) -> set[bytes]:
        return {each.path for each in self.after}


class Coverage:
    """Judges the diffs that give ``tree`` if they are applied to the commit ``base``."""

    def __init__(self, objects: Scratch, base: str, tree: str) -> None:
        self._objects = objects
        self._base = base
        self._tree = tree
        self._replays_left = REPLAYS_MAX

    def lists_paths(self, diff: Diff) -> bool:
        """Whether the diff lists every path that the landing changes."""
        return diff.fork == self._base or self._landing.paths <= self._whole(diff).paths

    def covers_commits(self, diff: Diff, tip: str) -> bool:
        """Whether the commits that ``tip`` adds to the base have only what the reviewer could read.
        Each file that they write must have been there, or must result from a clean replay."""
        try:
            read = [*self._log(diff.head, diff.fork), self._whole(diff)]
            steps = self._log(tip, self._base)
            paths = {path for each in read for path in each.paths}
            versions = {
                version for each in (*read, self._landing) for version in each.before | each.after
            }
            return all(each.paths <= paths for each in steps) and all(
                each.after <= versions or self._is_replay(each, read) for each in steps
            )
        except TooMuch, Unreadable, Refused:
            return False

    def undone(self, tip: str) -> Changes:
        """Returns what the commits that ``tip`` adds to the base do to paths that the landing
        leaves as they are. Raises ``TooMuch``."""
        words = ("log", *RAW, "-c", "--root", "--format=", tip, "--not", self._base)
        output = self._objects.git.output(*words, bytes_max=CHANGES_BYTES_MAX)
        fields = [each for each in output.split(b"\0") if each]
        changes = zip(fields[::2], fields[1::2], strict=True)
        landed = self._landing.paths
        return [(facts, path) for facts, path in changes if path not in landed]

    def _is_replay(self, step: _Step, read: list[_Step]) -> bool:
        """Moves the step that it repeats to the end of ``read``, so the next one is tried first."""
        tree, *parents = self._trees(step.commit, *step.parents)
        if len(parents) == 2:
            return self._may_replay() and self._objects.merge(*step.parents).tree == tree
        if len(parents) != 1:
            return False
        paths = step.paths
        candidates = [each for each in read if len(each.parents) == 1 and paths <= each.paths]
        for each in sorted(candidates, key=lambda each: each.written_at != step.written_at):
            if not self._may_replay():
                break
            old, new = self._trees(each.parents[0], each.commit)
            if self._objects.apply(parents[0], old, new).tree == tree:
                read.remove(each)
                read.append(each)
                return True
        return False

    def _may_replay(self) -> bool:
        self._replays_left -= 1
        return self._replays_left >= 0

    @cached_property
    def _landing(self) -> _Step:
        return self._between(self._base, self._tree)

    def _whole(self, diff: Diff) -> _Step:
        return self._between(diff.fork, diff.head)

    def _between(self, old: str, new: str) -> _Step:
        step = _Step(new, [old], "", set(), set())
        for facts, path in self._objects.changes(old, new):
            _add(step, facts, path)
        return step

    def _log(self, tip: str, without: str) -> list[_Step]:
        """Returns the commits that only ``tip`` has, oldest first."""
        words = ("log", *RAW, "-c", "--root", "--reverse", "--topo-order", "--format=%H,%at,%P")
        return _steps(self._objects.git.output(*words, tip, "--not", without))

    def _trees(self, *commits: str) -> list[str]:
        names = (f"{commit}^{{tree}}" for commit in commits)
        return self._objects.git.output("rev-parse", *names).decode().split()


def _steps(log: bytes) -> list[_Step]:
    steps: list[_Step] = []
    fields = iter(log.split(b"\0"))
    for field in fields:
        line = field.strip()
        if line.startswith(b":"):
            _add(steps[-1], line, next(fields))
        elif line:
            commit, written_at, parents = line.decode().split(",")
            steps.append(_Step(commit, parents.split(), written_at, set(), set()))
    return steps


def _add(step: _Step, facts: bytes, path: bytes) -> None:
    """``facts`` has a mode for each parent and for the result, then their IDs, and a status."""
    words = facts.lstrip(b":").split()
    count = len(words) // 2
    *before, after = (_Version(path, words[at], words[count + at]) for at in range(count))
    step.before.update(before)
    step.after.add(after)
