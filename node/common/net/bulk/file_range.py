"""The part of a stored file that a pump has yet to send.

A ``Stored`` is in the page cache when it is queued, but may leave it while a slow client reads. A
transfer thread serves many transfers and must not wait for the disk, so other threads do that.
"""

import os
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from time import monotonic
from typing import cast

from node.common.ports.stored import Stored, read_cached

FRESH_S = 1.0
"""How long a range is assumed to stay in the page cache, where a read cannot find that out."""
DISK_THREADS_MAX = 16

_disk = ThreadPoolExecutor(DISK_THREADS_MAX, "transfer-disk")


class FileRange:
    """The unsent part of a ``Stored``. It has its own descriptor, as the file may be closed."""

    def __init__(self, stored: Stored) -> None:
        self.at = stored.at
        self._on_read = stored.on_read
        self._end = stored.at + stored.size
        self._file = stored.file
        self._fresh_until = monotonic() + FRESH_S
        self._loading: Future[bytes] | None = None
        self._descriptor: int | None = None
        with suppress(OSError, ValueError):  # the first use reports the failure
            self._descriptor = os.dup(stored.file.fileno())

    def __len__(self) -> int:
        return self._end - self.at

    @property
    def can_skip_copy(self) -> bool:
        """Whether ``send_to`` may be used, which would wait for the disk."""
        return self._on_read is None and self._loading is None and monotonic() < self._fresh_until

    def send_to(self, target: int, bytes_max: int) -> int:
        return os.sendfile(target, self.require_open(), self.at, min(len(self), bytes_max))

    def read(self, bytes_max: int, on_loaded: Callable[[], None]) -> bytes | None:
        """Returns ``None`` if the bytes must come from the disk.
        Any thread then calls ``on_loaded``, after which the next read returns them."""
        descriptor = self.require_open()
        size = min(len(self), bytes_max)
        if self._loading is None:
            content = self._read_cached(descriptor, size)
            if content is None:
                self._loading = _disk.submit(os.pread, descriptor, size, self.at)
                self._loading.add_done_callback(lambda _: on_loaded())
                return None
        elif self._loading.done():
            content = self._loading.result()
            self._loading = None
        else:
            return None
        if self._on_read is not None:
            self._on_read(content)
        return content

    def _read_cached(self, descriptor: int, size: int) -> bytes | None:
        try:
            # Nothing changes the buffer afterward, so a copy would only cost time.
            return cast(bytes | None, read_cached(descriptor, size, self.at))
        except NotImplementedError:
            is_fresh = monotonic() < self._fresh_until
            return os.pread(descriptor, size, self.at) if is_fresh else None

    def release(self) -> None:
        """Closes the descriptor as soon as no thread reads from it."""
        descriptor = self._descriptor
        if descriptor is None:
            return
        if self._loading is None:
            os.close(descriptor)
        else:
            self._loading.cancel()
            self._loading.add_done_callback(lambda _: os.close(descriptor))

    def require_open(self) -> int:
        if self._descriptor is None or self._file.closed:
            raise OSError("the file is not open")
        return self._descriptor
