"""Runs jobs on this node's repositories, with the rights of one client. It needs no request."""

from collections.abc import Callable
from dataclasses import dataclass

from node.common.ports.errors import FetchFailed
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.read.contents import RepositoryContents
from node.service.read.published import PublishedObjects
from node.service.workers.guest_jobs import run_restricted
from node.service.workers.jobs import Job, Result
from node.service.workers.lanes import Spent
from node.service.workers.pool import Workers


@dataclass(frozen=True, slots=True)
class RepositoryJobs:
    workers: Workers
    contents: RepositoryContents
    published: PublishedObjects
    by: Credential
    client: str | None
    """Identifies the client for fair queuing. It is ``None`` for an anonymous one."""
    spent: Spent | None = None
    """The time that the jobs share. Without it, each job has a limit of its own."""

    async def run[R: Result](
        self,
        register: Register,
        job_of: Callable[[str, tuple[int, ...]], Job[R]],
        on_slow: Callable[[R | None], object] = lambda preview: None,
    ) -> R:
        """``job_of`` gets ``Job.folder`` and ``Job.copy``. The caller checks the right to read.
        Raises ``Busy``, ``ReadRefused``, ``FetchFailed``."""
        folder = await self.contents.folder(register)
        result = await run_restricted(
            self.published,
            register,
            self.by,
            job_of(str(folder.path), folder.copy),
            lambda allowed: self.workers.run(allowed, self.client, self.spent, on_slow),
        )
        await self.contents.check(register)
        if result.unreadable:
            self.contents.doubt(register, result.unreadable)
            raise FetchFailed(result.unreadable)
        return result
