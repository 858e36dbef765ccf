"""Renders a page of the manual, or the results of a search in it. No repository is read."""

import posixpath
from collections.abc import Container
from functools import partial
from urllib.parse import urlsplit

from node.common import manual
from node.service.workers.git import Git
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.html.markup.sanitize import sanitized
from node.service.workers.links import manual_address
lazy from node.service.workers.html.markup.markdown import to_html


def show(git: Git, job: PageJob) -> PageResult:
    address = partial(manual_address, job.root)
    if job.query:
        html = render("manual.html", job, address=address, hits=manual.search(job.query))
        return PageResult(f"{job.query} · Manual", html)

    sections = manual.sections_of(job.path)
    markdown = "".join(each.markdown for each in sections)
    document = sanitized(to_html(markdown), _ManualTargets(job))
    headings = [each for each in sections if each.level == 2]
    html = render("manual.html", job, address=address, document=document, headings=headings)
    return PageResult(sections[0].title, html)


class _ManualTargets:
    """Resolves a page's links within the manual."""

    def __init__(self, job: PageJob) -> None:
        self._job = job

    def address(self, given: str, page: str = "files", ids: Container[str] = ()) -> str:
        parts = urlsplit(given)
        if parts.scheme:
            return given
        name = self._job.path
        if parts.path:
            name = posixpath.normpath(posixpath.join(posixpath.dirname(name), parts.path))
        if name not in manual.files():
            return ""
        return manual_address(self._job.root, name, parts.fragment)
