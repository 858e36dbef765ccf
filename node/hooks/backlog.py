"""The repositories that one hook has yet to hear of, and whose turn it is. It is told the time, and does no I/O.

A repository waits once, however often it is pushed to. After a failure it pauses for a thirtieth of the time that it has been
failing. If several fail and none succeeds, the receiver is away: the whole hook pauses so, and tries one event at a time.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from math import inf

from node.access.hooks import Hook
from node.protocol.ids import RepoId
from node.protocol.messages import HookPause

AT_ONCE = 4
PAUSE_S, PAUSE_S_MAX = 1.0, 600.0
"""The shortest pause also follows a success: a receiver that pushes cannot cause more than one event a second."""
PAUSE_SHARE = 1 / 30


def id_of(name: str, hook: Hook) -> str:
    """No later hook of this name has it."""
    return f"{name}@{hook.since}"


@dataclass(slots=True)
class Failing:
    """Failures without a success in between."""

    first_at: float
    last_at: float

    @property
    def again_at(self) -> float:
        return self.last_at + min(PAUSE_S_MAX, max(PAUSE_S, PAUSE_SHARE * (self.last_at - self.first_at)))


@dataclass(slots=True)
class Waiting:
    """One repository."""

    version: int
    since_at: float
    failing: Failing | None = None


class Backlog:
    """Of one hook on one node. Every voter of a repository keeps it waiting, because any of them may have to send."""

    def __init__(self, name: str, hook: Hook) -> None:
        self.name, self.hook, self.id = name, hook, id_of(name, hook)
        self.waiting: dict[RepoId, Waiting] = {}
        """The oldest first."""
        self.sending: set[RepoId] = set()
        self.turns: deque[tuple[RepoId, int]] = deque()
        """What may be sent now, up to which version."""
        self.trouble = ""
        """Why the last event failed, until that repository waits no more."""
        self.pause = HookPause(self.id)
        """The latest one that any node has told of."""
        self._troubled: RepoId | None = None
        self._resting: dict[RepoId, float] = {}
        self._failing: Failing | None = None
        self._away = False
        self._place = 0

    @property
    def fails(self) -> bool:
        """Whether the receiver did not take the last event."""
        return self._failing is not None

    def paused(self, now_ms: int) -> str:
        """Why the receiver wants no events now, or empty."""
        return self.pause.reason if self.pause.until_ms is None or now_ms < self.pause.until_ms else ""

    def set_pause(self, now_ms: int, until_ms: int | None, reason: str) -> None:
        self.merge_pause(HookPause(self.id, max(now_ms, self.pause.at_ms + 1), until_ms, reason))

    def merge_pause(self, pause: HookPause) -> None:
        if pause.at_ms > self.pause.at_ms:
            self.pause = pause

    def moved(self, repository: RepoId, version: int, now: float) -> None:
        self.waiting.setdefault(repository, Waiting(version, now)).version = version

    def forget(self, repository: RepoId) -> None:
        """It has moved to other nodes."""
        if self.waiting.pop(repository, None) and repository == self._troubled:
            self.trouble = ""

    def seen(self, repository: RepoId, version: int, now: float) -> None:
        """Some node has told all up to this version."""
        waiting = self.waiting.pop(repository, None)
        self._resting[repository] = now + PAUSE_S
        if waiting is not None and waiting.version > version:
            self.waiting[repository] = Waiting(waiting.version, now)
        if repository == self._troubled:
            self.trouble = ""

    def due(self, mine: Callable[[RepoId], bool], now: float, limit: int) -> list[tuple[RepoId, int]]:
        """What this node should send now, of the next ``limit`` repositories. What has not failed comes first, then what failed
        longest ago."""
        self._resting = {repository: until for repository, until in self._resting.items() if until > now}
        away = self._failing if self._away else None
        if away and (self.sending or now < away.last_at + PAUSE_S):
            return []
        paused = away is not None and now < away.again_at
        found = [
            (waiting.failing.last_at if waiting.failing else -inf, repository, waiting.version)
            for repository, waiting in self._next(limit)
            if waiting.failing is None or (not paused and now >= waiting.failing.again_at)
            if repository not in self._resting and repository not in self.sending and mine(repository)
        ]
        return [(repository, version) for _, repository, version in sorted(found, key=lambda each: each[0])]

    def _next(self, limit: int) -> list[tuple[RepoId, Waiting]]:
        """Goes on where the last call ended, and begins again after the last one."""
        first = self._place if len(self.waiting) > max(limit, self._place) else 0
        self._place = first + limit
        return list(islice(self.waiting.items(), first, self._place))

    def next_turn(self) -> tuple[RepoId, int] | None:
        """The caller sends it, and removes it from ``sending`` afterwards."""
        if not self.turns or len(self.sending) >= (1 if self._away else AT_ONCE):
            return None
        turn = self.turns.popleft()
        self.sending.add(turn[0])
        return turn

    def taken(self) -> None:
        """The receiver has taken an event."""
        self._failing, self._away = None, False

    def refused(self, repository: RepoId, reason: str, now: float) -> None:
        """The receiver has not taken an event."""
        self._away |= self._failing is not None and repository != self._troubled
        self._failing = Failing(self._failing.first_at if self._failing else now, now)
        self.failed(repository, reason, now)
        if self._away:
            self.turns.clear()

    def failed(self, repository: RepoId, reason: str, now: float) -> None:
        """Only this repository pauses."""
        if waiting := self.waiting.get(repository):
            waiting.failing = Failing(waiting.failing.first_at if waiting.failing else now, now)
        self.trouble, self._troubled = reason, repository
