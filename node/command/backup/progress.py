"""Progress reporting for work on many small items."""

import time
from collections.abc import Sequence

from node.command.output import Output

SHOWN_MAX = 10
EVERY_S = 2.0


class Progress:
    """Shows at most one line every ``EVERY_S`` seconds."""

    def __init__(self, output: Output) -> None:
        self._output = output
        self._reported_at = time.monotonic()

    def report(self, line: str) -> None:
        if time.monotonic() - self._reported_at >= EVERY_S:
            self._output.progress(line)
            self._reported_at = time.monotonic()


def megabytes(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:.1f} MB"


def some(items: Sequence[object]) -> str:
    """Names the first few items, and counts the others."""
    return ", ".join(map(str, items[:SHOWN_MAX])) + f" and {len(items) - SHOWN_MAX:,} more" * (len(items) > SHOWN_MAX)
