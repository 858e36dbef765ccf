"""Finds out from a repository's history who has pushed to a request's branch.

The history names the credential of each push, which a commit's author does not prove. The search
goes back from the present, until the branch was at a commit whose pushers need not be found again.
"""

from collections.abc import Collection, Iterator
from contextlib import aclosing
from typing import NamedTuple

from node.access.rules import client_of
from node.common.bounded_dict import BoundedDict
from node.protocol.model.change import Change, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.register import Register
from node.pulls.edits import joined
from node.replica.history import HistoryReader
from node.service.pulls.copies import copied_by

CHANGES_MAX = 65_536
"""How many changes one search reads."""
SEARCHES_MAX = 2048
"""How many results are kept, so that the next search reads only what is new."""


class Found(NamedTuple):
    pushers: tuple[str, ...]
    is_complete: bool
    """False if the history ends first, because of a restore, a recovery or the search's limit."""


class Pushers:
    def __init__(self, history: HistoryReader) -> None:
        self._history = history
        self._searches = BoundedDict[object, tuple[int, Found]](SEARCHES_MAX)

    async def since(self, register: Register, ref: RefName, known: Collection[Oid]) -> Found:
        """Returns who has pushed since the branch was last at one of the ``known`` commits.
        Raises ``HistorySkipped`` if no voter has a part of that history now."""
        key = register.repository, register.deleted_at_version, ref, frozenset(known)
        version = register.position.version
        searched_to, earlier = self._searches.get(key, (0, None))
        if earlier is None or searched_to > version or not earlier.is_complete:
            searched_to = register.deleted_at_version
            earlier = Found((), is_complete=False)

        versions = range(searched_to + 1, version + 1)
        found = await self._search(
            register, ref, known, versions[-CHANGES_MAX:], has_existed=earlier.is_complete
        )
        if not found.is_complete and len(versions) <= CHANGES_MAX:
            found = Found(joined(earlier.pushers, found.pushers), earlier.is_complete)
        self._searches[key] = version, found
        return found

    async def _search(
        self,
        register: Register,
        ref: RefName,
        known: Collection[Oid],
        versions: range,
        *,
        has_existed: bool,
    ) -> Found:
        """A restore or a recovery only puts back what others have pushed, so it is no pusher. But
        any cluster admin can mark a push as a restore's, so the mark counts only on a branch's very
        first push. ``has_existed`` says that this push is before ``versions``."""
        pushers: list[str] = []
        is_restored = False
        async with aclosing(self._history.backward(register, versions)) as entries:
            async for entry in entries:
                for request, update in _moves(entry.change, ref):
                    is_marked = bool(copied_by(register, request))
                    is_restored = is_marked and update.old == ZERO_OID and not has_existed
                    if not update.deletes:
                        pushers.append(client_of(request.actor) or request.actor)
                    if update.old in known and not is_restored:
                        return Found(joined(reversed(pushers)), is_complete=True)
        if is_restored:
            pushers.pop()
        return Found(joined(reversed(pushers)), is_complete=False)


def _moves(change: Change, ref: RefName) -> Iterator[tuple[Request, RefUpdate]]:
    """Yields the change's moves of the ref, newest first."""
    for request in reversed(change.requests):
        for update in request.updates:
            if update.ref == ref and update.old != update.new:
                yield request, update
