"""The repositories whose changes this node's index does not show yet."""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from node.common.backoff import Backoff
from node.protocol.model.ids import RepoId

RETRY = Backoff(2.0, 3600.0)


@dataclass(slots=True)
class Entry:
    version: int
    """The newest version that is known. It is 0 if none is, as when the copy has left."""
    first: int
    """The ``tick`` of the oldest change that is not indexed, or an earlier one."""
    last: int
    added_at: float
    is_slow: bool = False
    """Whether one step was not enough. No search waits for such a repository."""
    failures: int = 0
    problem: str = ""
    due_at: float = 0.0


class Backlog:
    """A queue in which a repository waits at most once, so its length is limited by the number of
    repositories on this node."""

    def __init__(self) -> None:
        self.tick = 0
        """Counts the changes."""
        self.busy_since = 0.0
        """When the queue last had nothing but failing repositories."""
        self.failing: dict[RepoId, Entry] = {}
        self._entries = OrderedDict[RepoId, Entry]()

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[RepoId]:
        return iter(self._entries)

    def __getitem__(self, repository: RepoId) -> Entry:
        return self._entries[repository]

    def get(self, repository: RepoId) -> Entry | None:
        return self._entries.get(repository)

    def add(self, repository: RepoId, version: int, now: float, *, is_urgent: bool) -> None:
        """An urgent change goes first, so that a push does not wait for a rebuild."""
        self.tick += 1
        if len(self._entries) == len(self.failing):
            self.busy_since = now
        entry = self._entries.setdefault(repository, Entry(version, self.tick, self.tick, now))
        entry.version = max(entry.version, version)
        entry.last = self.tick
        if is_urgent:
            entry.due_at = 0.0
            self._entries.move_to_end(repository, last=False)

    def batch(self, size: int, now: float) -> list[RepoId]:
        """Returns the next repositories that are due. One that has failed is tried alone, because
        it may have ended the process for its whole batch."""
        batch = list[RepoId]()
        for repository, entry in self._entries.items():
            if entry.due_at > now:
                continue
            if entry.failures:
                return batch or [repository]
            batch.append(repository)
            if len(batch) == size:
                break
        return batch

    def pause_s(self, now: float) -> float | None:
        """Returns the time until a repository is due, or ``None`` if none is waiting."""
        if len(self._entries) > len(self.failing):
            return 0.0
        return min((max(0.0, each.due_at - now) for each in self.failing.values()), default=None)

    def finish(self, repository: RepoId, tick: int, now: float) -> None:
        """Notes that the index shows the repository's changes up to ``tick``."""
        entry = self._entries.pop(repository)
        self.failing.pop(repository, None)
        if len(self._entries) == len(self.failing):
            self.busy_since = now
        if entry.last > tick:
            self._entries[repository] = Entry(entry.version, tick + 1, entry.last, now)

    def postpone(self, repositories: Iterable[RepoId]) -> None:
        """Lets the others go first, because these need further steps."""
        for repository in repositories:
            entry = self._entries[repository]
            entry.is_slow = True
            entry.failures = 0
            self.failing.pop(repository, None)
            self._entries.move_to_end(repository)

    def fail(self, repository: RepoId, problem: str, now: float) -> Entry:
        entry = self.failing[repository] = self._entries[repository]
        entry.failures += 1
        entry.problem = problem
        entry.due_at = now + RETRY.after_failures(entry.failures)
        self._entries.move_to_end(repository)
        return entry
