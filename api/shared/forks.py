"""Finds out which of some repositories are forks."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from api.shared.request import ClientRequest
from node.common.ports.errors import NodeError
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName

FORKS_WAIT_S = 1.0
"""How long a page waits to learn which repositories are forks.
A repository whose voters do not answer gets no such label."""


async def forks_among(req: ClientRequest, names: Sequence[RepositoryName]) -> set[RepoId]:
    """Only the change that created a repository says whether it is a fork. A fork is placed by its
    parent's ID, so a list reads that change only for the repositories that are not placed by their
    own."""
    lists = req.service.access.state.lists
    forks = set[RepoId]()

    async def read(name: RepositoryName) -> None:
        with suppress(NodeError):
            created = await req.service.inspector.stamp_after(name, 0)
            if created and created.is_fork:
                forks.add(name.key)

    def may_be_fork(name: RepositoryName) -> bool:
        if req.found:
            return True
        listing = lists.get(name.key)
        return listing is None or bool(listing.placed_by)

    possible = filter(may_be_fork, names)
    with suppress(TimeoutError):
        async with asyncio.timeout(FORKS_WAIT_S):
            await asyncio.gather(*map(read, possible))
    return forks
