"""Treats Ctrl-C, SIGTERM and SIGHUP alike during a drill, and defers these signals while a fault is
being undone.

The module installs handlers. If it masked or ignored the signals instead, a node started meanwhile
would inherit that setting.
"""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any


class Interrupts:
    """A context manager that turns Ctrl-C, SIGTERM and SIGHUP into ``KeyboardInterrupt``.
    Works only in the main thread."""

    def __init__(self) -> None:
        self._held = 0
        self._came = False
        self._before: dict[signal.Signals, Any] = {}

    def __enter__(self) -> Interrupts:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            self._before[number] = signal.signal(number, self._on_signal)
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    @contextmanager
    def held(self) -> Iterator[None]:
        """Defers signals until the end of the block.
        A deferred signal is dropped if the block itself raises."""
        self._held += 1
        try:
            yield
        finally:
            self._held -= 1
        if self._came and not self._held:
            self._came = False
            raise KeyboardInterrupt

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if self._held:
            self._came = True
        else:
            raise KeyboardInterrupt
