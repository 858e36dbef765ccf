"""Fills the templates of this package."""

from functools import cache
from typing import Any

from node.workers.html.formatting import environment
from node.workers.html.job import PageJob
from node.workers.links import Links

templates = cache(environment)


def links_of(job: PageJob) -> Links:
    return Links(job.repository, job.rev, job.root)


def render(template: str, job: PageJob, **values: Any) -> bytes:
    return templates().get_template(template).render(job=job, links=links_of(job), **values).encode("utf-8", "replace")
