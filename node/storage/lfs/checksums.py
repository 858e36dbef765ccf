"""Verifies a large file without computing its SHA-256 for every read.

Whenever a file's SHA-256 has been verified, the XXH3 checksum of the same bytes is noted in an
extended attribute of the file. Later reads compute only that checksum. It detects accidental
damage, but not a forgery by someone who can write to the data directory.

A note is a cache: it can prove that a file is intact, but never that it is damaged. So it is not
synced, and errors are ignored. It is renamed and deleted with its file, and releases that do not
know it are unaffected. Both hashes release the GIL. Call everything but the XXH3 in a thread.
"""

import os
import stat
from contextlib import suppress
from hashlib import sha256

from xxhash import xxh3_128

from node.protocol.model.lfs import LargeFile

ATTRIBUTE = "user.gitquorum.xxh3"
"""With its value, this fits into an inode of ext4 or XFS, so a note takes no block."""


class ChecksumPass:
    """One pass over a file's content. Without a note, it is a full check of the SHA-256."""

    def __init__(self, file: LargeFile, note: bytes = b"") -> None:
        self.is_full = not note
        self.size_bytes = 0
        self._file = file
        self._note = note
        self._sha256 = sha256()
        # The name is included, so that a file with another file's content and note does not pass.
        self._xxh3 = xxh3_128(file.sha256.encode())

    def update(self, piece: bytes | memoryview) -> None:
        self._xxh3.update(piece)
        if self.is_full:
            self._sha256.update(piece)
        self.size_bytes += len(piece)

    @property
    def checksum(self) -> bytes:
        return self._xxh3.digest()

    @property
    def passed(self) -> bool:
        if self.is_full:
            return self._sha256.hexdigest() == self._file.sha256
        return self.checksum == self._note


def read_note(descriptor: int) -> bytes:
    """Returns the noted checksum, or nothing."""
    if hasattr(os, "getxattr"):
        with suppress(OSError):
            return os.getxattr(descriptor, ATTRIBUTE)
    return b""


def write_note(descriptor: int, checksum: bytes) -> None:
    """Notes the checksum if the file system allows it. An empty checksum clears the note."""
    if not hasattr(os, "setxattr"):
        return
    with suppress(OSError):
        # The files are read-only, but setting an attribute needs write permission.
        mode = stat.S_IMODE(os.fstat(descriptor).st_mode)
        os.fchmod(descriptor, mode | stat.S_IWUSR)
        try:
            os.setxattr(descriptor, ATTRIBUTE, checksum)
        finally:
            os.fchmod(descriptor, mode & ~stat.S_IWUSR)
