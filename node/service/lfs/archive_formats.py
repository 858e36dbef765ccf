"""Writes an archive as a stream, from the members of git's tar output.
The calls block, because they compress data."""

import stat
import time
import zipfile
import zlib
from collections.abc import Iterable
from dataclasses import dataclass
from tarfile import BLOCKSIZE, RECORDSIZE, XGLTYPE, TarInfo
from typing import IO, Literal, cast

from node.common.ports.errors import ArchiveRefused

Form = Literal["tar", "tar.gz", "zip"]

ZIP_MEMBERS_MAX = 200_000
"""Limits the member list of a zip file, which is written last and stays in memory until then."""
ZIP_NAMES_BYTES_MAX = 32 * 1024**2
"""The maximum total size of the names in that list."""
_ZIP_FIRST_S = 315_532_800
"""The earliest time that a zip file can express, in 1980."""
_ZIP_LAST_S = 4_354_819_198
"""The latest time that a zip file can express, in 2107."""
_GZIP_WINDOW_BITS = 31


@dataclass(frozen=True, slots=True)
class Member:
    """The header of a file, folder or link in an archive.
    The content follows in separate chunks."""

    info: TarInfo
    headers: bytes
    """The member's tar headers, including the extended ones."""


class TarWriter:
    """Writes a tar archive, and copies git's headers unchanged.
    If ``level`` is given, the archive is compressed with gzip."""

    def __init__(self, level: int | None) -> None:
        self._gzip = None if level is None else zlib.compressobj(level, wbits=_GZIP_WINDOW_BITS)
        self._size_bytes = 0

    def write(self, parts: Iterable[Member | bytes]) -> bytes:
        """Returns the next bytes of the archive."""
        written = bytearray()
        for part in parts:
            if isinstance(part, Member):
                written += bytes(-(self._size_bytes + len(written)) % BLOCKSIZE) + part.headers
            else:
                written += part
        self._size_bytes += len(written)
        return self._gzip.compress(written) if self._gzip else bytes(written)

    def finish(self) -> bytes:
        end_bytes = -self._size_bytes % BLOCKSIZE + 2 * BLOCKSIZE
        last = self.write([bytes(end_bytes + -(self._size_bytes + end_bytes) % RECORDSIZE)])
        return last + self._gzip.flush() if self._gzip else last


class ZipWriter:
    """Writes a zip file with git's modes and links, and with the commit's ID as its comment."""

    def __init__(self, level: int) -> None:
        self._level = level
        self._output = _Output()
        self._zip = zipfile.ZipFile(cast(IO[bytes], self._output), "w")
        self._content: IO[bytes] | None = None
        self._names_bytes = 0

    def write(self, parts: Iterable[Member | bytes]) -> bytes:
        """Returns the next bytes of the archive.
        Raises ``ArchiveRefused`` if a zip file cannot hold the members."""
        for part in parts:
            if isinstance(part, Member):
                self._begin(part.info)
            else:
                assert self._content is not None, "content follows its member"
                self._content.write(part)
        return self._output.take()

    def finish(self) -> bytes:
        self._end_member()
        self._zip.close()
        return self._output.take()

    def _begin(self, member: TarInfo) -> None:
        self._end_member()
        if member.type == XGLTYPE:
            self._zip.comment = member.pax_headers.get("comment", "").encode()
            return
        name_bytes = len(_raw(member.name)) + 1
        self._names_bytes += name_bytes
        if (
            len(self._zip.filelist) >= ZIP_MEMBERS_MAX
            or self._names_bytes > ZIP_NAMES_BYTES_MAX
            or name_bytes >= 2**16
        ):
            most = (
                f"{ZIP_MEMBERS_MAX:,} files, {ZIP_NAMES_BYTES_MAX >> 20} MiB of paths, 64 KiB each"
            )
            raise ArchiveRefused(
                f"the list of files is too large for a zip file (at most {most}): "
                "download the tar.gz instead"
            )

        name = member.name.rstrip("/")
        if member.isdir():
            name += "/"
            mode = stat.S_IFDIR | (member.mode & 0o755)
        elif member.issym():
            mode = stat.S_IFLNK | 0o777
        else:
            mode = stat.S_IFREG | (member.mode & 0o755)
        at = time.gmtime(min(max(member.mtime, _ZIP_FIRST_S), _ZIP_LAST_S))
        info = _ZipMember(name, at[:6])
        info.external_attr = mode << 16
        info.file_size = member.size  # zipfile chooses the 64-bit format by this size
        if member.size and self._level:
            info.compress_type = zipfile.ZIP_DEFLATED
            info.compress_level = self._level
        self._content = self._zip.open(info, "w")
        self._content.write(_raw(member.linkname))

    def _end_member(self) -> None:
        if self._content is not None:
            self._content.close()
            self._content = None

    def __del__(self) -> None:
        """Prevents ``ZipFile`` from raising during garbage collection if an abandoned download left
        a member open."""
        self._end_member()


class _ZipMember(zipfile.ZipInfo):
    """A zip member whose name is stored unchanged even if it is invalid UTF-8, as in git."""

    __slots__ = ()
    _IS_UTF_8 = 0x800

    def _encodeFilenameFlags(self) -> tuple[bytes, int]:
        flags = self.flag_bits & ~self._IS_UTF_8  # zipfile sets it for every member
        try:
            name = self.filename.encode()
        except UnicodeEncodeError:
            return _raw(self.filename), flags
        return name, flags if name.isascii() else flags | self._IS_UTF_8


class _Output:
    """Collects the output of ``ZipFile``.
    It is not seekable, so each member's size and checksum follow its content."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def write(self, piece: bytes) -> int:
        self._pieces.append(piece)
        return len(piece)

    def flush(self) -> None:
        """Does nothing, because ``take`` returns everything that was written."""

    def take(self) -> bytes:
        pieces = self._pieces
        self._pieces = []
        return b"".join(pieces)


def _raw(name: str) -> bytes:
    return name.encode("utf-8", "surrogateescape")
