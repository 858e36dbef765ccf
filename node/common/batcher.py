"""Submits concurrent writes in batches, so that they share journal transactions, envelopes and signatures on all nodes.

A write is submitted at once if the last batch is complete, so a lone push never waits. Otherwise it joins the next batch, which
starts when the last one completes, or ``WAIT_S`` after it started. This is Nagle's algorithm (RFC 896) with a time limit.
"""

import asyncio

WAIT_S = 0.05


class WriteBatch:
    """Writes that are submitted in one iteration of the event loop."""

    def __init__(self) -> None:
        self.open = 0
        """The number of writes that have no outcome yet."""
        self.left_at = 0.0
        self.leaves: asyncio.Event | None = None


class Batcher:
    def __init__(self) -> None:
        self._last = WriteBatch()
        self._next: WriteBatch | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def join(self) -> WriteBatch:
        """Returns when the write may be submitted. The caller calls ``ended`` when it has its outcome."""
        loop = asyncio.get_running_loop()
        if self._next is None:
            batch, due_at = WriteBatch(), self._last.left_at + WAIT_S
            if not self._last.open or loop.time() >= due_at:
                batch.open, batch.left_at, self._last = 1, loop.time(), batch
                return batch
            batch.leaves, self._next, self._timer = asyncio.Event(), batch, loop.call_at(due_at, self._leave)
        batch = self._next
        assert batch.leaves is not None
        batch.open += 1
        try:
            await batch.leaves.wait()
        except BaseException:
            self.ended(batch)
            raise
        return batch

    def ended(self, batch: WriteBatch) -> None:
        batch.open -= 1
        if not self._last.open:
            self._leave()

    def _leave(self) -> None:
        if (batch := self._next) is not None:
            assert batch.leaves is not None
            assert self._timer is not None
            self._timer.cancel()
            batch.left_at, self._last, self._next = asyncio.get_running_loop().time(), batch, None
            batch.leaves.set()
