"""Finds the settled charges of an account (``records/pulls/allowance.py``) in the repositories of
which this node is a voter."""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass

from node.cluster.replica.parts import ClusterView, Environment
from node.common.ports.errors import NodeError
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.queries import ChargeQuery, SettledCharges, SettledIn
from node.records.pulls import allowance, people
from node.records.pulls.allowance import Charges, Upload
from node.records.pulls.records import Summary
from node.service.access.authorizer import Access
from node.service.pulls.store import PullStore, closed_ref, open_ref
from node.service.read.published import PublishedObjects
from node.service.read.reads import Consistency, Reads

SEARCH_S = 8.0
"""After this time a node reports what it has found so far. git-lfs gives up after 30 s."""
UPLOAD_MS = 3_600_000
"""For so long, a file that the repository lacks may still be on its way."""


@dataclass(frozen=True, slots=True)
class Settlement:
    """Methods raise ``NodeError``."""

    env: Environment
    cluster: ClusterView
    reads: Reads
    store: PullStore
    published: PublishedObjects
    access: Access

    async def report(self, query: ChargeQuery) -> SettledCharges:
        catalog = self.cluster.catalog
        if catalog.version < query.access_version:
            await self.access.load(query.access_version)
        found = []
        with suppress(TimeoutError):
            async with asyncio.timeout(SEARCH_S):
                ledger = allowance.ledger_of(self.access.state, query.account)
                for repository, charges in ledger.items():
                    if self.env.config.me in catalog.wanted(repository):
                        with suppress(NodeError):
                            found.append(await self._settled(repository, query.account, charges))
        return SettledCharges(tuple(each for each in found if each.numbers or each.files))

    async def _settled(self, repository: RepoId, account: str, charges: Charges) -> SettledIn:
        register = await self.reads.read(RepositoryName.parse(repository), Consistency.LINEARIZABLE)
        numbers = await self.proposals(register, account, charges.proposals)
        files = await self._files(register, charges.files)
        uploads = ((name, each.size_bytes, each.at_ms) for name, each in files.items())
        return SettledIn(repository, tuple(numbers), tuple(uploads))

    async def proposals(
        self, register: Register, account: str, numbers: Collection[int]
    ) -> set[int]:
        """Returns the settled ones among these numbers. One that was not given yet is not settled,
        because its proposal may be on its way."""
        if not numbers:
            return set()

        def is_held(summary: Summary) -> bool:
            proposal = summary.proposal
            if proposal is None or summary.is_removed or summary.state == "merged":
                return False
            return people.is_among(self.access.state, account, [proposal.author])

        refs = {*map(open_ref, numbers), *map(closed_ref, numbers)}
        indexes = await self.store.indexes(register, refs)
        charged = (each for index in indexes for each in index if each.number in numbers)
        held = {each.number for each in charged if is_held(each)}
        last = (await self.store.counter(register)).last
        return {number for number in numbers if number <= last and number not in held}

    async def _files(
        self, register: Register, uploads: Mapping[Digest, Upload]
    ) -> dict[Digest, Upload]:
        listed = [register.files[name].file for name in uploads if name in register.files]
        landed = await self.published.published_files(register, listed)
        overdue_ms = self.access.time.best_ms - UPLOAD_MS
        return {
            name: each
            for name, each in uploads.items()
            if name in landed or (name not in register.files and each.at_ms < overdue_ms)
        }
