"""Logs one JSON object per line to standard error, including the log records of libraries.

No request fails because of the log (W4): a line that cannot be written is dropped and counted.
``Throttle`` limits the lines that a client can cause. The lines of each library are limited too.
"""

import asyncio
import logging
import os
import sys
import threading
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO, cast

import structlog
from structlog.typing import EventDict, Processor

FILE_BYTES_MAX = 16 * 1024**2
"""A log file that grows beyond this size is renamed with the suffix ``.1``, replacing the previous
such file."""

LINES_PER_S = 20

log = structlog.get_logger()
_json = structlog.processors.JSONRenderer()


@dataclass(slots=True)
class Tally:
    """The log statistics that the metrics report."""

    fault_at: float = 0.0
    """When the last error with a traceback was logged.
    Every such error is a bug in this program."""
    dropped: int = 0


TALLY = Tally()
"""A process-wide singleton, like the log itself."""


def configure(level: str = "info", file: Path | None = None) -> None:
    """Call this at process start, before any logging. With ``file``, all output goes there.
    Raises ``OSError``."""
    number = logging.getLevelNamesMapping()[level.upper()]
    output = cast(TextIO, _Output(file))
    shared: list[Processor] = [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
        _note_fault,
    ]
    structlog.configure(
        processors=[*shared, _json],
        wrapper_class=structlog.make_filtering_bound_logger(number),
        logger_factory=structlog.WriteLoggerFactory(file=output),
        cache_logger_on_first_use=True,
    )
    handler = logging.StreamHandler(output)
    handler.addFilter(_LibraryThrottle())
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=[*shared, structlog.stdlib.add_logger_name],
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, _json],
        )
    )
    logging.basicConfig(level=max(number, logging.WARNING), handlers=[handler], force=True)


def _note_fault(logger: object, method: str, line: EventDict) -> EventDict:
    if "exception" in line and line["level"] in ("error", "critical"):
        TALLY.fault_at = time.time()
    return line


class Throttle:
    """Allows ``LINES_PER_S`` log lines of one kind per second, and then logs the number of dropped
    lines."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._lines = 0
        self._ends_at = float("-inf")

    def admits(self) -> bool:
        loop = asyncio.get_running_loop()
        if self._lines <= LINES_PER_S and loop.time() >= self._ends_at:
            self._lines = 0
            self._ends_at = loop.time() + 1
        self._lines += 1
        if self._lines == LINES_PER_S + 1:
            loop.call_at(self._ends_at, self._sum_up)
        return self._lines <= LINES_PER_S

    def _sum_up(self) -> None:
        left_out = self._lines - LINES_PER_S
        self._lines = 0
        _report_left_out(self._kind, left_out)


class _LibraryThrottle(logging.Filter):
    """Does for each library what ``Throttle`` does, but in any thread and without an event loop.
    Without free descriptors, asyncio alone logs a thousand tracebacks in a second."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.RLock()  # a finalizer may log at any moment
        self._lines: Counter[str] = Counter()
        self._ends_at = float("-inf")

    def filter(self, record: logging.LogRecord) -> bool:
        library = record.name.partition(".")[0]
        with self._lock:
            if time.monotonic() >= self._ends_at:
                self._sum_up()
                self._ends_at = time.monotonic() + 1
            self._lines[library] += 1
            lines = self._lines[library]
            if lines == LINES_PER_S + 1:
                timer = threading.Timer(self._ends_at - time.monotonic(), self._sum_up)
                timer.daemon = True
                with suppress(RuntimeError):  # without a thread, the next record sums up
                    timer.start()
        return lines <= LINES_PER_S

    def _sum_up(self) -> None:
        with self._lock:
            if time.monotonic() < self._ends_at:  # a record came before the timer
                return
            counted = self._lines
            self._lines = Counter()
        for library, lines in counted.items():
            if lines > LINES_PER_S:
                _report_left_out(library, lines - LINES_PER_S)


def _report_left_out(kind: str, count: int) -> None:
    TALLY.dropped += count
    log.warning("lines left out", kind=kind, count=count)


class _Output:
    """Unbuffered standard error.
    A buffer could retain half a line while the disk is full, and write it later."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._bytes = 0 if file is None else _redirect(file)
        self._lock = threading.Lock()
        self._torn = False

    def write(self, line: str) -> None:
        with self._lock:
            data = (b"\n" if self._torn else b"") + line.encode()
            try:
                if self._file is not None and not os.fstat(sys.stderr.fileno()).st_nlink:
                    # The file was deleted.
                    self._bytes = _redirect(self._file)
                while data:
                    written = os.write(sys.stderr.fileno(), data)
                    data = data[written:]
                    self._bytes = self._bytes + written
                    self._torn = bool(data)
            except OSError:
                TALLY.dropped += 1
            if self._file is not None and self._bytes > FILE_BYTES_MAX:
                self._rotate(self._file)

    def flush(self) -> None:
        """Does nothing, because there is no buffer."""

    def _rotate(self, file: Path) -> None:
        """Rotates the file.
        If that fails, it is retried once the file has grown by another ``FILE_BYTES_MAX``."""
        self._bytes = 0
        with suppress(OSError):
            if file.exists():
                file.replace(file.with_name(f"{file.name}.1"))
            _redirect(file)


def _redirect(file: Path) -> int:
    """Redirects stdout and stderr, including Python's crash output, to the file.
    Returns the size of the file."""
    with open(file, "ab") as opened:
        for stream in (sys.stdout, sys.stderr):
            os.dup2(opened.fileno(), stream.fileno())
        return opened.tell()
