"""The part of a stored file that a pump has yet to send."""

import os
from contextlib import suppress

from node.ports.stored import Stored


class FileRange:
    """The unsent part of a ``Stored``. It has its own descriptor, as the file may be closed."""

    def __init__(self, stored: Stored) -> None:
        self.at = stored.at
        self.on_read = stored.on_read
        self._end = stored.at + stored.size
        self._file = stored.file
        self._descriptor: int | None = None
        with suppress(OSError, ValueError):  # the first use reports the failure
            self._descriptor = os.dup(stored.file.fileno())

    def __len__(self) -> int:
        return self._end - self.at

    def read(self, bytes_max: int) -> bytes:
        content = os.pread(self.require_open(), min(len(self), bytes_max), self.at)
        if self.on_read is not None:
            self.on_read(content)
        return content

    def send_to(self, target: int, bytes_max: int) -> int:
        return os.sendfile(target, self.require_open(), self.at, min(len(self), bytes_max))

    def release(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)

    def require_open(self) -> int:
        if self._descriptor is None or self._file.closed:
            raise OSError("the file is not open")
        return self._descriptor
