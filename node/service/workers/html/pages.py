"""Runs one ``PageJob`` in a worker.
For a download, it finds the object's ID, and the node then streams the object unless it is small.
"""

from collections.abc import Callable, Mapping
from functools import partial

from node.protocol.model.lfs import file_named_by
from node.service.workers.charsets import SAMPLE_BYTES, charset_of, is_binary
from node.service.workers.git import Absent, Git, TooMuch
from node.service.workers.html import blame, commits, files, manual, notes, proposals, refs, search
from node.service.workers.html.diffs import expansion
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.jobs import LIMITS, PARTIAL_CACHE_S, RESULT_BYTES_MAX


def run(git: Git, job: PageJob) -> PageResult:
    """Renders the page.
    A 404 is not cached, because the missing item may be pushed a moment later."""
    try:
        show = partial(PAGES[job.kind], git, job)
        result = git.with_graph(show) if job.kind in _WALKS else show()
        if len(result.html) > RESULT_BYTES_MAX:
            raise TooMuch
    except Absent as absent:
        return PageResult(
            "Not found",
            render("instead.html", job, message=str(absent), command=""),
            404,
            cache_s=0,
        )
    except TooMuch, MemoryError:
        if git.budget.is_starved:
            raise
        message = f"Too large to show here. The limits are {LIMITS}. In a clone, run:"
        html = render("instead.html", job, message=message, command=git.advice)
        return PageResult("Too large to show", html, 422, cache_s=PARTIAL_CACHE_S)
    if result.unfinished or result.hurried:
        result.cache_s = 0 if result.unfinished else PARTIAL_CACHE_S
    return result


def blob(git: Git, job: PageJob) -> PageResult:
    _, entry = git.locate(job)
    if not entry.is_file:
        raise Absent("The requested path is not a file.")
    head = git.sample(entry, SAMPLE_BYTES)
    if head is None:
        return PageResult(oid=entry.oid, size_bytes=entry.size)
    charset = "" if is_binary(head) else charset_of(head)
    return PageResult(
        oid=entry.oid,
        size_bytes=entry.size,
        content=head if len(head) == entry.size else None,
        charset=charset,
        large_file=file_named_by(head) or "",
    )


def patch(git: Git, job: PageJob) -> PageResult:
    (commit,) = git.commits("-n1", git.commit_id(job.oid, job.rev))
    if len(commit.parents) > 1:
        raise Absent("A merge commit cannot be downloaded as a patch.")
    git.advise("format-patch", "-1", job.rev)
    # Fails if nested trees expand to too many paths.
    git.output("diff-tree", "-r", "--root", "--name-only", commit.oid)
    return PageResult(oid=commit.oid)


def archive(git: Git, job: PageJob) -> PageResult:
    return PageResult(oid=git.commit_id(job.oid, job.rev))


PAGES: Mapping[str, Callable[[Git, PageJob], PageResult]] = {
    "files": files.show,
    "log": commits.log,
    "commit": commits.one,
    "compare": commits.compare,
    "proposal": proposals.preview,
    "proposed": proposals.commits,
    "refs": refs.show,
    "find": search.show,
    "blame": blame.show,
    "notes": notes.show,
    "manual": manual.show,
    "lines": expansion.show,
    "blob": blob,
    "patch": patch,
    "archive": archive,
    "ancestor": commits.ancestor,
}
_WALKS = ("files", "log", "commit", "compare", "proposal", "proposed", "blame")
"""The pages that walk the history."""
