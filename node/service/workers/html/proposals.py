"""Shows what a branch proposes to its base: for a pull request, and before one is opened."""

from node.service.workers.charsets import decode_field
from node.service.workers.comparison import Comparison
from node.service.workers.git import Git, TooMuch
from node.service.workers.html.commits import MESSAGE_BYTES_MAX, diff_page
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob, PageResult

SHOWN = 100


def commits(git: Git, job: PageJob) -> PageResult:
    """Lists the commits oldest first, which is the order in which they are read."""
    git.advise("log", f"{job.base}..{job.rev}")
    compared = _compared(git, job)
    left = compared.ahead - (job.page - 1) * SHOWN
    window = f"--skip={max(0, left - SHOWN)}", f"-n{min(left, SHOWN)}"
    found = git.commits("--topo-order", *window, *compared.only_in_head) if left > 0 else []
    html = render("proposed.html", job, commits=found[::-1], more=left > SHOWN)
    return PageResult(html=html)


def preview(git: Git, job: PageJob) -> PageResult:
    """The result has a ``commit`` only if there is something to propose."""
    git.advise("diff", f"{job.base}...{job.rev}")
    compared = _compared(git, job)
    if not (compared.fork and compared.ahead):
        return PageResult(html=render("proposal.html", job, compared=compared))

    found = git.commits("--topo-order", f"-n{SHOWN}", *compared.only_in_head)
    message = b""
    if compared.ahead == 1:
        words = ("log", "-n1", "--format=%s%n%b", compared.head)
        message, _ = git.limited_output(*words, bytes_max=MESSAGE_BYTES_MAX)
    try:
        diff = diff_page(git, job, compared.fork, compared.head)
    except TooMuch:  # the commits are still worth showing
        diff = None
    html = render(
        "proposal.html",
        job,
        compared=compared,
        commits=found[::-1],
        diff=diff,
        command=git.advice,
    )
    return PageResult(
        html=html,
        commit=compared.head,
        message=decode_field(message).encode(errors="replace").decode(),
        hurried=diff is None or diff.changes.hurried,
    )


def _compared(git: Git, job: PageJob) -> Comparison:
    base = git.commit_id(job.base_oid, job.base)
    return Comparison.of(git, base, git.commit_id(job.oid, job.rev))
