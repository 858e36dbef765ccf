"""Notes in memory which tokens and keys this node has accepted.
This is all that a request does to record a use."""

import asyncio
from datetime import date

from cachetools import FIFOCache

from node.records.access.credentials.last_use import dated

NOTED_MAX = 20_000
"""A credential that is evicted from this cache is merely saved again."""
UNSAVED_MAX = 100_000


class RecentUses:
    def __init__(self) -> None:
        self.unsaved: dict[str, int] = {}
        """The day of each use that is not in the file yet."""
        self.dropped = False
        """Whether a use was not noted, because too many are unsaved."""
        self.pending = asyncio.Event()
        """Set when ``unsaved`` has grown."""
        self._noted = FIFOCache[str, int](NOTED_MAX)

    def note(self, credential: str, day: int, ends: date | None = None) -> None:
        self._note(credential, day)
        if ends:
            self._note(dated(ends, credential), day)

    def _note(self, credential: str, day: int) -> None:
        if self._noted.get(credential) == day:
            return
        if len(self.unsaved) < UNSAVED_MAX or credential in self.unsaved:
            self._noted[credential] = self.unsaved[credential] = day
        else:
            self.dropped = True
        self.pending.set()
