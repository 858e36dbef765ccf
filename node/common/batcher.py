"""Submits concurrent writes in batches, so that they share journal transactions, envelopes and
signatures on all nodes.

A write is submitted at once if the last batch is complete, so a lone push never waits. So are the
writes that arrive in the same iteration of the event loop. Any other joins the next batch, which
starts when the last batch completes or has run for ``WAIT_S``. This is Nagle's algorithm (RFC 896)
with a time limit.
"""

import asyncio

WAIT_S = 0.05


class WriteBatch:
    """Writes that are submitted in one iteration of the event loop."""

    def __init__(self) -> None:
        self.open = 0
        """The number of writes in this batch that are still pending."""
        self.released_at = 0.0
        self.released: asyncio.Event | None = None
        self.is_sealed = False
        """Whether the iteration in which the batch began has ended."""

    def seal(self) -> None:
        self.is_sealed = True


class Batcher:
    def __init__(self) -> None:
        self._last = WriteBatch()
        self._next: WriteBatch | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def join(self) -> WriteBatch:
        """Returns when the write may be submitted.
        The caller must call ``ended`` once the write has an outcome."""
        loop = asyncio.get_running_loop()
        if self._last.open and not self._last.is_sealed:
            self._last.open += 1
            return self._last
        if self._next is None:
            batch = WriteBatch()
            due_at = self._last.released_at + WAIT_S
            if not self._last.open or loop.time() >= due_at:
                batch.open = 1
                self._begin(batch)
                return batch
            batch.released = asyncio.Event()
            self._timer = loop.call_at(due_at, self._release_next)
            self._next = batch
        batch = self._next
        assert batch.released is not None
        batch.open += 1
        try:
            await batch.released.wait()
        except BaseException:
            self.ended(batch)
            raise
        return batch

    def ended(self, batch: WriteBatch) -> None:
        batch.open -= 1
        if not self._last.open:
            self._release_next()

    def _release_next(self) -> None:
        if (batch := self._next) is not None:
            assert batch.released is not None
            assert self._timer is not None
            self._timer.cancel()
            self._next = None
            batch.released.set()
            self._begin(batch)

    def _begin(self, batch: WriteBatch) -> None:
        loop = asyncio.get_running_loop()
        batch.released_at = loop.time()
        self._last = batch
        loop.call_soon(batch.seal)
