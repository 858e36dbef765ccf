"""Serves the REST requests that list, show and compare commits."""

import re
from collections.abc import Sequence
from contextlib import nullcontext
from itertools import islice

from cachetools import FIFOCache

from node.service.github.values import Json, escaped
from node.service.workers.charsets import text_of
from node.service.workers.comparison import Comparison, merge_bases
from node.service.workers.diffs import DIFF, NO_MODE, ChangedFile
from node.service.workers.git import Absent, Git, is_plain
from node.service.workers.git_output import Entry
from node.service.workers.jobs import PARTIAL_CACHE_S
from node.service.workers.objects import patches, shapes
from node.service.workers.objects.calls import Call, CallResult, Refused
from node.service.workers.objects.lookup import parse, valid
from node.service.workers.objects.shapes import result_of

FILES_MAX = 300
COUNT_S = 0.05
"""The time limit for counting commits."""
ONLY_COUNT_S = 3.0
"""An anonymous caller's time with ``per_page=1``, which clients request to learn the total."""

_CHANGE = re.compile(r"(?:R\d+\0([^\0]*)|[A-Z])\0([^\0]*)\0")
"""Matches one file in the output of ``--name-status -z``. A renamed file has two paths."""

_counts = FIFOCache[tuple[object, ...], int | None](256)


def navigate(git: Git, call: Call) -> CallResult:
    """Applies the suffix in ``call.path``, such as ``~2``, to a revision.
    The node has checked the suffix."""
    if git.abbreviates_record(call.oid):
        return CallResult(oid="")
    output = git.output("cat-file", "--batch-check", stdin=f"{call.oid}{call.path}\n".encode())
    found = output.decode().split()
    return CallResult(oid=found[0] if len(found) == 3 else "")


def log(git: Git, call: Call) -> CallResult:
    tip = git.commit_id(call.oid, call.rev)
    if call.path and not is_plain(call.path):
        return result_of([])

    words = [*call.filters, tip, "--"]
    if call.path:
        words.append(call.path)
    skipped = (call.page - 1) * call.per_page
    only_count = call.per_page == 1
    key = (only_count, git.budget.limits.signed_in, *words)
    count = ("rev-list", "--count", *words)
    # A filtered list may walk the whole history, and then needs no count.
    counts_ahead = not (call.path or call.filters or key in _counts)
    with git.ahead(count) if counts_ahead else nullcontext():
        listing = git.output("rev-list", f"--skip={skipped}", f"-n{call.per_page + 1}", *words)
        oids = listing.decode().split()
        commits = [shapes.commit(call, each) for each in parse(git, oids[: call.per_page])]
        if len(oids) <= call.per_page:
            return result_of(commits, total=skipped + len(oids))
        if key not in _counts:
            for_s = git.budget.for_walk(ONLY_COUNT_S) if only_count else COUNT_S
            output, complete = git.limited_output(*count, for_s=for_s)
            _counts[key] = int(output) if complete else None

    result = result_of(commits, total=_counts[key])
    if only_count and result.total is None:
        result.cache_s = PARTIAL_CACHE_S
    return result


def summary(git: Git, call: Call) -> CallResult:
    """Returns a commit without its file list. The node embeds this summary in a branch's JSON."""
    return result_of(shapes.commit(call, *parse(git, [call.oid])))


def commit(git: Git, call: Call) -> CallResult:
    try:
        oid = git.commit_id(call.oid, call.rev)
    except Absent as absent:  # not a 404, which clients would read as a missing repository
        raise Refused(f"No commit found for SHA: {call.rev}") from absent
    if call.media == "sha":
        return result_of(oid.encode(), oid=oid)
    (found,) = parse(git, [oid])
    if call.media == "patch":
        return _patches(git, found.one("parent"), oid)
    parent = found.one("parent") or git.object_format.empty_tree
    if call.media == "diff":
        return result_of(git.output(*DIFF, "-p", parent, oid))

    files, shown = _diff(git, call, parent, oid, _page_of(call))
    added = sum(file.added for file in files)
    removed = sum(file.removed for file in files)
    stats = {"additions": added, "deletions": removed, "total": added + removed}
    return result_of(
        shapes.commit(call, found) | {"stats": stats, "files": shown}, total=len(files)
    )


def compare(git: Git, call: Call) -> CallResult:
    base = git.commit_id(call.base_oid, call.base)
    head = git.commit_id(call.oid, call.rev)
    compared = Comparison.of(git, base, head)
    fork = compared.fork
    if not fork:
        raise Absent(f"No common ancestor between {call.base} and {call.rev}.")
    if call.media == "diff":
        return result_of(git.output(*DIFF, "-p", fork, head))
    if call.media == "patch":
        return _patches(git, base, head)

    page = _page_ahead(git, call, compared)
    base_commit, fork_commit, *commits = (
        shapes.commit(call, each) for each in parse(git, [base, fork, *page])
    )

    path = f"compare/{escaped(call.base)}...{escaped(call.rev)}"
    shown = {
        "url": f"{call.api_url}/{path}",
        "diff_url": f"{call.api_url}/compare/{base}...{head}.diff",
        "patch_url": f"{call.api_url}/compare/{base}...{head}.patch",
        "html_url": f"{call.web_url}/{path}",
        "permalink_url": f"{call.web_url}/compare/{base}...{head}",
        "base_commit": base_commit,
        "merge_base_commit": fork_commit,
        "status": _comparison_status(compared.ahead, compared.behind),
        "ahead_by": compared.ahead,
        "behind_by": compared.behind,
        "total_commits": compared.ahead,
        "commits": commits,
        "files": _first_files(git, call, fork, head) if call.page <= 1 and compared.ahead else [],
    }
    return result_of(shown, total=compared.ahead)


def commits_ahead(git: Git, call: Call) -> CallResult:
    """Lists one page of a pull request's commits."""
    compared = _compared(git, call)
    commits = [shapes.commit(call, each) for each in parse(git, _page_ahead(git, call, compared))]
    return result_of(commits, total=compared.ahead)


def files_ahead(git: Git, call: Call) -> CallResult:
    """Lists one page of a pull request's files."""
    head = git.commit_id(call.oid, call.rev)
    forks = merge_bases(git, git.commit_id(call.base_oid, call.base), head)
    if not forks:
        raise Absent(f"No common ancestor between {call.base} and {call.rev}.")
    files, shown = _diff(git, call, forks[0], head, _page_of(call))
    return result_of(shown, total=len(files))


def _compared(git: Git, call: Call) -> Comparison:
    base = git.commit_id(call.base_oid, call.base)
    return Comparison.of(git, base, git.commit_id(call.oid, call.rev))


def _page_ahead(git: Git, call: Call, compared: Comparison) -> list[str]:
    """Returns one page of the commits that the base lacks, oldest first."""
    ahead = range(compared.ahead)
    page = ahead[_page_of(call)] if call.page else ahead[-call.per_page :]
    if not page:
        return []
    limits = (f"--skip={compared.ahead - page.stop}", f"-n{len(page)}")
    listing = git.output("rev-list", "--reverse", "--date-order", *limits, *compared.only_in_head)
    return listing.decode().split()


def _first_files(git: Git, call: Call, old: str, new: str) -> list[Json]:
    """Returns the first changed files as JSON. Git does not count the lines of the others."""
    listing, _ = git.limited_output(*DIFF, old, new, "-z", "--name-status")
    changes = list(islice(_CHANGE.finditer(text_of(listing)), FILES_MAX + 1))
    paths = [path for change in changes[:FILES_MAX] for path in change.groups() if path]
    selected = patches.as_arguments(paths) if len(changes) > FILES_MAX else ()
    return _diff(git, call, old, new, slice(FILES_MAX), selected)[1]


def _page_of(call: Call) -> slice:
    return slice((call.page - 1) * call.per_page, call.page * call.per_page)


def _comparison_status(ahead_by: int, behind_by: int) -> str:
    if ahead_by:
        return "diverged" if behind_by else "ahead"
    return "behind" if behind_by else "identical"


def _patches(git: Git, known: str, tip: str) -> CallResult:
    """Returns the commits in ``known..tip`` as emails for ``git am``. Git omits merges."""
    revisions = (f"{known}..{tip}",) if known else ("--root", tip)
    return result_of(git.output("format-patch", "--stdout", "--no-signature", *revisions, "--"))


def _diff(
    git: Git, call: Call, old: str, new: str, page: slice, paths: Sequence[str] = ()
) -> tuple[list[ChangedFile], list[Json]]:
    """Returns the changed files among ``paths``, or all of them, and one page of them as JSON."""
    words = (*DIFF, old, new)
    files = ChangedFile.parse(git.output(*words, "-z", "--raw", "--numstat", "--", *paths))
    found = patches.read(git, old, new, files[page])
    return files, [_file(call, old, new, file, found.get(file.patch_key)) for file in files[page]]


def _file(call: Call, old: str, new: str, file: ChangedFile, patch: str | None) -> Json:
    removed = file.mode == NO_MODE
    renamed = file.path != file.old_path
    if removed:
        entry = Entry(file.old_mode, file.old_oid, 0, file.path)
    else:
        entry = Entry(file.mode, file.oid, 0, file.path)
    links = shapes.entry_links(call, old if removed else new, entry)

    if removed:
        status = "removed"
    elif file.old_mode == NO_MODE:
        status = "added"
    elif renamed:
        status = "renamed"
    else:
        status = "modified"

    shown: Json = {
        "sha": entry.oid,
        "filename": valid(file.path),
        "status": status,
        "additions": file.added,
        "deletions": file.removed,
        "changes": file.added + file.removed,
        "blob_url": links["html_url"],
        "raw_url": links["download_url"],
        "contents_url": links["url"],
    }
    if patch:
        shown["patch"] = patch
    if renamed:
        shown["previous_filename"] = valid(file.old_path)
    return shown
