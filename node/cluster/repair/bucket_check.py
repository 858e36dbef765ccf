"""Verifies a repository's large files in the bucket, at an operator's request.

Every node looks up all the files. The voters share the reading, so that ``gitquorum verify``
downloads each file only once.
"""

from contextlib import aclosing

from node.cluster.replica.transfer.availability import FileAvailability
from node.common.ports.errors import BucketFailed
from node.common.ports.object_checker import Spend
from node.protocol.model.ids import NodeId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register


async def lost_in_bucket(
    availability: FileAvailability, register: Register, me: NodeId, spend: Spend
) -> list[LargeFile]:
    """Returns the files that are absent or damaged. Raises ``BucketFailed``."""
    bucket = availability.in_bucket
    files = [each.file for each in register.files.values() if each.file.upload]
    found = await availability.check(register, files)
    if found.unknown:
        raise BucketFailed(f"a large file was not checked: {found.reason}")

    voters = sorted(register.voters.nodes)
    for file in files:
        is_mine = voters[int(file.sha256[:8], 16) % len(voters)] == me
        # A damaged file is read again, because an operator may have restored it.
        if bucket.is_damaged(file) or (is_mine and file not in found.lost):
            try:
                async with aclosing(bucket.read(file, 0)) as pieces:
                    async for piece in pieces:
                        await spend(len(piece))
            except BucketFailed:
                if not bucket.is_damaged(file):
                    raise
                found.lost.add(file)
            else:
                found.lost.discard(file)
    return [file for file in files if file in found.lost]
