"""Renders the notes of a release."""

from math import inf

from node.service.workers.git import Absent, Git
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.html.markup.formats import plain, rendered


def show(git: Git, job: PageJob) -> PageResult:
    """Shows the notes as plain text if the release's commit is missing, because relative links
    cannot be resolved then."""
    try:
        git.commit_id(job.oid, job.rev)
        markup = rendered(git, job, "notes.md", job.text)
    except Absent:
        markup = None
    html = (plain(job.text) if markup is None else markup).encode()
    # The cache limit ignores the input size.
    return PageResult(html=html, cache_s=inf if len(job.text) < 2 * len(html) else 0)
