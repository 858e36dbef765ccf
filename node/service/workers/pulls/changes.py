"""Renders the diff that a reviewer reads: all of a pull request, or what has changed since a
review.

For the latter, the reviewed diff is applied to the present merge base, and the result is compared
with the present head. So nothing appears that only a rebase or a merge of the base has brought.
A file in which the reviewed diff conflicts with the base shows all of its changes again.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from math import inf

from msgspec.structs import replace

from node.protocol.model.ids import Oid
from node.records.pulls.commits import Diff
from node.records.pulls.viewed_files import key_of
from node.service.workers.charsets import decode_field
from node.service.workers.diffs import ChangedFile
from node.service.workers.git import Git, Unreadable
from node.service.workers.html.diffs import rendering
from node.service.workers.html.diffs.changes import Changes, ShownFile
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import types_of, valid
from node.service.workers.objects.scratch import Scratch, scratch
from node.service.workers.pulls.jobs import PullJob, PullResult, Step

CONFLICTS_MAX = 100
"""If more files conflict, the whole diff is shown."""
STEPS_MAX = 1000
"""A reviewer can step through this many of the newest commits."""
BODY_BYTES_MAX = 4096
"""How much of a commit's message stands above its diff."""

_GONE = "The commit that was reviewed is gone"


def show(git: Git, job: PullJob) -> PullResult:
    """Raises ``Absent``, ``TooMuch``."""
    if job.since is None:
        return _result(rendering.between(git, job.choices, job.base, job.oid))
    with scratch(git, job.folder) as objects:
        try:
            reviewed, conflicts = _replayed(objects, job.since, job.base)
        except Refused as refused:
            whole = rendering.between(git, job.choices, job.base, job.oid)
            changes = replace(whole, obstacle=valid(str(refused)).removesuffix("."))
            # A missing commit may be pushed again.
            return PullResult(changes=changes, cache_s=PARTIAL_CACHE_S)
        old_commits = job.since.head, job.base
        changes = rendering.between(objects.git, job.choices, reviewed, job.oid, old_commits)

    keys = {
        file.path: key_of(file.old_path, file.path) for file in _changed(git, job.base, job.oid)
    }
    shown = [_within(keys, file) for file in changes.shown]
    # The old side is no commit of the pull request, so no comment can belong to its lines.
    return _result(replace(changes, shown=shown, has_left=False, conflicts=tuple(conflicts)))


def _within(keys: Mapping[str, str], file: ShownFile) -> ShownFile:
    """Comments and marks belong to the files of the whole diff."""
    key = keys.get(file.path, "")
    return replace(file, key=key, takes_comments=file.takes_comments and bool(key))


def _result(changes: Changes) -> PullResult:
    return PullResult(changes=changes, cache_s=PARTIAL_CACHE_S if changes.hurried else inf)


def unchanged(git: Git, job: PullJob) -> PullResult:
    """Finds the files that would be absent from the changes since the diff ``job.since``."""
    assert job.since is not None
    with scratch(git, job.folder) as objects:
        try:
            earlier, conflicts = _replayed(objects, job.since, job.base)
        except Refused:
            return PullResult(cache_s=PARTIAL_CACHE_S)
        words = ("diff-tree", "-r", "--no-renames", "-z", "--raw", earlier, job.oid)
        changed = {
            *conflicts,
            *(file.path for file in ChangedFile.parse(objects.git.output(*words))),
        }
    files = _changed(git, job.base, job.oid)
    same = (file for file in files if changed.isdisjoint((file.old_path, file.path)))
    return PullResult(unchanged=tuple(key_of(file.old_path, file.path) for file in same))


def steps(git: Git, job: PullJob) -> PullResult:
    """Lists the commits oldest first. A merge is compared with its first parent."""
    found = git.commits("--topo-order", f"-n{STEPS_MAX}", job.oid, "--not", job.base)
    listed = [
        Step(Diff(each.parents[0], Oid(each.oid)), valid(each.author), valid(each.subject))
        for each in reversed(found)
        if each.parents
    ]
    return PullResult(steps=tuple(listed))


def message(git: Git, job: PullJob) -> PullResult:
    """Returns a commit's message without its subject."""
    body, is_whole = git.limited_output(
        "log", "-n1", "--format=%b", job.oid, bytes_max=BODY_BYTES_MAX
    )
    return PullResult(body=valid(decode_field(body)).strip() + ("" if is_whole else "…"))


def _changed(git: Git, old: str, new: str) -> list[ChangedFile]:
    return ChangedFile.parse(git.output("diff-tree", "-r", "-M", "-z", "--raw", old, new))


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
