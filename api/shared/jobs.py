"""Runs a request's jobs in worker processes, within the client's limits."""

from collections.abc import Callable
from functools import partial
from typing import Any

from api.disconnects import while_connected
from api.shared.request import ClientRequest
from api.shared.revisions import (
    Rev,
)
from api.site import base_url
from node.service.workers.html.job import PageJob, PageResult
from node.service.workers.jobs import Job, Result
from node.service.workers.repository_jobs import RepositoryJobs

QUERY_LENGTH_MAX = 200


async def run_page(
    req: ClientRequest,
    kind: str,
    rev: Rev,
    path: str = "",
    on_slow: Callable[[PageResult | None], object] = lambda preview: None,
    **options: Any,
) -> PageResult:
    job_of = partial(
        PageJob,
        kind=kind,
        repository=str(req.name),
        root=req.root,
        own_urls=_own_urls(req),
        **options,
    )
    return await run_job(req, job_of, rev, path, on_slow)


def _own_urls(req: ClientRequest) -> tuple[str, ...]:
    config = req.config
    return (
        base_url(config, req.request.scope),
        config.client_url,
        config.ssh_url,
        *config.urls.values(),
        *config.original_urls,
    )


async def run_job[R: Result](
    req: ClientRequest,
    job_of: Callable[..., Job[R]],
    rev: Rev,
    path: str,
    on_slow: Callable[[R | None], object] = lambda preview: None,
) -> R:
    """Runs a job for this repository in a worker process.
    Raises ``Busy``, ``ReadRefused``, ``FetchFailed``."""

    def located(folder: str, copy: tuple[int, ...]) -> Job[R]:
        return job_of(folder, copy, rev.word, rev.oid, path)

    async with while_connected(req.request.receive):
        return await jobs_of(req).run(req.register, located, on_slow)


def jobs_of(req: ClientRequest) -> RepositoryJobs:
    service = req.service
    client = req.client if req.signed_in else None
    return RepositoryJobs(
        req.workers, service.contents, service.published, req.by, client, req.spent
    )
