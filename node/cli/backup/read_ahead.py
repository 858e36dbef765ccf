"""Keeps a download from a node going while its reader waits for a slow or failing store.

A node drops a client that stops reading. So whenever the reader pauses, a thread reads on slowly,
into a temporary file. A store that keeps up needs no such file, and a slower one needs at most the
size of the download.
"""

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from io import BytesIO
from tempfile import SpooledTemporaryFile

from node.cli.client.disk_map import temporary_writes
from node.cli.client.rest import BLOCK_BYTES

PAUSE_S = 0.5
"""One block is read in each such period. The node sees progress only when TCP's window opens, which
can take a few megabytes."""
IN_MEMORY_BYTES_MAX = 1024**2

Read = Callable[[int], bytes]


@contextmanager
def reading_ahead(read: Read, size_bytes: int) -> Iterator[Read]:
    """Yields a replacement for ``read``, which may return fewer bytes than were requested.
    ``size_bytes`` is the expected size. Reading one more byte shows whether the body is longer."""
    if size_bytes <= IN_MEMORY_BYTES_MAX:
        yield BytesIO(read(size_bytes + 1)).read
        return
    download = _Download(read)
    try:
        yield download.read
    finally:
        download.close()


class _Download:
    def __init__(self, read: Read) -> None:
        self._read = read
        self._lock = threading.Lock()
        self._ahead = SpooledTemporaryFile(IN_MEMORY_BYTES_MAX)  # noqa: SIM115
        self._is_idle = True
        self._failure: Exception | None = None
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._keep_going, name="read-ahead", daemon=True)
        self._thread.start()

    def read(self, size: int) -> bytes:
        with self._lock:
            if self._failure:
                raise self._failure
            with temporary_writes():
                piece = self._ahead.read(size)
                if piece:
                    return piece
                if self._ahead.tell():
                    self._ahead.seek(0)
                    self._ahead.truncate()
            self._is_idle = False
            return self._read(size)

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        with suppress(OSError):  # closing repeats a write that has failed
            self._ahead.close()

    def _keep_going(self) -> None:
        while not self._closed.wait(PAUSE_S):
            with self._lock:
                try:
                    if self._is_idle:
                        self._append(self._read(BLOCK_BYTES))
                except Exception as error:
                    self._failure = error
                    return
                self._is_idle = True

    def _append(self, piece: bytes) -> None:
        with temporary_writes():
            position = self._ahead.tell()
            self._ahead.seek(0, os.SEEK_END)
            self._ahead.write(piece)
            self._ahead.seek(position)
