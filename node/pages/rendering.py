"""Fills the templates of this package."""

from functools import cache
from typing import Any

from node.pages.html import environment
from node.pages.jobs import Job
from node.pages.links import Links

templates = cache(environment)


def links_of(job: Job) -> Links:
    return Links(job.repository, job.rev, job.root)


def render(template: str, job: Job, **values: Any) -> bytes:
    return templates().get_template(template).render(job=job, links=links_of(job), **values).encode("utf-8", "replace")
