"""One hook's queue of repositories with undelivered events. This module does no I/O, and callers
pass in the time.

A repository is queued once, however often it is pushed to. After a failure, its delivery pauses for
1/30 of the time since the failures began. If several repositories fail and none succeeds, the
receiver is considered down. The whole hook then pauses in the same way, and sends one event at a
time.

A mirror's update, or a delivery in GitHub's format, can succeed for all but a few refs. Its pause
then ends with the next push, so that the other refs do not wait.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from math import inf
from typing import Literal

from node.common.ports.mirrors import MirrorFailed
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.hooks.hooks import Hook
from node.service.delivery.mail.hook import MAIL

AT_ONCE = 4
PAUSE_S = 1.0
"""The shortest pause between events.
It also follows a success, to slow a receiver that pushes on every event."""
LASTING_PAUSE_S = 10.0
"""The shortest pause after a mirror's failure that needs a person.
Hosts lock out an address that keeps sending a wrong token."""
PAUSE_S_MAX = 600.0
PAUSE_SHARE = 1 / 30

Kind = Literal["webhook", "mirror", "mail"]


def id_of(name: str, hook: Hook) -> str:
    """Returns an id that distinguishes this hook from later hooks of the same name."""
    return f"{name}@{hook.since}"


@dataclass(slots=True)
class Failing:
    """A run of consecutive failures."""

    first_at: float
    last_at: float
    pause_s_min: float = PAUSE_S

    @property
    def again_at(self) -> float:
        pause_s = PAUSE_SHARE * (self.last_at - self.first_at)
        return self.last_at + min(PAUSE_S_MAX, max(self.pause_s_min, pause_s))


@dataclass(slots=True, weakref_slot=True)
class Copy:
    """This node's copy of a repository with undelivered events.
    All backlogs that queue the repository share it."""

    voters: VoterSet
    holders: frozenset[NodeId]
    """The nodes that have been voters while events were waiting."""
    sequence: int
    """A journal sequence number that precedes the repository's last change."""
    has_left: bool = False
    """Whether the repository has moved to other nodes."""


@dataclass(slots=True)
class Comparison:
    """Makes a mirror update a repository although it has not changed (``mirrors/comparisons.py``).
    Only the node that has queued it knows of it."""

    id: str
    version: int
    has_failed: bool = False


@dataclass(slots=True, weakref_slot=True, eq=False)
class Waiting:
    """A repository with undelivered events, or one that a mirror compares with its target."""

    version: int
    copy: Copy
    since_at: float
    failing: Failing | None = None
    paused_up_to: float = inf
    """A version above this one ends the pause of ``failing``."""
    comparison: Comparison | None = None

    @property
    def is_unchanged(self) -> bool:
        return self.comparison is not None and self.comparison.version == self.version

    @property
    def may_be_equal(self) -> bool:
        """Whether it waits only for the first attempt of a comparison."""
        return self.comparison is not None and self.is_unchanged and not self.comparison.has_failed


class Backlog:
    """One hook's queue on one node.
    All voters queue a changed repository, because any voter may have to send its event."""

    def __init__(self, name: str, hook: Hook) -> None:
        self.name = name
        self.hook = hook
        self.id = id_of(name, hook)
        self.waiting: dict[RepoId, Waiting] = {}
        """The queued repositories, oldest first."""
        self.sending: set[RepoId] = set()
        self.turns: deque[tuple[RepoId, int]] = deque()
        """The repositories whose events may be sent now, each paired with the last version to
        report."""
        self.trouble = ""
        """The error message of the last failed event.
        It is cleared when an event of the same repository has been handled."""
        self.peer_trouble = ""
        """The ``trouble`` of a peer, as of the last query."""
        self.failures: dict[RepoId, tuple[MirrorFailed, float]] = {}
        """The last failure of each waiting repository, and its time. Only a mirror has any."""
        self.sent_at = -inf
        self._troubled: RepoId | None = None
        self._resting: dict[RepoId, float] = {}
        self._failing: Failing | None = None
        self._away = False
        self._cursor = 0

    @property
    def kind(self) -> Kind:
        if self.name == MAIL:
            return "mail"
        return "mirror" if self.hook.is_mirror else "webhook"

    @property
    def fails(self) -> bool:
        """Whether the receiver failed to accept the last event."""
        return self._failing is not None

    @property
    def is_comparing(self) -> bool:
        return any(waiting.may_be_equal for waiting in self.waiting.values())

    def behind(self) -> Iterator[RepoId]:
        """Yields the repositories that have changed or failed, oldest first."""
        return (key for key, waiting in self.waiting.items() if not waiting.may_be_equal)

    def is_idle(self, now: float) -> bool:
        """Whether nothing is waiting, and every repository may have its next event."""
        return not (
            self.waiting or self.sending or any(until > now for until in self._resting.values())
        )

    def follow(self, hook: Hook) -> None:
        """Takes the hook's present record.
        A change of a mirror, such as a new token, ends its pauses."""
        if hook.is_mirror and hook != self.hook:
            for repository in self.failures:
                self.waiting[repository].failing = None
            self.failures = {}
            self.accepted()
        self.hook = hook

    def moved(self, repository: RepoId, version: int, copy: Copy, now: float) -> None:
        waiting = self.waiting.setdefault(repository, Waiting(version, copy, now))
        if waiting.may_be_equal:
            waiting.since_at = now
        waiting.version = version
        waiting.copy = copy

    def seen(self, repository: RepoId, version: int, now: float) -> None:
        """Records that some node has handled all events up to this version."""
        waiting = self.waiting.pop(repository, None)
        self.failures.pop(repository, None)
        if waiting is None or not waiting.may_be_equal:
            self.rest(repository, now)
        if waiting is not None and waiting.version > version:
            self.waiting[repository] = Waiting(waiting.version, waiting.copy, now)
        if repository == self._troubled:
            self.trouble = ""

    def next_page(self, limit: int) -> list[RepoId]:
        """Returns the next page of the queue, continuing where the last call ended and wrapping
        around at the end. Repositories that have moved to other nodes are removed from the
        queue."""
        first = self._cursor if len(self.waiting) > max(limit, self._cursor) else 0
        page = dict(islice(self.waiting.items(), first, first + limit))
        moved = [repository for repository, waiting in page.items() if waiting.copy.has_left]
        for repository in moved:
            del self.waiting[repository]
            del page[repository]
            self.failures.pop(repository, None)
            if repository == self._troubled:
                self.trouble = ""
        self._cursor = first + len(page)
        return list(page)

    def due(
        self, page: Iterable[RepoId], mine: Callable[[RepoId, VoterSet], bool], now: float
    ) -> list[tuple[RepoId, int]]:
        """Returns the repositories of ``page`` that are due for delivery by this node. Repositories
        without a failure come first. The rest are ordered by their last failure, oldest first, and
        are followed by the comparisons."""
        self._resting = {
            repository: until for repository, until in self._resting.items() if until > now
        }
        away = self._failing if self._away else None
        if away and (self.sending or now < away.last_at + PAUSE_S):
            return []
        paused = away is not None and now < away.again_at

        found = []
        for repository in page:
            waiting = self.waiting.get(repository)
            if not waiting or repository in self.sending:
                continue
            if waiting.may_be_equal:
                found.append((inf, repository, waiting.version))
                continue
            if repository in self._resting:
                continue
            failing = waiting.failing if waiting.version <= waiting.paused_up_to else None
            if failing and (paused or now < failing.again_at):
                continue
            if waiting.is_unchanged or mine(repository, waiting.copy.voters):
                failed_at = failing.last_at if failing else -inf
                found.append((failed_at, repository, waiting.version))
        found.sort(key=lambda each: each[0])
        return [(repository, version) for _, repository, version in found]

    def next_turn(self) -> tuple[RepoId, int] | None:
        """Returns the next event to send.
        After sending the event, the caller must remove it from ``sending``."""
        if not self.turns or len(self.sending) >= (1 if self._away else AT_ONCE):
            return None
        turn = self.turns.popleft()
        self.sending.add(turn[0])
        return turn

    def left_events(self, repository: RepoId, paused_up_to: float, pause: Failing | None) -> None:
        """Records that the events of some refs still wait. A later version ends the pause."""
        if waiting := self.waiting.get(repository):
            waiting.failing = pause
            waiting.paused_up_to = paused_up_to

    def rest(self, repository: RepoId, now: float) -> None:
        """Begins the shortest pause between a repository's events."""
        self._resting[repository] = now + PAUSE_S

    def accepted(self) -> None:
        self._failing = None
        self._away = False

    def refused(self, repository: RepoId, reason: str, now: float) -> None:
        """Records that the receiver did not accept an event."""
        self._away |= self._failing is not None and repository != self._troubled
        self._failing = Failing(self._failing.first_at if self._failing else now, now)
        self.failed(repository, reason, now)
        if self._away:
            self.turns.clear()

    def failed(self, repository: RepoId, reason: str, now: float) -> None:
        """Records a failure that pauses only this repository."""
        if waiting := self.waiting.get(repository):
            waiting.failing = Failing(waiting.failing.first_at if waiting.failing else now, now)
            waiting.paused_up_to = inf
        self.trouble = reason
        self._troubled = repository

    def mirror_failed(
        self, repository: RepoId, version: int, failure: MirrorFailed, now: float
    ) -> None:
        """Records that a mirror's update to ``version`` has failed, or has left refs behind."""
        waiting = self.waiting.get(repository)
        if waiting is None:  # another node has finished the update
            return
        self.failures[repository] = (failure, now)
        if waiting.comparison:
            waiting.comparison.has_failed = True
        if failure.concerns_repository:
            self.accepted()
            self.failed(repository, str(failure), now)
            self._resting[repository] = now + PAUSE_S
            waiting.paused_up_to = -inf if failure.has_more else version
        else:
            self.refused(repository, str(failure), now)
            waiting.paused_up_to = inf
        if not failure.cause.is_transient:
            for failing in filter(None, (waiting.failing, self._failing)):
                failing.pause_s_min = LASTING_PAUSE_S
