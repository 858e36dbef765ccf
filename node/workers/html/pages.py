"""Runs one ``PageJob`` in a worker."""

from collections.abc import Callable, Mapping

from node.workers.git import Absent, Git, TooMuch
from node.workers.html import blame, commits, downloads, files, notes, refs, search
from node.workers.html.job import PageJob, PageResult
from node.workers.html.rendering import render
from node.workers.jobs import LIMITS, PARTIAL_CACHE_S, RESULT_BYTES_MAX

PAGES: Mapping[str, Callable[[Git, PageJob], PageResult]] = {
    "files": files.show,
    "log": commits.log,
    "commit": commits.one,
    "compare": commits.compare,
    "refs": refs.show,
    "find": search.show,
    "blame": blame.show,
    "notes": notes.show,
    "blob": downloads.blob,
    "patch": downloads.patch,
    "archive": downloads.archive,
}


def run(git: Git, job: PageJob) -> PageResult:
    """Renders the page. A 404 is not cached, because the missing item may be pushed a moment later."""
    try:
        result = PAGES[job.kind](git, job)
        if len(result.html) > RESULT_BYTES_MAX:
            raise TooMuch
    except Absent as absent:
        return PageResult("Not found", render("instead.html", job, message=str(absent), command=""), 404, cache_s=0)
    except (TooMuch, MemoryError):
        message = f"Too large to show here within {LIMITS}. In a clone, run:"
        html = render("instead.html", job, message=message, command=git.advice)
        return PageResult("Too large to show", html, 422, cache_s=PARTIAL_CACHE_S)
    if result.unfinished or result.hurried:
        result.cache_s = 0 if result.unfinished else PARTIAL_CACHE_S
    return result
