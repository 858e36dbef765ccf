"""The events that a conversation shows between its comments (``pull_events.html``)."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from api.shared.jobs import run_job
from api.shared.revisions import Rev
from api.web.page_request import PageRequest
from node.common.lru_cache import LruCache
from node.common.ports.errors import Busy
from node.protocol.model.ids import Oid
from node.records.pulls.events import Event
from node.records.pulls.intents import CAUSES
from node.records.pulls.records import Departure, Pull
from node.service.workers.pulls.jobs import PullJob

VERDICTS_MAX = 16_384

_Push = tuple[Oid, Oid]
_verdicts = LruCache[tuple[str, _Push], bool](VERDICTS_MAX)
"""Whether each push was forced. So a new push costs one comparison, however many came before."""


class Shown(NamedTuple):
    events: Sequence[Event]
    """Pushes that only add commits are left out, because the Commits tab has those."""
    forced: set[Event]
    """The pushes that are known to have dropped commits."""
    lacks_earlier: bool
    lacks_later: bool

    @staticmethod
    def because(departure: Departure) -> str:
        return CAUSES[departure.cause]


async def events_of(req: PageRequest, pull: Pull) -> Shown:
    found = await req.service.pulls.events.of(req.register, pull)
    pushes = {
        event: (Oid(event.old), Oid(event.new)) for event in found.events if event.kind == "pushed"
    }
    verdicts = await _are_forced(req, list(pushes.values()))
    is_forced = {event: verdicts[push] for event, push in pushes.items()}
    return Shown(
        events=[event for event in found.events if is_forced.get(event) is not False],
        forced={event for event, verdict in is_forced.items() if verdict},
        lacks_earlier=found.lacks_earlier,
        lacks_later=found.lacks_later,
    )


async def _are_forced(req: PageRequest, pushes: Sequence[_Push]) -> dict[_Push, bool | None]:
    """The verdict is ``None`` if the commits are gone, or if there was no time."""
    repository = req.register.repository
    verdicts = {push: _verdicts.get((repository, push)) for push in pushes}
    missing = tuple(push for push, verdict in verdicts.items() if verdict is None)
    if not missing:
        return verdicts

    job_of = partial(PullJob, operation="forced", base="", pushes=missing)
    with suppress(Busy):
        result = await run_job(req, job_of, Rev("HEAD", ""), "")
        for push, verdict in zip(missing, result.forced, strict=False):
            if verdict is not None:
                verdicts[push] = _verdicts.put((repository, push), verdict)
    return verdicts
