"""Connects a waiting write with its client. The transport asks what the write waits for, and
reports if the client leaves.

Leaving ends only a wait that is safe to end: for a slot, for the check or the copy of a pack, or in
the coordinator's queue. A delegated request is recalled, and a proposed one runs to its outcome. A
withdrawn request is aborted like any other, so a repeat of it that reaches another node is simply
the only copy (D4).
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

from node.cluster.peers.outages import current_patience


class ClientLeft(Exception):
    """The client has left, and nothing was written.
    It is not a ``NodeError``, because no one is there to hear a refusal."""


class ClientWait:
    """What one write is waiting for, and whether its client is still there."""

    def __init__(self) -> None:
        self.left = False
        self._what: Callable[[], str] = lambda: "this node"
        self._end: Callable[[], object] = lambda: None

    @property
    def what(self) -> str:
        """A phrase such as "the vote of node-2"."""
        patience = current_patience()
        return patience.awaited if patience and patience.awaited else self._what()

    def leave(self) -> None:
        """Reports that the client has left."""
        if not self.left:
            self.left = True
            self._end()

    def require_client(self) -> None:
        if self.left:
            raise ClientLeft

    @contextmanager
    def on(
        self, what: str | Callable[[], str], end: Callable[[], object] | None = None
    ) -> Iterator[None]:
        """Describes the wait within the context.
        ``end`` is called if the client leaves meanwhile."""
        before = self._what, self._end
        self._what = (lambda: what) if isinstance(what, str) else what
        self._end = end or self._end
        try:
            yield
        finally:
            self._what, self._end = before

    @asynccontextmanager
    async def interruptible(self, what: str) -> AsyncIterator[None]:
        """Like ``on``, for a step that is safe to cancel. Raises ``ClientLeft``."""
        self.require_client()
        try:
            async with asyncio.timeout(None) as step:
                with self.on(what, lambda: step.reschedule(0)):
                    yield
        except TimeoutError:
            if step.expired():
                raise ClientLeft from None
            raise
