"""Chooses the rows of a repository's page of pushes.

One push may come with thousands of uploads, locks or statuses. Between two other changes, all
writes of one such kind share a row, so that they never push the earlier pushes off the page.
"""

from collections import defaultdict
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from api.web.page_request import PageRequest
from node.common.ports.errors import HistorySkipped
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import TxnId
from node.protocol.model.metadata_refs import metadata_written
from node.service.cluster.overview import Push

CHANGES_SHOWN = 30
"""The number of changes that get rows of their own."""
REFS_SHOWN = 20
"""The number of refs that a row lists."""
SEARCHED_MAX = 10_000
READ_MAX = 128
"""The number of changes that are read at a time."""
ROWS_MAX = 136
"""No more changes are listed after this many rows.
A change is never split, and may add up to 64 rows, one per push."""


class PushRows:
    """The rows of one page, newest first."""

    def __init__(self, name: str) -> None:
        self.pushes: list[Push] = []
        self.others = defaultdict[TxnId, set[str]](set)
        """For a row that stands for several writes, their other authors."""
        self.requests: dict[TxnId, Request] = {}
        self.older = 0
        """The newest version that the page does not cover."""
        self._name = name
        self._shown = 0
        self._searched = 0
        self._shared: dict[str, Push] = {}
        """The shared row of each kind since the last other change."""

    @property
    def is_full(self) -> bool:
        return (
            self._shown >= CHANGES_SHOWN
            or len(self.pushes) >= ROWS_MAX
            or self._searched >= SEARCHED_MAX
        )

    def add(self, change: Change) -> None:
        """Adds the change that precedes the last one."""
        self.older = change.base.version
        self._searched += 1
        rows_before = len(self.pushes)
        for request in reversed(change.requests):
            is_lfs = change.kind in (ChangeKind.UPLOAD, ChangeKind.LOCK)
            kind = change.kind.value if is_lfs else metadata_written(request)
            if shared := self._shared.get(kind):
                self.others[shared.txn] |= {request.actor} - {shared.actor}
                continue
            push = Push.of(self._name, change, request, REFS_SHOWN)
            self.pushes.append(push)
            self.requests[push.txn] = request
            if kind:
                self._shared[kind] = push
            else:
                self._shared.clear()
        if len(self.pushes) > rows_before:
            self._shown += 1


async def push_rows(req: PageRequest, until: int, admin: bool) -> PushRows:
    """Returns the page that begins with version ``until``."""
    rows = PushRows(str(req.name))
    try:
        async with aclosing(_backward(req, until, admin)) as changes:
            async for change in changes:
                rows.add(change)
                if rows.is_full:
                    break
    except HistorySkipped:
        if not rows.pushes:  # otherwise the next page reports the gap
            raise
    return rows


async def _backward(req: PageRequest, until: int, admin: bool) -> AsyncGenerator[Change]:
    count = CHANGES_SHOWN
    while changes := await _latest(req, until, count, admin):
        for change in reversed(changes):
            yield change
        until = changes[0].base.version
        count = min(2 * len(changes), READ_MAX)


async def _latest(req: PageRequest, until: int, count: int, admin: bool) -> Sequence[Change]:
    """Returns at most ``count`` changes up to version ``until``.
    If reading them takes several calls, keeps the last batch."""
    since = max(0, until - count)
    changes: Sequence[Change] = ()
    while since < until:
        found = await req.service.inspector.history(req.name, since, until - since, earlier=admin)
        if not found:
            break
        changes = [each.change for each in found if each.change.base.version < until]
        since = found[-1].change.base.version + 1
    return changes
