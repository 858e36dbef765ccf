"""Names the lines of ``CODEOWNERS`` that cannot be used, for the file's page and for the API."""

import asyncio
from contextlib import suppress
from itertools import chain
from operator import attrgetter

from msgspec.structs import replace

from api.web.page_request import PageRequest
from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.records.pulls.owners.file import PLACES
from node.records.pulls.owners.names import OwnerNames
from node.records.pulls.owners.ownership import PROBLEMS_MAX, Outline
from node.service.workers.pulls.commits import WorkerCommits
from node.service.workers.repository_jobs import RepositoryJobs


async def notice(req: PageRequest, jobs: RepositoryJobs, commit: str, path: str) -> bytes:
    """Returns what the page of this file shows above it."""
    if not commit or path.rpartition("/")[2].casefold() != "codeowners":
        return b""
    with suppress(EditRefused):  # the page itself says that the commit is absent
        outline = await outline_of(req, jobs, commit)
        return req.render("code_owners.html", outline=outline, path=path, places=PLACES)
    return b""


async def outline_of(
    req: PageRequest, jobs: RepositoryJobs, commit: str, since: str = ""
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
