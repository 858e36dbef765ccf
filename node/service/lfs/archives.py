"""Replaces the pointers in git's tar output with their large files, for
``repo edit --archive-lfs``.

Everything is streamed, so memory does not grow with the size of a file. A pointer is replaced only
if its file is listed by the repository, or by a relative that the client may read. If a listed file
cannot be read, the download fails.

The archive of a tree is rewritten here too, because git dates its members by the clock.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from tarfile import BLOCKSIZE, XGLTYPE, XHDTYPE, HeaderError, TarInfo

from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import ArchiveRefused, FetchFailed, TooSlow
from node.common.ports.stored import Stored, as_bytes
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import SIZES, LargeFile, file_named_by
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.access.authorizer import Access
from node.service.lfs.archive_formats import Form, Member, TarWriter, ZipWriter
from node.service.lfs.files import LargeFileService

ARCHIVES_MAX = 8
ARCHIVES_EACH_MAX = 4
ARCHIVES_WAITING_MAX = 64
ARCHIVE_WAIT_S = 20.0
BATCH_BYTES = 256 * 1024
"""How many bytes are compressed in each call into a worker thread."""
EXTENDED_BYTES_MAX = 1024**2
"""The maximum size of an extended tar header, which stores a long path or a link target."""
LEVEL = 1
"""The default level of compression. Most large files are compressed already."""

_SIZE_FIELD = slice(124, 136)
_CHECKSUM_FIELD = slice(148, 156)
_TIME_FIELD = slice(136, 148)
_TIME_S_MAX = 8**11 - 1


class LargeFileArchives:
    """Serves archives that contain large files.
    The caller checks the right to read the repository."""

    def __init__(self, access: Access, files: LargeFileService) -> None:
        self._access = access
        self._files = files
        self._limiter = ConcurrencyLimiter[str](
            "archives of folders or with large files",
            at_once=ARCHIVES_MAX,
            at_once_each=ARCHIVES_EACH_MAX,
            waiting=ARCHIVES_WAITING_MAX,
            wait_s=ARCHIVE_WAIT_S,
            each="client",
            charged=str,
        )

    def enabled(self, register: Register) -> bool:
        return self._access.state.repository(register.repository).archive_lfs

    async def filled(
        self,
        register: Register,
        tar: AsyncGenerator[bytes | Stored],
        form: Form,
        *,
        by: Credential,
        client: str,
        level: int = LEVEL,
        large_files: bool = True,
        modified_at: int | None = None,
    ) -> AsyncGenerator[bytes]:
        """Streams the archive, and closes ``tar``. May raise ``NodeError`` even after the first
        piece.

        Pointers are kept unless ``large_files`` is set. ``modified_at`` replaces the time of every
        member.
        """
        relatives: list[Register] | None = None

        async def find(name: Digest) -> LargeFile | None:
            nonlocal relatives
            if not large_files:
                return None
            if name in register.files:
                return register.files[name].file
            # Read the relatives only once: each read needs a majority.
            if relatives is None:
                relatives = await self._files.relatives.all_readable(register, by)
            for relative in relatives:
                if found := await self._files.relatives.among(relative, [name], by):
                    return found[name]
            return None

        writer = (
            ZipWriter(level) if form == "zip" else TarWriter(level if form == "tar.gz" else None)
        )
        batch = list[Member | bytes]()
        batch_bytes = 0
        parts = self._parts(Reader(tar), find, modified_at)
        async with aclosing(tar), self._limiter.turn(client), aclosing(parts):
            async for part in parts:
                batch.append(part)
                batch_bytes += len(part.headers if isinstance(part, Member) else part)
                if batch_bytes >= BATCH_BYTES:
                    piece = await asyncio.to_thread(writer.write, batch)
                    if piece:
                        yield piece
                    batch = []
                    batch_bytes = 0
            yield await asyncio.to_thread(lambda: writer.write(batch) + writer.finish())

    async def _parts(
        self,
        tar: Reader,
        find: Callable[[Digest], Awaitable[LargeFile | None]],
        modified_at: int | None,
    ) -> AsyncGenerator[Member | bytes]:
        """Yields each member, followed by the pieces of its content."""
        while member := await _next_member(tar, modified_at):
            size = member.info.size
            start = await tar.exactly(min(size, BATCH_BYTES))
            name = file_named_by(start) if size in SIZES else None
            file = await find(name) if name else None
            if file:
                yield _resized(member, file.size_bytes)
                async with aclosing(as_bytes(self._files.download(file, 0))) as pieces:
                    # Gzip's output can depend on the sizes of the pieces, which vary by source.
                    content = Reader(pieces)
                    for at in range(0, file.size_bytes, BATCH_BYTES):
                        yield await content.exactly(min(file.size_bytes - at, BATCH_BYTES))
                    await content.drain()
            else:
                yield member
                for at in range(0, size, BATCH_BYTES):
                    yield await tar.exactly(min(size - at, BATCH_BYTES)) if at else start
            await tar.exactly(-size % BLOCKSIZE)
        await tar.drain()


class Reader:
    """Reads exact numbers of bytes from git's output."""

    def __init__(self, pieces: AsyncIterator[bytes | Stored]) -> None:
        self._pieces = pieces
        self._held = bytearray()

    async def exactly(self, size: int) -> bytes:
        """Reads exactly ``size`` bytes. Raises ``FetchFailed`` if git's output ends too early."""
        while len(self._held) < size:
            piece = await anext(self._pieces, None)
            if piece is None:
                raise FetchFailed("the output of git archive ended early")
            if isinstance(piece, Stored) and piece.file.closed:
                raise TooSlow(
                    "the archive was read too slowly while other downloads were waiting; try again"
                )
            self._held += piece.read() if isinstance(piece, Stored) else piece
        taken = bytes(self._held[:size])
        del self._held[:size]
        return taken

    async def drain(self) -> None:
        """Skips the remaining output, so that an error is raised if git has failed."""
        async for _ in self._pieces:
            pass


async def _next_member(tar: Reader, modified_at: int | None) -> Member | None:
    """Reads the headers of one member, or returns ``None`` at the end.
    The global header is a member without content."""
    headers = b""
    extended = dict[str, str]()
    while True:
        block = await tar.exactly(BLOCKSIZE)
        if not any(block):
            return None
        if modified_at is not None:
            block = _with_field(block, _TIME_FIELD, b"%011o\0" % min(modified_at, _TIME_S_MAX))
        headers += block
        try:
            info = TarInfo.frombuf(block, "utf-8", "surrogateescape")
        except HeaderError as error:
            raise FetchFailed(f"git archive wrote an invalid header: {error}") from error
        if info.type in (XHDTYPE, XGLTYPE):
            if info.size > EXTENDED_BYTES_MAX:
                most = f"at most {EXTENDED_BYTES_MAX} bytes"
                raise ArchiveRefused(
                    f"a path or a link in this commit is too long for an archive ({most}): "
                    "clone it instead"
                )
            records = await tar.exactly(info.size + -info.size % BLOCKSIZE)
            headers = headers + records
            extended = _extended(records[: info.size])
            info.size = 0
            if info.type == XHDTYPE:
                continue
        info.name = extended.get("path", info.name)
        info.linkname = extended.get("linkpath", info.linkname)
        info.size = int(extended.get("size", info.size))
        info.pax_headers = extended
        return Member(info, headers)


def _extended(records: bytes) -> dict[str, str]:
    """Parses records of the form ``LENGTH KEY=VALUE``. See pax(1)."""
    found = {}
    while records:
        length = int(records.partition(b" ")[0])
        assignment = records[: length - 1].partition(b" ")[2]
        key, _, value = assignment.decode("utf-8", "surrogateescape").partition("=")
        found[key] = value
        records = records[length:]
    return found


def _resized(member: Member, size: int) -> Member:
    """Sets the member's size. A size of 8 GiB or more is written in binary, as in GNU tar."""
    value = b"%011o\0" % size if size < 8**11 else b"\x80" + size.to_bytes(11)
    header = _with_field(member.headers[-BLOCKSIZE:], _SIZE_FIELD, value)
    member.info.size = size
    return Member(member.info, member.headers[:-BLOCKSIZE] + header)


def _with_field(block: bytes, field: slice, value: bytes) -> bytes:
    """Replaces one field of a tar header, and updates the checksum."""
    header = bytearray(block)
    header[field] = value
    header[_CHECKSUM_FIELD] = b" " * 8
    header[_CHECKSUM_FIELD] = b"%07o\0" % sum(header)
    return bytes(header)
