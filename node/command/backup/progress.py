"""Progress reporting for work on many small items."""

import time

from node.command.output import Output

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
