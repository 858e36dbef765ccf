"""Chooses and reads the part of a large file that a request asks for, on all routes that serve one.

A range is verified before it is sent. In a whole download, a node may notice damage only at the
end, and then breaks it off. The client has received the damaged bytes by then, so it must not be
allowed to add the missing end to them (L9).
"""

from collections.abc import Mapping
from functools import partial

from api.lfs.problems import lfs_problem
from api.ranges import Part, Pieces, part_of
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.service.lfs.files import LargeFileService


async def part_to_send(
    files: LargeFileService,
    register: Register,
    file: LargeFile,
    method: str,
    headers: Mapping[bytes, bytes],
) -> Part:
    """Raises ``Problem`` or ``NodeError``."""
    etag = f'"{file.sha256}"'
    part = part_of(headers, file.size_bytes, etag)
    whole = part_of({}, file.size_bytes, etag)
    if method == "HEAD" or part != whole:
        # These responses would succeed without a read that verifies the file.
        await files.availability.require(register, file)
    if method != "HEAD" and not part.is_whole:
        # This may find the damage that an interrupted download has already received.
        await files.ranges.checksums(file, partial(files.download, file))

    if not _resumes(part) or not await files.availability.was_damaged(register, file):
        return part
    # These clients discard what they have if they get the whole file. wget does not: it skips as
    # many bytes as it has. It also takes 416 for success.
    if b"if-range" in headers or headers.get(b"user-agent", b"").startswith(b"git-lfs/"):
        return whole
    raise lfs_problem("not-resumable")


def content_of(files: LargeFileService, file: LargeFile, part: Part) -> Pieces:
    """The iterator raises ``NodeError``."""
    return part.read(files.ranges, file, partial(files.download, file))


def _resumes(part: Part) -> bool:
    return part.first > 0 and part.end == part.size_bytes
