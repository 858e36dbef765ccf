"""Tracks the fork relationships between this node's repositories.

The change that creates a fork names its parent, so the tree is derived from the journal. The tree
is updated only when a client needs it, from the repositories that have changed since the last
update.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from node.common.ports.errors import NodeError
from node.common.ports.journal import FeedCursor, Journal
from node.protocol.model.ids import RepoId
from node.service.read.directory import just_before

UPDATE_S = 2.0
"""How long one request may spend updating the tree.
Later requests continue a long update, such as the one after a restart."""
PAGE = 64


class ForkTree:
    """The parents and forks of the repositories in one journal."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._parents: dict[RepoId, RepoId] = {}
        self._forks: dict[RepoId, set[RepoId]] = {}
        self._skipped: dict[RepoId, None] = {}
        """The repositories whose first change is damaged or not downloaded yet, in retry order."""
        self._cursor = FeedCursor()
        self._updating = asyncio.Lock()

    def relatives(self, repository: RepoId) -> Iterator[RepoId]:
        """Yields the other repositories of the family, nearest first.
        Some of them may have been deleted."""
        seen = {repository}
        queue = [repository]
        for current in queue:
            parent = [self._parents[current]] if current in self._parents else []
            for relative in (*parent, *sorted(self._forks.get(current, ()))):
                if relative not in seen:
                    seen.add(relative)
                    queue.append(relative)
                    yield relative

    async def update(self) -> None:
        with suppress(TimeoutError, NodeError):
            async with asyncio.timeout(UPDATE_S), self._updating:
                for repository in list(islice(self._skipped, PAGE)):
                    await self._read(repository)
                while True:
                    page = await self._journal.feed.read(self._cursor, PAGE)
                    if page.is_reset:
                        self._parents.clear()
                        self._forks.clear()
                    for row in page.rows:
                        if row.position.version:  # a copy that has left still links its relatives
                            await self._read(row.repository)
                    self._cursor = page.cursor
                    if page.is_last:
                        return

    async def _read(self, repository: RepoId) -> None:
        """Reads a repository's parent from the journal.
        A deleted repository has no parent, but its forks remain related."""
        parent = ""
        skipped = False
        try:
            for register in await self._journal.repositories(just_before(repository), 1):
                if register.repository == repository:
                    for entry in await self._journal.history(
                        repository, register.deleted_at_version, 1
                    ):
                        parent = entry.change.requests[0].parent
        except NodeError:  # one damaged repository must not hide the others
            skipped = True
        self._set_parent(repository, RepoId(parent))
        self._skipped.pop(repository, None)
        if skipped:
            self._skipped[repository] = None

    def _set_parent(self, repository: RepoId, parent: RepoId) -> None:
        former = self._parents.pop(repository, None)
        if former:
            self._forks[former].discard(repository)
        if parent:
            self._parents[repository] = parent
            self._forks.setdefault(parent, set()).add(repository)
