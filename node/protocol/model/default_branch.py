"""Chooses a default branch for a repository whose HEAD names a missing branch.

Only the coordinator chooses, and it writes its choice into the change. Voters and replays apply
that choice, so releases may choose differently without a new cluster level.
"""

from collections.abc import Iterable

from node.protocol.model.ids import RefName

_USUAL = ("refs/heads/main", "refs/heads/master")
_WEBSITE = "refs/heads/gh-pages"
"""This branch is usually generated, but some repositories have no other."""

_OF_TOOLS = frozenset({"git-annex", "pristine-tar", "pristine-lfs"})
_FOLDERS_OF_TOOLS = ("synced/", "dependabot/", "renovate/", "gh-readonly-queue/")


def choose_default(branches: Iterable[RefName]) -> RefName | None:
    """Returns ``None`` if tools keep all of the branches.
    ``git annex sync``, for example, pushes its own ones first."""
    candidates = (branch for branch in branches if not _is_kept_by_tool(branch))
    return min(candidates, key=_rank, default=None)


def _is_kept_by_tool(branch: RefName) -> bool:
    name = branch.removeprefix("refs/heads/")
    return name in _OF_TOOLS or name.startswith(_FOLDERS_OF_TOOLS)


def _rank(branch: RefName) -> tuple[bool, bool, RefName]:
    return branch not in _USUAL, branch == _WEBSITE, branch
