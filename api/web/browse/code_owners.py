"""The notice on the page of ``CODEOWNERS``, which names the lines that cannot be used."""

from contextlib import suppress

from api.shared.code_owners import outline_of
from api.web.page_request import PageRequest
from node.common.ports.errors import EditRefused
from node.records.pulls.owners.file import PLACES
from node.service.workers.repository_jobs import RepositoryJobs


async def notice(req: PageRequest, jobs: RepositoryJobs, commit: str, path: str) -> bytes:
    """Returns what the page of this file shows above it."""
    if not commit or path.rpartition("/")[2].casefold() != "codeowners":
        return b""
    with suppress(EditRefused):  # the page itself says that the commit is absent
        outline = await outline_of(req, jobs, commit)
        return req.render("code_owners.html", outline=outline, path=path, places=PLACES)
    return b""
