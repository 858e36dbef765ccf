"""Finds when the branches of open pull requests were last pushed.

A push does not write the record. But tools such as Renovate read a pull request again only if its
time of update has changed, so the API shows the later of the two times. A node reads a repository's
history back to its oldest open record once, and afterwards only the new changes.
"""

from collections.abc import Mapping, Sequence
from contextlib import aclosing, suppress
from typing import NamedTuple

from node.cluster.replica.history import HistoryReader
from node.common.lru_cache import LruCache
from node.common.ports.errors import HistorySkipped
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.register import Register
from node.records.pulls import notes
from node.records.pulls.records import Summary
from node.service.pulls.copies import copied_by

CHANGES_MAX = 16_384
"""How many changes one search reads. An earlier push does not count as an update."""
REMEMBERED_MAX = 100_000
"""How many pushes a node remembers for all repositories together."""
SKEW_MS = 60_000
"""The search goes so much further back, because the history has the times of several clocks."""


class _Push(NamedTuple):
    tip: Oid
    at_ms: int
    is_import: bool


class _Search(NamedTuple):
    version: int
    pushes: Mapping[RefName, _Push]


class PushTimes:
    """Methods raise ``NodeError``."""

    def __init__(self, history: HistoryReader) -> None:
        self._history = history
        self._searches = LruCache[object, _Search](REMEMBERED_MAX)

    async def of(self, register: Register, opened: Sequence[Summary]) -> dict[int, int]:
        """``opened`` are all open pull requests. Returns the time of the last push by number, for
        those that were pushed after their record was written."""
        opened = [each for each in opened if not each.proposal]  # their pushes write the record
        if not opened:
            return {}
        key = register.repository, register.deleted_at_version
        search = self._searches.get(key) or _Search(register.deleted_at_version, {})
        if search.version < register.position.version:
            search = await self._continued(search, register, opened)
            self._searches.put(key, search, 1 + len(search.pushes))

        times = {}
        for summary in opened:
            ref = summary.head_ref
            push = search.pushes.get(ref)
            tip = register.refs.get(ref)
            if push and push.is_import and summary.imported:  # it has the source's time
                continue
            # The search may have gone beyond this version.
            if push and tip and push.tip == tip.oid and push.at_ms > summary.updated_ms:
                times[summary.number] = push.at_ms
        return times

    async def _continued(
        self, earlier: _Search, register: Register, opened: Sequence[Summary]
    ) -> _Search:
        heads = {each.head_ref for each in opened}
        since_ms = min(each.updated_ms for each in opened) - SKEW_MS
        version = register.position.version
        versions = range(earlier.version + 1, version + 1)[-CHANGES_MAX:]
        found: dict[RefName, _Push] = {}
        with suppress(HistorySkipped):
            async with aclosing(self._history.backward(register, versions)) as entries:
                async for entry in entries:
                    requests = entry.change.requests
                    for request in reversed(requests):
                        if copied_by(register, request):
                            continue
                        for update in request.updates:
                            if update.ref in heads and update.old != update.new:
                                push = _Push(update.new, request.at_ms, notes.is_import(request))
                                found.setdefault(update.ref, push)
                    if all(0 < each.at_ms < since_ms for each in requests):
                        break
        kept = {ref: push for ref, push in earlier.pushes.items() if ref in heads}
        return _Search(version, kept | found)
