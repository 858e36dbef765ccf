"""The labels that follow a repository's name, in lists and on its own pages."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from api.web.page_request import PageRequest
from node.ports.errors import NodeError
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName

FORKS_WAIT_S = 1.0
"""How long a page waits to learn which repositories are forks. A repository whose voters do not answer gets no such label."""


async def labels_of(req: PageRequest, names: Sequence[RepositoryName]) -> list[list[str]]:
    """Returns every label of each repository. A fork's parent may be hidden from the viewer, so it is not named."""
    access, forks, labels = req.service.access, await _forks(req, names), []
    for name in names:
        record = access.state.repository(name.key)
        applies = {record.visibility: not access.open, "archived": record.archived, "fork": name.key in forks}
        labels.append([label for label, is_true in applies.items() if is_true])
    return labels


async def _forks(req: PageRequest, names: Sequence[RepositoryName]) -> set[RepoId]:
    """Only the change that created a repository says whether it is a fork. A fork is placed by its parent's ID, so a list
    reads that change only for the repositories that are not placed by their own."""
    lists, forks = req.service.access.state.lists, set[RepoId]()

    async def read(name: RepositoryName) -> None:
        with suppress(NodeError):
            if any(entry.change.requests[0].parent for entry in await req.service.inspector.history(name, 0, 1)):
                forks.add(name.key)

    possible = (name for name in names if req.found or (listing := lists.get(name.key)) is None or listing.placed_by)
    with suppress(TimeoutError):
        async with asyncio.timeout(FORKS_WAIT_S):
            await asyncio.gather(*map(read, possible))
    return forks
