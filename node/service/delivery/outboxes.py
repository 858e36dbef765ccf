"""Keeps a node's outboxes, fills them from the history within one limit for all, and sends their
events."""

from bisect import insort
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from node.common.ports.errors import ReadUnavailable
from node.common.ports.reception import Reception
from node.protocol.messages import MirrorProgress
from node.protocol.model.change import Change
from node.protocol.model.ids import RefName
from node.protocol.model.register import Register
from node.service.delivery.backlog import Waiting
from node.service.delivery.events import EventHistory, Movement
from node.service.delivery.outbox import Entry, Outbox, order
from node.service.delivery.request_bodies import PullRecords
from node.service.delivery.request_events import RequestEvent, RequestHistory

TURN_EVENTS_MAX = 100
"""The number of an outbox's events after which a delivery gives up its slot."""
WAITING_EVENTS_MAX = 250_000
"""While a node's outboxes hold this many events, none grows beyond ``TURN_EVENTS_MAX``."""

NOTHING = Reception(204, "there was nothing to send")


class DeliveryResult(NamedTuple):
    """The receiver's response to the changes up to ``version``."""

    reception: Reception
    version: int


class Unfinished(NamedTuple):
    """A delivery that has left events in the outbox."""

    outbox: Outbox
    receptions: Mapping[RefName, Reception]
    """The responses to the events that were sent, in order."""
    progress: MirrorProgress | None = None
    """Which mails need not be repeated (``mail/progress.py``)."""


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
        self,
        outbox: Outbox,
        past: EventHistory,
        register: Register,
        pulls: PullRecords,
        add: Callable[[Change, Sequence[RequestEvent]], Awaitable[None]] | None = None,
    ) -> None:
        """Adds the events of pull requests up to the outbox's end, as far as there is room.
        ``add`` puts something else into the outbox in place of a change's events."""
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
                events = outbox.requests.read(change)
                if add:
                    await add(change, events)
                else:
                    outbox.enqueue(events)

    def _has_room(self, outbox: Outbox, moved: Movement) -> bool:
        added = sum(ref not in outbox.events for ref in moved.refs)
        return not added or added <= self._room(outbox)

    def _room(self, outbox: Outbox) -> int:
        waiting = sum(each.size for each in self._outboxes.values())
        return max(TURN_EVENTS_MAX - outbox.size, WAITING_EVENTS_MAX - waiting)


async def send_due(
    outbox: Outbox,
    due: list[Entry],
    head: RefName,
    now: Callable[[], float],
    send: Callable[[Entry], Awaitable[Reception | None]],
) -> DeliveryResult | Unfinished:
    """Sends the events of one turn, beginning with ``due``. ``send`` returns ``None`` to postpone
    an event, and ``NOTHING`` to remove it."""
    receptions = {}
    for _ in range(TURN_EVENTS_MAX):
        if not due:
            break
        event = due.pop(0)
        if not outbox.is_due(event, now()):
            continue
        reception = await send(event)
        if reception is None:
            continue
        receptions[event.ref] = reception
        if not reception.ok:
            outbox.refused(event, reception, now())
            if reception.is_unavailable:
                break
            continue
        if reception is NOTHING:
            outbox.remove(event)
        else:
            outbox.accepted(event)
        if event.ref in outbox.events:
            insort(due, outbox.events[event.ref], key=partial(order, head))
    if not outbox.is_finished:
        return Unfinished(outbox, receptions)
    return DeliveryResult(next(reversed(receptions.values()), NOTHING), outbox.end)
