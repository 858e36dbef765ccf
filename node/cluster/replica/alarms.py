"""The latest alarm of each repository, for /health."""

from cachetools import FIFOCache

from node.protocol.model.ids import RepoId
from node.protocol.model.reasons import reworded
from node.records.catalog.references import reference_in
from node.records.catalog.repositories import Lists

ALARMS_MAX = 1000


class Alarms:
    def __init__(self) -> None:
        self._reasons = FIFOCache[RepoId, str](ALARMS_MAX)

    def __len__(self) -> int:
        return len(self._reasons)

    def record(self, repository: RepoId, reason: str) -> None:
        """Records a repository's alarm. An empty reason clears it."""
        self._reasons.pop(repository, None)  # the newest alarm must come last
        if reason:
            self._reasons[repository] = reason

    def withdraw(self, repository: RepoId, reason: str) -> None:
        """Clears the repository's alarm only if the alarm still has this reason."""
        if self._reasons.get(repository) == reason:
            del self._reasons[repository]

    def newest_first(self) -> list[tuple[RepoId, str]]:
        return [(repository, str(reason)) for repository, reason in self._reasons.items()][::-1]

    async def leave(self, reason: str) -> None:
        """Clears all alarms, since rejoining restores every replica (R4).
        A problem that persists raises a new alarm."""
        self._reasons.clear()

    def enter(self) -> None:
        """Does nothing: there is no work to resume when the fence is lifted."""

    def last(self, lists: Lists) -> str:
        """A description of the latest alarm, or "" if there is none."""
        if not self._reasons:
            return ""
        *_, repository = self._reasons
        reason = self._reasons[repository]
        return reworded(reason, f"alarm on {reference_in(lists, repository)}: {reason}")
