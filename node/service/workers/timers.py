"""Calls a function if a block takes too long.

Most blocks end in time. So one thread watches all of them, and only a late call gets a thread.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf


@dataclass(slots=True, eq=False)
class _Timer:
    due_at: float
    call: Callable[[], object]
    thread: threading.Thread | None = None


class Timers:
    def __init__(self) -> None:
        self._waiting: set[_Timer] = set()
        self._changed = threading.Condition()
        self._wakes_at = inf
        threading.Thread(target=self._watch, name="timers", daemon=True).start()

    @contextmanager
    def after(self, delay_s: float, call: Callable[[], object]) -> Iterator[None]:
        """Calls the function in another thread if the block takes longer than ``delay_s``.
        A call that has begun ends before the block does."""
        timer = _Timer(time.monotonic() + delay_s, call)
        with self._changed:
            self._waiting.add(timer)
            if timer.due_at < self._wakes_at:
                self._wakes_at = timer.due_at
                self._changed.notify()
        try:
            yield
        finally:
            with self._changed:
                self._waiting.discard(timer)
            if timer.thread:
                timer.thread.join()

    def _watch(self) -> None:
        with self._changed:
            while True:
                now = time.monotonic()
                if now >= self._wakes_at:
                    self._start_due(now)
                    self._wakes_at = min((timer.due_at for timer in self._waiting), default=inf)
                self._changed.wait(None if self._wakes_at == inf else self._wakes_at - now)

    def _start_due(self, now: float) -> None:
        for timer in [each for each in self._waiting if each.due_at <= now]:
            self._waiting.remove(timer)
            thread = threading.Thread(target=timer.call)
            # If the process lacks the memory for a thread, later timers must still work.
            with suppress(RuntimeError):
                thread.start()
                timer.thread = thread
