"""Lists the commits of a file across renames.

``git log --follow`` omits merges, and misses renames in commits skipped by ``--skip``. So this
module lists the ordinary history of one name at a time. If a commit added that name by a rename,
the list continues with the earlier name, starting at the parent of that commit.
"""

from dataclasses import dataclass, field

from node.service.workers.charsets import text_of
from node.service.workers.git import Git, TooMuch
from node.service.workers.git_output import COMMIT_FIELDS, COMMIT_FORMAT, Commit, commits_of

LOG_BYTES_MAX = 48 * 1024**2
"""A late page lists all earlier commits too. This suffices for 80,000."""
RESERVE_S = 1.0
"""The search for earlier names stops this long before the page's deadline, to leave time for the
remaining work."""


@dataclass(slots=True)
class History:
    commits: list[Commit] = field(default_factory=list)
    """Newest first. They have not been passed to ``Git.with_authors``."""
    renames: dict[str, tuple[str, str]] = field(default_factory=dict)
    """Maps each commit that renamed the file to the old path and the new path."""
    hurried: bool = False
    """Whether time ran out before the file could be followed to an earlier name."""


def history_of(git: Git, commit: str, path: str, count: int) -> History:
    """Returns the newest ``count`` commits of the file. Raises ``TooMuch``."""
    history = History()
    while (left := count - len(history.commits)) > 0:
        try:
            found, additions = _log(
                git, path, left, commit, reserve_s=RESERVE_S if history.commits else 0.0
            )
        except TooMuch:
            if not history.commits:
                raise
            history.hurried = True  # the commits found so far are still worth showing
            break
        for added, parent in additions:
            earlier = _earlier_path(git, history, parent, added, path)
            if earlier:
                history.renames[added] = earlier, path
                # Omit this path's older commits. They belong to another file, or to this file
                # before an earlier rename.
                history.commits += (
                    found
                    if found[-1].oid == added
                    else _log(git, path, left, commit, f"^{parent}")[0]
                )
                commit = parent
                path = earlier
                break
        else:
            history.commits += found
            break
    return history


def _log(
    git: Git, path: str, count: int, *revisions: str, reserve_s: float = 0.0
) -> tuple[list[Commit], list[tuple[str, str]]]:
    """Returns the commits of ``path``, and a (commit, parent) pair for each commit that created it.
    Git may quote the path."""
    options = (f"-n{count}", COMMIT_FORMAT, "--name-status", "--no-renames")
    output = git.output(
        "log",
        *options,
        *revisions,
        "--",
        path,
        for_s=git.budget.left_s - reserve_s,
        bytes_max=LOG_BYTES_MAX,
    )
    # The status of a commit's files stands before the ID of the next commit.
    fields = output.split(b"\0")
    parts = [field.rpartition(b"\n") for field in fields[::COMMIT_FIELDS]]
    fields[::COMMIT_FIELDS] = [oid for _, _, oid in parts]
    commits = commits_of(b"\0".join(fields))
    additions = [
        (commit.oid, commit.parents[0])
        for commit, (status, _, _) in zip(commits, parts[1:], strict=True)
        if b"\nA\t" in status and commit.parents
    ]
    return commits, additions


def _earlier_path(git: Git, history: History, parent: str, commit: str, path: str) -> str:
    words = ("diff-tree", "-r", "-M", "-z", "--name-status", "--diff-filter=R", parent, commit)
    output, complete = git.limited_output(*words, for_s=git.budget.left_s - RESERVE_S)
    history.hurried |= not complete
    fields = text_of(output).split("\0")[:-1]
    return next(
        (old for old, new in zip(fields[1::3], fields[2::3], strict=False) if new == path), ""
    )
