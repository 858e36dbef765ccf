"""Lists the commits of a file across renames.

``git log --follow`` omits merges, and misses renames in commits skipped by ``--skip``. So this
module lists the ordinary history of one name at a time. If a commit added that name by a rename,
the list continues with the earlier name, starting at the parent of that commit.
"""

from dataclasses import dataclass, field

from node.workers.charsets import text_of
from node.workers.git import Git, TooMuch

RESERVE_S = 1.0
"""The search for earlier names stops this long before the page's deadline, to leave time for the
remaining work."""


@dataclass(slots=True)
class History:
    oids: list[str] = field(default_factory=list)
    """The commit ids, newest first."""
    renames: dict[str, tuple[str, str]] = field(default_factory=dict)
    """Maps each commit that renamed the file to the old path and the new path."""
    hurried: bool = False
    """Whether time ran out before the file could be followed to an earlier name."""


def history_of(git: Git, commit: str, path: str, count: int) -> History:
    """Returns the newest ``count`` commits of the file. Raises ``TooMuch``."""
    history = History()
    while (left := count - len(history.oids)) > 0:
        try:
            oids, additions = _log(
                git, path, left, commit, reserve_s=RESERVE_S if history.oids else 0.0
            )
        except TooMuch:
            if not history.oids:
                raise
            history.hurried = True  # the commits found so far are still worth showing
            break
        for added, parent in additions:
            earlier = _earlier_path(git, history, parent, added, path)
            if earlier:
                history.renames[added] = earlier, path
                # Omit this path's older commits. They belong to another file, or to this file
                # before an earlier rename.
                history.oids += (
                    oids if oids[-1] == added else _log(git, path, left, commit, f"^{parent}")[0]
                )
                commit = parent
                path = earlier
                break
        else:
            history.oids += oids
            break
    return history


def _log(
    git: Git, path: str, count: int, *revisions: str, reserve_s: float = 0.0
) -> tuple[list[str], list[tuple[str, str]]]:
    """Returns the commits of ``path``, and a (commit, parent) pair for each commit that created it.
    Git may quote the path."""
    words = (
        "log",
        f"-n{count}",
        "--format=%H %P",
        "--name-status",
        "--no-renames",
        *revisions,
        "--",
        path,
    )
    output, complete = git.limited_output(*words, for_s=git.left_s - reserve_s)
    if not complete:
        raise TooMuch
    oids: list[str] = []
    parents: list[str] = []
    additions: dict[str, str] = {}
    for line in filter(None, output.split(b"\n")):
        if b"\t" not in line:
            oid, *parents = line.decode().split()
            oids.append(oid)
        elif line.startswith(b"A") and parents:
            additions[oids[-1]] = parents[0]
    return oids, list(additions.items())


def _earlier_path(git: Git, history: History, parent: str, commit: str, path: str) -> str:
    words = ("diff-tree", "-r", "-M", "-z", "--name-status", "--diff-filter=R", parent, commit)
    output, complete = git.limited_output(*words, for_s=git.left_s - RESERVE_S)
    history.hurried |= not complete
    fields = text_of(output).split("\0")[:-1]
    return next(
        (old for old, new in zip(fields[1::3], fields[2::3], strict=False) if new == path), ""
    )
