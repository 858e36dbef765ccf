"""Renders the diff that a reviewer reads: all of a pull request, or what has changed since a
review.

For the latter, the reviewed diff is applied to the present merge base, and the result is compared
with the present head. So nothing appears that only a rebase or a merge of the base has brought.
A file in which the reviewed diff conflicts with the base shows all of its changes again.
"""

from collections.abc import Container, Sequence
from contextlib import suppress

from node.records.pulls.commits import Diff
from node.service.workers.charsets import visible
from node.service.workers.diffs import ChangedFile
from node.service.workers.git import Git, Unreadable, is_plain
from node.service.workers.git_output import SUBMODULE
from node.service.workers.html import diffs
from node.service.workers.html.rows import Row, row_html
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import types_of, valid
from node.service.workers.objects.scratch import Scratch, scratch
from node.service.workers.pulls.jobs import Changes, PullJob, PullResult, ShownFile

CONFLICTS_MAX = 100
"""If more files conflict, the whole diff is shown."""

_GONE = "The commit that was reviewed is gone"
_POINTER = "version https://git-lfs.github.com/spec/"


def show(git: Git, job: PullJob) -> PullResult:
    """Raises ``Absent``, ``TooMuch``."""
    if job.since is None:
        return _whole(git, job)
    with scratch(git, job.folder) as objects:
        try:
            reviewed, conflicts = _replayed(objects, job.since, job.base)
        except Refused as refused:
            result = _whole(git, job, valid(str(refused)).removesuffix("."))
            result.cache_s = PARTIAL_CACHE_S  # a missing commit may be pushed again
            return result
        diff = diffs.between(objects.git, job, reviewed, job.oid)

    paths = {file.path for file in _changed(git, job.base, job.oid)}
    # The old side is no commit of the pull request, so no comment can belong to its lines.
    return _result(diff, paths if job.with_buttons else (), has_left=False, conflicts=conflicts)


def _changed(git: Git, old: str, new: str) -> list[ChangedFile]:
    return ChangedFile.parse(git.output("diff-tree", "-r", "-M", "-z", "--raw", old, new))


def _whole(git: Git, job: PullJob, obstacle: str = "") -> PullResult:
    diff = diffs.between(git, job, job.base, job.oid)
    paths = {file.path for file in diff.shown}
    return _result(diff, paths if job.with_buttons else (), has_left=True, obstacle=obstacle)


def _replayed(objects: Scratch, reviewed: Diff, fork: str) -> tuple[str, Sequence[str]]:
    """Returns the tree that the reviewed diff makes of ``fork``, and the files that it leaves
    unchanged because they conflict. Raises ``Refused``."""
    git = objects.git
    needed = {reviewed.fork, reviewed.head}
    if not reviewed.fork or needed - types_of(git, needed).keys():
        raise Refused(_GONE)
    names = (f"{commit}^{{tree}}" for commit in (fork, reviewed.fork, reviewed.head))
    try:
        # A collection can remove a commit's files before the commit. This reads those that matter.
        git.output("diff-tree", "-r", "--shortstat", reviewed.fork, reviewed.head)
        merged = objects.apply(*git.output("rev-parse", *names).decode().split())
    except Unreadable:
        raise Refused(_GONE) from None
    if not merged.conflict:
        return merged.tree, ()

    # Git names only the new path of a renamed file, but has also removed the old one.
    conflicts = set(merged.paths)
    files = _changed(git, reviewed.fork, reviewed.head)
    paths = sorted(conflicts | {file.old_path for file in files if valid(file.path) in conflicts})
    is_utf_8 = not any("\ufffd" in valid(path) for path in paths)
    if 0 < len(conflicts) <= CONFLICTS_MAX and is_utf_8:
        with suppress(Unreadable):  # an index cannot hold every path that a tree can
            return objects.restore(merged.marked_tree, fork, paths), paths
    raise Refused(f"The reviewed changes no longer apply to the base. {merged.conflict}")


def _result(
    diff: diffs.Diff,
    commentable: Container[str],
    *,
    has_left: bool,
    obstacle: str = "",
    conflicts: Sequence[str] = (),
) -> PullResult:
    changes = Changes(
        file_count=len(diff.files),
        added=diff.added,
        removed=diff.removed,
        shown=[_file(file, file.path in commentable, has_left) for file in diff.shown],
        rows=diff.rows,
        page=diff.page,
        has_next_page=diff.has_next_page,
        obstacle=obstacle,
        conflicts=tuple(conflicts),
    )
    result = PullResult(changes=changes)
    if diff.hurried:
        result.cache_s = PARTIAL_CACHE_S
    return result


def _file(file: diffs.File, with_buttons: bool, has_left: bool) -> ShownFile:
    # Comments are attached with git's own diff, which has no lines of a UTF-16 file.
    is_wide = any(charset.startswith(("UTF-16", "UTF-32")) for charset in file.charsets)
    has_name = _sendable(file.path) == file.path and is_plain(file.path)
    with_buttons = with_buttons and has_name and not is_wide

    def button(row: Row) -> str:
        if not with_buttons or not (row.new or has_left):
            return ""
        place = f"{file.number}R{row.new}" if row.new else f"{file.number}L{row.old}"
        line = f"line {row.new}" if row.new else f"removed line {row.old}"
        return f'<button name="at" value="{place}" aria-label="Comment on {line}"></button>'

    is_in_lfs = any(row.text.startswith(_POINTER) and 1 in (row.old, row.new) for row in file.rows)
    return ShownFile(
        number=file.number,
        old_path=_sendable(file.old_path),
        path=_sendable(file.path),
        mode=file.mode,
        old_oid=file.old_oid,
        oid=file.oid,
        added=file.added,
        removed=file.removed,
        binary=file.binary,
        remark=file.remark,
        encoding=file.encoding,
        folded=file.folded,
        excess=file.excess,
        is_pointer=is_in_lfs or SUBMODULE in (file.old_mode, file.mode),
        rows=[row_html(row, text, button(row)) for row, text in file.lines],
        left=[row.old if has_left else 0 for row in file.rows],
        right=[row.new for row in file.rows],
    )


def _sendable(path: str) -> str:
    """Escapes a path that is not UTF-8."""
    return path if valid(path) == path else visible(path)
