"""Finds the forks that an earlier release may have made, for ``fork_cleanup.py``.

A node searches its journal after each start, one page at a time, while other maintenance goes on.
No such fork can be made any more, so the first search that reads the whole journal is the last.
The thorough scrub finds the forks that arrive later, and those that the search could not read.
"""

from contextlib import suppress

from node.cluster.housekeeping.fork_cleanup import parent_of
from node.common.ports.errors import NodeError
from node.common.ports.journal import Journal
from node.protocol.model.ids import RepoId

REPOSITORIES_PAGE = 256


class ForkSearch:
    """One process's pass through the journal."""

    def __init__(self, journal: Journal) -> None:
        self.is_running = False
        self.is_exhausted = True
        self._journal = journal
        self._after = ""
        self._is_last = True

    async def begin(self) -> None:
        self.is_running = not await self._journal.integrity.are_forks_checked()
        self.is_exhausted = not self.is_running

    async def next_page(self) -> list[RepoId]:
        """Returns the forks among the next repositories."""
        try:
            page = await self._journal.repositories(self._after, REPOSITORIES_PAGE)
        except NodeError:  # the scrub reports the damage
            page = []
            self._is_last = False
        if page:
            self._after = page[-1].repository
        else:
            self.is_exhausted = True
        return [each.repository for each in page if await parent_of(self._journal, each)]

    async def finish(self) -> None:
        """Call this when every fork that was found has been checked."""
        self.is_running = False
        if self._is_last:
            with suppress(NodeError):  # the next start searches again
                await self._journal.integrity.note_forks_checked()
