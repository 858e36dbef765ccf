"""Finds the lines of ``CODEOWNERS`` that cannot be used."""

import asyncio
from itertools import chain
from operator import attrgetter

from msgspec.structs import replace

from api.shared.request import ClientRequest
from node.protocol.model.ids import Oid
from node.records.pulls.owners.names import OwnerNames
from node.records.pulls.owners.ownership import PROBLEMS_MAX, Outline
from node.service.workers.pulls.commits import WorkerCommits
from node.service.workers.repository_jobs import RepositoryJobs


async def outline_of(
    req: ClientRequest, jobs: RepositoryJobs, commit: str, since: str = ""
) -> Outline:
    """A guest does not learn which of the owners may write. Raises ``EditRefused``."""
    outline = await WorkerCommits(jobs.run).outline(req.register, Oid(commit), since)
    access = req.service.access
    repository = req.register.repository
    if access.open or not req.has_role(repository):
        return outline
    unknown = OwnerNames(access.state, repository).problems_in(outline)
    problems = await asyncio.to_thread(
        sorted, chain(outline.problems, unknown), key=attrgetter("line")
    )
    is_cut = outline.is_cut or len(problems) > PROBLEMS_MAX
    return replace(outline, problems=tuple(problems[:PROBLEMS_MAX]), is_cut=is_cut)
