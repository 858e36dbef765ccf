"""Builds the submodule links for a folder listing, and renders a submodule's page."""

from collections.abc import Sequence
from typing import NamedTuple

from node.service.workers.git import Git
from node.service.workers.git_output import SUBMODULE, Entry
from node.service.workers.html.formatting import render
from node.service.workers.html.job import PageJob
from node.service.workers.links import Links
from node.service.workers.submodules import (
    Submodule,
    page_elsewhere,
    repository_here,
    submodules_of,
)


class Linked(NamedTuple):
    submodule: Submodule
    href: str
    """The link target, or "" if unknown.
    A submodule on this server links to its pinned commit, any other to its web page."""


def show(git: Git, job: PageJob, entry: Entry) -> bytes:
    git.advise("submodule", "update", "--init", "--", job.path)
    return render(
        "submodule.html",
        job,
        entry=entry,
        linked=linked(git, job, [entry]).get(entry.path),
        command=git.advice,
    )


def linked(git: Git, job: PageJob, entries: Sequence[Entry]) -> dict[str, Linked]:
    """Maps the path of each submodule entry to its link.
    Omits submodules that are missing from ``.gitmodules``."""
    pinned = {entry.path: entry.oid for entry in entries if entry.mode == SUBMODULE}
    described = submodules_of(git, job.oid) if pinned else {}
    return {
        path: Linked(each, _href(job, each.url, pinned[path]))
        for path, each in described.items()
        if path in pinned
    }


def _href(job: PageJob, url: str, commit: str) -> str:
    repository = repository_here(url, job.repository, job.own_urls)
    if repository:
        return Links(repository, commit, job.root).to("files")
    return page_elsewhere(url)
