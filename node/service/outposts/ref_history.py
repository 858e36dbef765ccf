"""Finds who moved a ref and when, by reading history in pages, newest first.
Functions raise ``NodeError``."""

from collections.abc import AsyncGenerator, Collection, Mapping
from contextlib import aclosing
from typing import NamedTuple

from node.cluster.replica.history import HistoryReader
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.change import Request
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.outpost_refs import common_ref, is_receipt, oid_of
from node.protocol.model.register import Register
from node.records.access.records import SYSTEM


class Admission(NamedTuple):
    """The data recorded in history about the credential used for a push to an outpost."""

    actor: str
    access_version: int
    """The version of the access records that allowed the push.
    It is 0 in old history."""
    at_ms: int
    """The time of the push, as a fallback for ``access_version``.
    It is 0 if that version is known."""


class Move(NamedTuple):
    """How a ref moved from its common value to its current value at the outpost."""

    common: Oid
    actors: tuple[str, ...]
    """The accounts that moved the ref, most recent first."""
    first_ms: int
    last_ms: int
    admissions: tuple[Admission, ...]
    """The credential data of each actor's last and first push.
    Two different credentials may share one actor name."""


class Moves:
    """Finds the moves of one outpost's refs.
    It caches its last result, so each change is read once."""

    def __init__(self, history: HistoryReader) -> None:
        self._history = history
        self._known: dict[RefName, Move] = {}
        self._version = 0

    async def of(self, outpost: Register, refs: Collection[RefName]) -> Mapping[RefName, Move]:
        """Returns the pushes that moved each ref away from its common value.
        Refs still at their common value are omitted."""
        wanted = {ref: oid_of(outpost.refs, common_ref(ref)) for ref in refs}

        moves: dict[RefName, Move] = {}
        await self._search(outpost, outpost.position.version, self._version, wanted, moves)
        for ref in list(wanted):
            known = self._known.get(ref)
            if known is not None and known.common == wanted[ref]:
                del wanted[ref]
                moves[ref] = _joined(moves.get(ref), known)
        await self._search(outpost, self._version, 0, wanted, moves)
        if wanted:
            raise ReadUnavailable(f"cannot find the push that moved {min(wanted)} in the history")

        self._known = moves
        self._version = outpost.position.version
        return moves

    async def _search(
        self,
        outpost: Register,
        last: int,
        since: int,
        wanted: dict[RefName, Oid],
        moves: dict[RefName, Move],
    ) -> None:
        if not wanted:
            return
        requests = requests_of(self._history, outpost, last, since)
        async with aclosing(requests):
            async for request in requests:
                if request.actor == SYSTEM:
                    continue
                for update in request.updates:
                    if (common := wanted.get(update.ref)) is not None:
                        step = _move_by(request, common)
                        moves[update.ref] = _joined(moves.get(update.ref), step)
                        if update.old == common:
                            del wanted[update.ref]
                if not wanted:
                    return


def _move_by(request: Request, common: Oid) -> Move:
    version = request.access_version or 0
    admission = Admission(request.actor, version, at_ms=0 if version else request.at_ms)
    return Move(common, (request.actor,), request.at_ms, request.at_ms, (admission,))


def _joined(later: Move | None, earlier: Move) -> Move:
    if later is None:
        return earlier
    both = (*later.admissions, *earlier.admissions)
    first_by_actor = {each.actor: each for each in both}
    last_by_actor = {each.actor: each for each in reversed(both)}
    ends = {*first_by_actor.values(), *last_by_actor.values()}
    return later._replace(
        actors=tuple(dict.fromkeys((*later.actors, *earlier.actors))),
        first_ms=earlier.first_ms,
        admissions=tuple(dict.fromkeys(each for each in both if each in ends)),
    )


async def last_pushes(
    history: HistoryReader, home: Register, refs: Collection[RefName]
) -> Mapping[RefName, tuple[int, Oid | None]]:
    """Returns when each ref last moved at home, and the receipt if an outpost sent the move."""
    found: dict[RefName, tuple[int, Oid | None]] = dict.fromkeys(refs, (0, None))
    wanted = set(refs)
    if not wanted:
        return found

    last = home.position.version
    requests = requests_of(history, home, last, since=home.deleted_at_version)
    async with aclosing(requests):
        async for request in requests:
            changed = (update.ref for update in request.updates if update.old != update.new)
            moved = wanted.intersection(changed)
            if moved:
                receipts = (update.new for update in request.updates if is_receipt(update.ref))
                receipt = next(receipts, None)
                found |= dict.fromkeys(moved, (request.at_ms, receipt))
                wanted = wanted - moved
                if not wanted:
                    break
    return found


async def requests_of(
    history: HistoryReader, register: Register, last: int, since: int
) -> AsyncGenerator[Request]:
    """Yields the requests in history, newest first, from version ``last`` down to version
    ``since + 1``."""
    async with aclosing(history.backward(register, range(since + 1, last + 1))) as entries:
        async for entry in entries:
            for request in reversed(entry.change.requests):
                yield request
