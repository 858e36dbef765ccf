"""Keeps a node's outboxes, and fills them from the history within one limit for all."""

from contextlib import aclosing
from functools import partial
from weakref import WeakKeyDictionary

from node.hooks.backlog import Waiting
from node.hooks.events import EventHistory, Movement
from node.hooks.outbox import Outbox
from node.hooks.request_bodies import PullRecords
from node.hooks.request_events import RequestHistory
from node.ports.errors import ReadUnavailable
from node.protocol.model.register import Register

TURN_EVENTS_MAX = 100
"""The number of an outbox's events after which a delivery gives up its slot."""
WAITING_EVENTS_MAX = 250_000
"""While a node's outboxes hold this many events, none grows beyond ``TURN_EVENTS_MAX``."""


class Outboxes:
    """Methods raise ``NodeError``."""

    def __init__(self) -> None:
        self._outboxes = WeakKeyDictionary[Waiting, Outbox]()

    def get(self, waiting: Waiting) -> Outbox | None:
        return self._outboxes.get(waiting)

    def keep(self, waiting: Waiting, outbox: Outbox) -> None:
        """An outbox ends with its entry in the backlog, which is when the cursor advances."""
        self._outboxes[waiting] = outbox

    async def add_pushes(
        self, outbox: Outbox, past: EventHistory, moved: Movement, deleted_at: int
    ) -> None:
        """Adds ``moved`` and the changes that it has left out, as far as there is room."""
        while self._has_room(outbox, moved):
            outbox.add(moved)
            if not moved.changes_left_out:
                return
            moved = await past.movement(outbox.end, moved.end, deleted_at, outbox.hook.refs)
        if not outbox.events:
            raise ReadUnavailable(
                f"this node has reached its limit of {WAITING_EVENTS_MAX:,} waiting webhook events"
            )

    async def add_requests(
        self, outbox: Outbox, past: EventHistory, register: Register, pulls: PullRecords
    ) -> None:
        """Adds the events of pull requests up to the outbox's end, as far as there is room."""
        if outbox.requests is None:
            start = max(outbox.start, register.deleted_at_version)
            outbox.requests = RequestHistory(outbox.hook, start)
        reports_pushes = "pull_request" in outbox.hook.request_events
        if reports_pushes and outbox.requests.known_until < outbox.end:
            open_on = partial(pulls.open_on, register)
            await outbox.requests.rewind(past, register.position.version, open_on)

        size_max = outbox.size + self._room(outbox)
        async with aclosing(past.changes(outbox.requests.end, outbox.end)) as changes:
            async for change in changes:
                if outbox.size >= size_max:
                    return
                for base in outbox.requests.bases_deleted_by(change):
                    outbox.requests.replace_base(base, await pulls.base_of(register, base))
                outbox.enqueue(outbox.requests.read(change))

    def _has_room(self, outbox: Outbox, moved: Movement) -> bool:
        added = sum(ref not in outbox.events for ref in moved.refs)
        return not added or added <= self._room(outbox)

    def _room(self, outbox: Outbox) -> int:
        waiting = sum(each.size for each in self._outboxes.values())
        return max(TURN_EVENTS_MAX - outbox.size, WAITING_EVENTS_MAX - waiting)
