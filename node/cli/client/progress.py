"""How a long operation reports its progress. The caller decides where the lines go."""

import time
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Protocol


class Reporter(Protocol):
    """Receives lines for people to read. Several threads may call it at once."""

    def progress(self, line: str) -> None: ...

    def warning(self, line: str) -> None: ...

    def waiting(self, line: str) -> AbstractContextManager[None]:
        """Encloses a step that has no progress of its own to report."""


class Silent:
    """A reporter that discards every line."""

    def progress(self, line: str) -> None:
        pass

    def warning(self, line: str) -> None:
        pass

    def waiting(self, line: str) -> AbstractContextManager[None]:
        return nullcontext()


_reporters: list[Reporter] = [Silent()]


@contextmanager
def reporting_requests_to(reporter: Reporter) -> Iterator[None]:
    """In this context, the requests of all threads report their repeats and the renames they
    follow."""
    _reporters.append(reporter)
    try:
        yield
    finally:
        _reporters.pop()


def request_reporter() -> Reporter:
    return _reporters[-1]


class Progress:
    """Shows at most one line of progress every ``every_s`` seconds."""

    def __init__(self, reporter: Reporter, every_s: float = 2.0) -> None:
        self._reporter = reporter
        self._every_s = every_s
        self._reported_at = time.monotonic()

    def report(self, line: str) -> None:
        if time.monotonic() - self._reported_at >= self._every_s:
            self._reporter.progress(line)
            self._reported_at = time.monotonic()


def announce(statement: Iterable[str], reporter: Reporter) -> None:
    for line in statement:
        reporter.progress(line)
