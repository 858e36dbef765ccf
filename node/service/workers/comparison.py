"""Counts how far two commits have diverged, for the pages and the API."""

from dataclasses import dataclass

from node.service.workers.git import Git


@dataclass(frozen=True, slots=True)
class Comparison:
    """Relates ``head`` to a base. Each walk ends at the merge bases, so it reads only one side."""

    head: str
    merge_bases: list[str]
    ahead: int
    behind: int

    @classmethod
    def of(cls, git: Git, base: str, head: str) -> Comparison:
        found = merge_bases(git, base, head)
        return cls(head, found, _count(git, head, found), _count(git, base, found))

    @property
    def fork(self) -> str:
        """The best merge base, or an empty string if the commits are unrelated."""
        return self.merge_bases[0] if self.merge_bases else ""

    @property
    def only_in_head(self) -> tuple[str, ...]:
        """Selects the commits that the base lacks, as arguments for ``git rev-list``."""
        return self.head, "--not", *self.merge_bases


def merge_bases(git: Git, base: str, head: str) -> list[str]:
    return git.output("merge-base", "--all", base, head, may_find_nothing=True).decode().split()


def _count(git: Git, tip: str, merge_bases: list[str]) -> int:
    if tip in merge_bases:
        return 0
    return int(git.output("rev-list", "--count", tip, "--not", *merge_bases))
