"""Combines concurrent queries of one kind into one request per peer: those of reads (M7), and those
with which small repositories are copied and moved.

A query is sent at once if no request is in flight. Otherwise it waits in a group until a request
ends, or ``GATHER_S`` passes. Equal queries become one message. No read joins a
group that was already sent: the group's answer may be older than the read. The circuit breakers
count a group as one request.
"""

import asyncio
from collections.abc import Coroutine
from typing import Any

from node.common.ports.errors import PeerUnreachable
from node.common.ports.transport import TOGETHER_MAX, Answers, Direct
from node.common.tasks import cancel_all
from node.protocol.model.ids import NodeId
from node.protocol.wire import DirectReply, DirectRequest

GATHER_S = 0.005
PATIENT_GATHER_S = 0.1
"""Replaces ``GATHER_S`` for queries that are not eager."""

type Query = DirectRequest[Any]


class _Group:
    def __init__(self) -> None:
        self.queries: set[Query] = set()
        self.closed = asyncio.Event()
        self.answers: asyncio.Task[Answers]
        self.again: dict[Query, asyncio.Task[DirectReply]] = {}
        """The queries missing from the peer's answer.
        Each is resent only once, even if several reads are waiting for it."""


class SharedQueries:
    """The queries of one kind to one peer."""

    def __init__(self, peers: Direct, to: NodeId, timeout_s: float, *, eager: bool = True) -> None:
        """Unless it is ``eager``, even the first query waits for an iteration of the event loop.
        That keeps together a batch of tasks that take the same steps. The queries that an answer
        omits then share a second request, because a busy peer may omit many."""
        self._eager = eager
        self._repeats = None if eager else SharedQueries(peers, to, timeout_s)
        self._peers = peers
        self._to = to
        self._timeout_s = timeout_s
        self._under_way = 0
        self._group: _Group | None = None
        """The newest group."""
        self._tasks: set[asyncio.Task[Any]] = set()

    async def query(self, query: Query) -> DirectReply:
        """Queries the peer. If the peer's combined answer omits this query, resends it alone within
        the remaining timeout."""
        if self._eager and not self._under_way:
            return await self._query_alone(query, self._timeout_s)
        loop = asyncio.get_running_loop()
        ends_at = loop.time() + self._timeout_s
        group = self._join(query)
        answers = await _result(group.answers)
        if query in answers:
            return answers[query]
        if self._repeats:
            return await self._repeats.query(query)
        if query not in group.again:
            left_s = max(0.0, ends_at - loop.time())
            group.again[query] = self._spawn(self._query_alone(query, left_s))
        return await _result(group.again[query])

    async def close(self) -> None:
        await cancel_all(self._tasks)
        if self._repeats:
            await self._repeats.close()

    def _join(self, query: Query) -> _Group:
        group = self._group
        if group is None or group.closed.is_set():
            self._group = group = _Group()
            group.answers = self._spawn(self._send(group))
        group.queries.add(query)
        if len(group.queries) == TOGETHER_MAX:
            group.closed.set()
        return group

    async def _send(self, group: _Group) -> Answers:
        gather_s = GATHER_S
        if not self._eager:
            gather_s = PATIENT_GATHER_S if self._under_way else 0.0
        timer = asyncio.get_running_loop().call_later(gather_s, group.closed.set)
        await group.closed.wait()
        timer.cancel()
        self._under_way += 1
        try:
            return await self._peers.query_batch(self._to, group.queries, timeout_s=self._timeout_s)
        finally:
            self._ended()

    async def _query_alone(self, query: Query, timeout_s: float) -> DirectReply:
        self._under_way += 1
        try:
            return await self._peers.request(self._to, query, timeout_s=timeout_s)
        finally:
            self._ended()

    def _spawn[T](self, request: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(request)
        self._tasks.add(task)
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # mark the exception as retrieved, as all readers may have left

    def _ended(self) -> None:
        self._under_way -= 1
        if self._group is not None:
            self._group.closed.set()


async def _result[T](request: asyncio.Task[T]) -> T:
    """Awaits a shared request. Cancelling one read does not cancel the request for the others."""
    await asyncio.wait([request])
    if request.cancelled():
        raise PeerUnreachable("this node is stopping")
    return request.result()
