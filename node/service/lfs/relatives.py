"""Finds large files in a repository's relatives: its parent, its forks, and their forks (L3).

A fork is stored on the same nodes as its parent. A relative is opened only if the caller may read
it, so neither the answer nor the response time reveals the files of other relatives.
"""

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing, suppress
from dataclasses import replace
from itertools import islice

from node.cluster.peers.catalog import Catalog
from node.common.ports.errors import NodeError
from node.common.ports.journal import Journal
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right, Ruling
from node.service.access.authorizer import Access
from node.service.lfs.fork_tree import ForkTree
from node.service.read.published import PublishedObjects
from node.service.read.reads import Consistency, Reads

RELATIVES_MAX = 64
"""The maximum number of readable related repositories to search per request."""
SEARCH_S = 10.0
"""The time limit of one search. git-lfs gives up after 30 s of silence."""


class Relatives:
    """Reads the relatives of repositories on behalf of clients."""

    def __init__(
        self,
        journal: Journal,
        catalog: Catalog,
        access: Access,
        reads: Reads,
        published: PublishedObjects,
    ) -> None:
        self._published = published
        self._catalog = catalog
        self._access = access
        self._reads = reads
        self._tree = ForkTree(journal)

    async def find(
        self, register: Register, names: Collection[Digest], by: Credential
    ) -> dict[Digest, LargeFile]:
        """Looks up each name in the repository, and then in related repositories readable by the
        client. The caller has checked read access to the repository itself. Unavailable
        repositories are skipped."""
        found = await self.among(register, names, by)
        wanted = set(names) - found.keys()
        if wanted:
            with suppress(TimeoutError):
                async with (
                    asyncio.timeout(SEARCH_S),
                    aclosing(self._readable(register, by)) as relatives,
                ):
                    async for relative in relatives:
                        found |= await self.among(relative, wanted, by)
                        wanted = wanted - found.keys()
                        if not wanted:
                            break
        return found

    async def among(
        self, register: Register, names: Collection[Digest], by: Credential
    ) -> dict[Digest, LargeFile]:
        """Returns those of the files that this repository lists, and that the client may read."""
        listed = [register.files[name].file for name in names if name in register.files]
        withheld = await self._published.withheld_files(register, by, listed)
        return {file.sha256: file for file in listed if file.sha256 not in withheld}

    async def all_readable(self, register: Register, by: Credential) -> list[Register]:
        """Returns the related repositories that ``find`` would search.
        Use it if the file names are not known in advance."""
        found = list[Register]()
        with suppress(TimeoutError):
            async with (
                asyncio.timeout(SEARCH_S),
                aclosing(self._readable(register, by)) as relatives,
            ):
                async for relative in relatives:
                    found.append(relative)
        return found

    async def _readable(self, register: Register, by: Credential) -> AsyncGenerator[Register]:
        """Yields the related repositories that are readable by the client, nearest first."""
        own = self._catalog.lists.home_id(register.repository)
        # A ticket covers only one repository, so check its holder's rights on the others.
        by = replace(by, only=None)

        def may_read(repository: RepoId) -> bool:
            is_live = self._catalog.lists.is_live(repository)
            return is_live and self._access.allows(by, Right.FETCH, repository)

        await self._tree.update()
        for repository in islice(filter(may_read, self._tree.relatives(own)), RELATIVES_MAX):
            try:
                relative = await self._reads.read(
                    RepositoryName.parse(repository), Consistency.LINEARIZABLE
                )
            except NodeError:
                continue
            # The read may have waited, and the records may have changed or become too old.
            decision = await self._access.decide(by, Right.FETCH, repository)
            if decision.answer is Ruling.ALLOWED:
                yield relative
