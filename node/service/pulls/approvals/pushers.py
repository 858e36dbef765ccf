"""Finds out from a repository's history who has pushed to a pull request's branch.

The history names the credential of each push, which a commit's author does not prove. The search
goes back from the present, until the branch was at a commit whose pushers need not be found again.

The merge of an approved request into a protected branch has no pusher. A second person has already
agreed to it, and otherwise no member of a team could approve such a branch for another.

An import copies what others have pushed to another server. But any client can mark its push as an
import's, so the mark counts only on a branch to which nothing else had been pushed before.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import aclosing
from itertools import batched
from typing import NamedTuple

from cachetools import FIFOCache

from node.cluster.replica.history import HistoryReader
from node.protocol.model.change import Change, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.register import Register
from node.records.access.rules import client_of
from node.records.pulls import notes
from node.service.pulls.copies import copied_by
from node.service.pulls.store import READ_AT_ONCE, PullStore, closed_ref

CHANGES_MAX = 65_536
"""How many changes one search reads."""
SEARCHES_MAX = 2048
"""How many results are kept, so that the next search reads only what is new."""


class PusherFacts(NamedTuple):
    """What matters of one pusher's pushes."""

    first_ms: int
    last_tip: Oid
    is_imported: bool
    """Whether these pushes, and all that the search has found before them, are imports."""


class Found(NamedTuple):
    pushers: Mapping[str, PusherFacts]
    """They are in the order of their first pushes."""
    is_complete: bool
    """False if the history ends first, because of a restore, a recovery or the search's limit."""


class _Push(NamedTuple):
    logins: tuple[str, ...]
    at_ms: int
    tip: Oid
    merged: int
    """The number of the pull request that the push has merged, or 0."""
    is_import: bool


class Pushers:
    def __init__(self, history: HistoryReader, store: PullStore) -> None:
        self._history = history
        self._store = store
        self._searches = FIFOCache[object, tuple[int, Found]](SEARCHES_MAX)

    async def since(self, register: Register, ref: RefName, known: Collection[Oid]) -> Found:
        """Returns who has pushed since the branch was last at one of the ``known`` commits.
        Raises ``HistorySkipped`` if no voter has a part of that history now."""
        key = register.repository, register.deleted_at_version, ref, frozenset(known)
        version = register.position.version
        searched_to, earlier = self._searches.get(key, (0, None))
        if earlier is None or searched_to > version or not earlier.is_complete:
            searched_to = register.deleted_at_version
            earlier = Found({}, is_complete=False)

        versions = range(searched_to + 1, version + 1)
        pushes, is_complete = await self._search(
            register, ref, known, versions[-CHANGES_MAX:], has_existed=earlier.is_complete
        )
        if is_complete or len(versions) > CHANGES_MAX:
            earlier = Found({}, is_complete)
        reviewed = await self._reviewed(register, {each.merged for each in pushes} - {0})
        own = (each for each in reversed(pushes) if each.merged not in reviewed)
        found = Found(_with(earlier.pushers, own), earlier.is_complete)
        self._searches[key] = version, found
        return found

    async def importers(self, register: Register, ref: RefName) -> list[str]:
        """Returns the pushers who have only imported the branch. The search goes back beyond a
        deletion, so that a branch cannot be replaced unnoticed. Raises ``HistorySkipped``."""
        found = await self.since(register, ref, known=())
        return [login for login, pushes in found.pushers.items() if pushes.is_imported]

    async def _search(
        self,
        register: Register,
        ref: RefName,
        known: Collection[Oid],
        versions: range,
        *,
        has_existed: bool,
    ) -> tuple[list[_Push], bool]:
        """Returns the pushes, newest first, and whether they reach back to a ``known`` commit.

        A restore or a recovery only puts back what others have pushed, so it is no pusher. But
        any cluster admin can mark a push as a restore's, so the mark counts only on a branch's very
        first push. ``has_existed`` says that this push is before ``versions``."""
        pushes: list[_Push] = []
        is_restored = False
        async with aclosing(self._history.backward(register, versions)) as entries:
            async for entry in entries:
                for request, update in moves_of(entry.change, ref):
                    is_marked = bool(copied_by(register, request))
                    is_restored = is_marked and update.old == ZERO_OID and not has_existed
                    if not update.deletes:
                        pushes.append(_push(request, update))
                    if update.old in known and not is_restored:
                        return pushes, True
        if is_restored:
            pushes.pop()
        return pushes, False

    async def _reviewed(self, register: Register, numbers: Collection[int]) -> set[int]:
        """Returns those of the merged pull requests that had an approval, and obeyed a rule."""
        indexed = await self._store.entries(register, set(map(closed_ref, numbers)))
        entries = [entry for entry in indexed if entry.summary.number in numbers]
        reviewed = set()
        for batch in batched(entries, READ_AT_ONCE, strict=False):
            for each in await self._store.load(register, batch):
                evidence = each.pull.evidence
                if evidence and evidence.is_approved and evidence.approvals_required is not None:
                    reviewed.add(each.pull.number)
        return reviewed


def _push(request: Request, update: RefUpdate) -> _Push:
    note = notes.of(request)
    logins = tuple(client_of(actor) or actor for actor in notes.actors_of(request))
    merged = note.number if note and note.state == "merged" else 0
    return _Push(logins, request.at_ms, update.new, merged, notes.is_import(request))


def _with(earlier: Mapping[str, PusherFacts], later: Iterable[_Push]) -> dict[str, PusherFacts]:
    pushers = dict(earlier)
    for push in later:
        is_imported = push.is_import and all(each.is_imported for each in pushers.values())
        for login in push.logins:
            first_ms = pushers[login].first_ms if login in pushers else push.at_ms
            pushers[login] = PusherFacts(first_ms, push.tip, is_imported)
    return pushers


def moves_of(change: Change, ref: RefName) -> Iterator[tuple[Request, RefUpdate]]:
    """Yields the change's moves of the ref, newest first."""
    for request in reversed(change.requests):
        for update in notes.moves(request):
            if update.ref == ref and update.old != update.new:
                yield request, update
