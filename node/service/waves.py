"""The writes of a crowd are submitted in waves, so that they share journal transactions, envelopes and signatures on all nodes.

A write goes at once if the last wave has its outcomes: a lone push never waits. Otherwise it joins the next wave. That leaves
when the last one has ended, or ``WAIT_S`` after the last one left. This is Nagle's algorithm (RFC 896) with a time limit.
"""

import asyncio

WAIT_S = 0.05


class Wave:
    """Writes that are submitted in one turn of the loop."""

    def __init__(self) -> None:
        self.open = 0
        """Writes that have no outcome yet."""
        self.left_at = 0.0
        self.leaves: asyncio.Event | None = None


class Waves:
    """The waves of one node."""

    def __init__(self) -> None:
        self._last = Wave()
        self._next: Wave | None = None
        self._timer: asyncio.TimerHandle | None = None

    async def join(self) -> Wave:
        """Returns when the write may be submitted. The caller calls ``ended`` when it has its outcome."""
        loop = asyncio.get_running_loop()
        if self._next is None:
            wave, due_at = Wave(), self._last.left_at + WAIT_S
            if not self._last.open or loop.time() >= due_at:
                wave.open, wave.left_at, self._last = 1, loop.time(), wave
                return wave
            wave.leaves, self._next, self._timer = asyncio.Event(), wave, loop.call_at(due_at, self._leave)
        wave = self._next
        assert wave.leaves is not None
        wave.open += 1
        try:
            await wave.leaves.wait()
        except BaseException:
            self.ended(wave)
            raise
        return wave

    def ended(self, wave: Wave) -> None:
        wave.open -= 1
        if not self._last.open:
            self._leave()

    def _leave(self) -> None:
        if (wave := self._next) is not None:
            assert wave.leaves is not None
            assert self._timer is not None
            self._timer.cancel()
            wave.left_at, self._last, self._next = asyncio.get_running_loop().time(), wave, None
            wave.leaves.set()
