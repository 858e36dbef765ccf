"""The backlogs of all hooks that have undelivered events on this node. An idle hook has none, and
so takes no memory.

A round examines a bounded number of backlogs, in rotation. Those with a recent change have a
rotation of their own, so a push is reported promptly however many other hooks are failing. This
module does no I/O, and callers pass in the time.
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from itertools import islice
from weakref import WeakValueDictionary

from node.protocol.messages import HookCursor
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.hooks.hooks import Hook
from node.records.access.state import AccessState
from node.service.delivery.backlog import Backlog, Comparison, Copy, Kind, Waiting, id_of
from node.service.delivery.mail.hook import MAIL, mail_hook

EXAMINED_MAX = 1000
"""The maximum number of waiting repositories examined per round, across all hooks.
Avoids blocking the event loop."""
ROTATED_MAX = 250
"""The maximum number of backlogs that each of the two rotations examines per round."""
RECENT_S = 10.0
COUNTED_MAX = 100
"""When hooks are listed, at most this many repositories with pending events count for each."""
COUNTED_TOTAL_MAX = 10_000
"""The same limit for all listed hooks together."""


class Backlogs:
    """The backlogs by hook ID."""

    def __init__(self) -> None:
        self._all = OrderedDict[str, Backlog]()
        self._recent = OrderedDict[str, float]()
        """When each hook with a recent change leaves this rotation."""
        self._copies = WeakValueDictionary[RepoId, Copy]()

    def __iter__(self) -> Iterator[Backlog]:
        return iter(self._all.values())

    def get(self, hook_id: str) -> Backlog | None:
        return self._all.get(hook_id)

    def clear(self) -> None:
        self._all.clear()
        self._recent.clear()

    def located(self, repository: RepoId, voters: VoterSet | None, sequence: int) -> Copy | None:
        """Records a repository's voters, or ``None`` if it has left this node.
        Returns what its queued events share."""
        copy = self._copies.get(repository)
        if voters is None:
            if copy is not None:
                copy.has_left = True
                del self._copies[repository]
            return None
        if copy is None:
            copy = self._copies[repository] = Copy(voters, frozenset(), sequence)
        copy.voters = voters
        copy.holders = copy.holders.union(voters.nodes)
        copy.sequence = sequence
        return copy

    def copy_of(self, repository: RepoId, voters: VoterSet, sequence: int) -> Copy:
        """Like ``located``, but for a repository that has not changed."""
        return self._copies.setdefault(repository, Copy(voters, frozenset(voters.nodes), sequence))

    def moved(
        self, name: str, hook: Hook, repository: RepoId, version: int, copy: Copy, now: float
    ) -> None:
        self._touched(name, hook, now).moved(repository, version, copy, now)

    def compare(
        self,
        name: str,
        mirror: Hook,
        repository: RepoId,
        comparison: Comparison,
        copy: Copy,
        now: float,
    ) -> None:
        """Queues a comparison, unless the repository is waiting anyway."""
        waiting = Waiting(comparison.version, copy, now, comparison=comparison)
        self._touched(name, mirror, now).waiting.setdefault(repository, waiting)

    def _touched(self, name: str, hook: Hook, now: float) -> Backlog:
        hook_id = id_of(name, hook)
        if hook_id not in self._all:
            self._all[hook_id] = Backlog(name, hook)
        self._recent[hook_id] = now + RECENT_S
        return self._all[hook_id]

    def seen(self, cursor: HookCursor, now: float) -> None:
        if backlog := self._all.get(cursor.hook):
            backlog.seen(cursor.repository, cursor.seen, now)

    def examine(self, access: AccessState, now: float) -> dict[Backlog, list[RepoId]]:
        """Returns the next waiting repositories.
        It updates their hooks, and drops the backlogs that are no longer needed."""
        recent = _rotated(self._recent)
        for hook_id in recent:
            if self._recent[hook_id] <= now:
                del self._recent[hook_id]

        busy = []
        in_turn = _rotated(self._all)
        for hook_id in dict.fromkeys((*recent, *in_turn)):
            backlog = self._all.get(hook_id)
            if backlog is None:
                continue
            hook = hook_of(access, backlog.id)
            if backlog.is_idle(now) or (hook is None and not access.unreadable):
                del self._all[backlog.id]
                self._recent.pop(backlog.id, None)
            elif hook and backlog.waiting:
                backlog.follow(hook)
                busy.append(backlog)

        pages = {}
        for backlog in busy:
            page = backlog.next_page(EXAMINED_MAX // len(busy))
            if page:
                pages[backlog] = page
        return pages

    def first_sequence(self, default: int) -> int:
        """Returns a journal sequence number that precedes the change of every waiting
        repository."""
        return min(
            (waiting.copy.sequence for backlog in self for waiting in backlog.waiting.values()),
            default=default,
        )

    def oldest_s(self, now: float, kind: Kind = "webhook") -> float:
        """Returns the seconds since this node learned of the oldest undelivered event."""
        backlogs = (each for each in self if each.waiting and each.kind == kind)
        firsts = (each.waiting[key] for each in backlogs for key in islice(each.behind(), 1))
        return max((now - waiting.since_at for waiting in firsts), default=0.0)

    def waiting(self, hook_ids: Iterable[str] | None) -> list[Backlog]:
        """Returns the backlogs with undelivered events, of these hooks or of all hooks."""
        return [
            each
            for each in (self if hook_ids is None else map(self._all.get, hook_ids))
            if each and each.waiting
        ]


def oldest_events(backlogs: list[Backlog], now: float) -> tuple[tuple[str, RepoId, float], ...]:
    """Returns the oldest undelivered events, as (hook, repository, age in seconds)."""
    count = min(COUNTED_MAX, COUNTED_TOTAL_MAX // (len(backlogs) or 1))
    return tuple(
        (backlog.id, repository, now - each.since_at)
        for backlog in backlogs
        for repository, each in islice(backlog.waiting.items(), count)
    )


def hook_of(access: AccessState, hook_id: str) -> Hook | None:
    """The reverse of ``id_of``. Returns ``None`` if the hook has been removed or replaced."""
    name = hook_id.rpartition("@")[0]
    hook = mail_hook(access.lists) if name == MAIL else access.hook(name)
    return hook if hook and id_of(name, hook) == hook_id else None


def _rotated[Value](queue: OrderedDict[str, Value]) -> list[str]:
    first = list(islice(queue, ROTATED_MAX))
    for key in first:
        queue.move_to_end(key)
    return first
