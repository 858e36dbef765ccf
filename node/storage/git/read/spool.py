"""Buffers bytes for several independent readers in an unnamed file, which leaves nothing behind
after a crash.

The bytes are sent from the page cache. If they have left it, a thread reads them first.
"""

import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import IO

from node.common.ports.errors import DiskRefused
from node.common.ports.stored import Stored
from node.storage.errors import refusal
from node.storage.files import write_all
from node.storage.page_cache import LOAD_BYTES, is_cached, load
from node.storage.threads import Threads


class DiskSpool:
    """Implements ``ports.Spool``."""

    def __init__(self, folder: Path, threads: Threads) -> None:
        self._folder = folder
        self._threads = threads
        self._file: IO[bytes] | None = None

    async def append(self, content: bytes) -> None:
        await self._threads.finish(self._append, content)

    def _append(self, content: bytes) -> None:
        if self._file is None:
            # The file stays open until ``close`` is called.
            self._file = tempfile.TemporaryFile(dir=self._folder, buffering=0)  # noqa: SIM115
        write_all(self._file.fileno(), content)

    async def read(self, at: int, size: int) -> bytes | Stored:
        """Reads bytes. The spool may be closed meanwhile, so a thread gets its own descriptor."""
        assert self._file is not None, "nothing was appended"
        file = self._file
        if not is_cached(file.fileno(), at, size):
            if size <= LOAD_BYTES:
                return await self._in_thread(file, lambda own: os.pread(own, size, at))
            await self._in_thread(file, lambda own: load(own, at, size))
        return Stored(file, at, size)

    async def _in_thread[T](self, file: IO[bytes], read: Callable[[int], T]) -> T:
        try:
            own = os.fdopen(os.dup(file.fileno()), "rb", buffering=0)
        except OSError as error:
            raise refusal(error) from error

        def read_and_close() -> T:
            with own:
                return read(own.fileno())

        with own:  # in case no thread takes the work
            return await self._threads.finish(read_and_close)

    def close(self) -> None:
        """The last descriptor is closed in a thread, because that frees the file's pages."""
        file = self._file
        self._file = None
        if file is None:
            return
        try:
            last = os.dup(file.fileno())
        except OSError:
            return
        finally:
            file.close()
        try:
            self._threads.submit(os.close, last)
        except DiskRefused:  # this node is stopping
            os.close(last)
