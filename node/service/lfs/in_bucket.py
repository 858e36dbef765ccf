"""Uploads large files to a bucket, and prunes it.
The node proxies and hashes the bytes, so clients need no access to the bucket."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass

from node.cluster.peers.nodes import Nodes
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.transfer.file_copies import checked
from node.common.jobs import Periodic, ignore
from node.common.ports.errors import (
    BucketFailed,
    FileRefused,
    ReadUnavailable,
    TransportError,
)
from node.common.ports.large_files import Bucket
from node.config import Config
from node.protocol.messages import UploadPage, Uploads
from node.protocol.model.ids import NodeId
from node.protocol.model.lfs import LargeFile
from node.records.catalog.restoration import awaits_takeover, held_back

UNNAMED_MS = 86_400_000
"""The minimum age for pruning.
A newer file may belong to an upload whose change has not been committed yet."""
QUERY_TIMEOUT_S = 10.0
ROUNDS_MAX = 5
CHECK_S = 30.0
"""The interval between checks of the bucket while it works."""
RECHECK_S = 5.0
"""The interval between checks while the bucket is failing."""


async def put(
    bucket: Bucket, file: LargeFile, pieces: AsyncIterator[bytes], config: Config
) -> None:
    """Upload a file to the bucket. Give up if the bucket accepts no data for ``body_timeout_s``."""
    clock = asyncio.get_running_loop().time

    async def paced() -> AsyncIterator[bytes]:
        async for piece in checked(file, pieces):
            stall.reschedule(clock() + config.body_timeout_s)
            yield piece
            stall.reschedule(None)

    try:
        async with asyncio.timeout(None) as stall:
            await bucket.put(file, paced())
    except TimeoutError:
        raise BucketFailed(f"the bucket accepted no data for {config.body_timeout_s:g} s") from None
    if not bucket.verifies:
        await _read_back(bucket, file)


async def _read_back(bucket: Bucket, file: LargeFile) -> None:
    """Verify an upload, since some stores (SeaweedFS) ignore checksums.
    A corrupt file is never recorded, and gets pruned."""
    try:
        async with aclosing(bucket.read(file, 0)) as pieces:
            async for _ in checked(file, pieces):
                pass
    except FileRefused as error:
        raise BucketFailed("the file stored in the bucket differs from the upload") from error


async def named(config: Config, storage: Storage, nodes: Nodes, prefix: str) -> UploadPage:
    """Return the upload IDs of the files that are listed in this node's journal.
    Raises ``NodeError``."""
    journal = storage.journal
    before = _generation(config, storage, prefix)
    found = await journal.integrity.named_files(prefix)
    uploads = tuple({file.upload for file in (*found.listed, *found.accepted) if file.upload})
    generation = f"{before} {_generation(config, storage, prefix)}"
    return (
        UploadPage(uploads, nodes.version, generation) if nodes.from_list else UploadPage(uploads)
    )


def _generation(config: Config, storage: Storage, prefix: str) -> str:
    storage.fence.check()
    if storage.fence.restoring:
        raise ReadUnavailable(f"{config.me} is still restoring its repositories")
    epoch = storage.journal.epochs.epoch
    removed = storage.journal.files_removed.get(prefix, 0)
    return f"{epoch.incarnation}.{epoch.boot}.{epoch.boot_id}.{removed}"


def bucket_check(bucket: Bucket) -> Periodic:
    """Lets /health also report keys that are revoked after startup."""
    return Periodic(
        "bucket_check",
        bucket.check,
        first_s=0,
        every_s=lambda: RECHECK_S if bucket.problem else CHECK_S,
        expected=BucketFailed,
        on_error=ignore,
    )


@dataclass(frozen=True, slots=True)
class BucketUpkeep:
    """Prunes this node's bucket, if it has one."""

    env: Environment
    storage: Storage
    cluster: ClusterView
    bucket: Bucket | None

    async def prune(self, prefix: str, *, delete: bool) -> list[LargeFile]:
        """Returns the ``unneeded`` files with this prefix.
        Raises ``ReadUnavailable``, ``BucketFailed`` or ``FileRefused``."""
        if self.bucket is None:
            raise FileRefused(
                "nothing to prune: this node has no lfs_store, "
                "and large files on disk are removed automatically"
            )
        if delete:
            await self.cluster.catalog.refresh()
            if awaits_takeover(self.cluster.catalog.lists):
                raise FileRefused(held_back("no file is deleted"))
        found = await unneeded(self.env, self.storage, self.cluster, self.bucket, prefix)
        for file in found if delete else ():
            await self.bucket.delete(file)
        return found


async def unneeded(
    env: Environment, storage: Storage, cluster: ClusterView, bucket: Bucket, prefix: str
) -> list[LargeFile]:
    """Return the bucket's old, unreferenced files. All nodes are queried twice, because a fork or a
    move can copy a file's entry to a node that has already answered.

    Between the two rounds of queries, every needed file is listed by at least one node. In the
    second round, that node either still lists the file, or reports a new generation. A new
    generation triggers another round."""
    now_ms = (await env.clock.confirmed()).earliest_ms
    old = [file async for file in bucket.older(prefix, now_ms - UNNAMED_MS)]
    before = None
    for _ in range(ROUNDS_MAX):
        if not old:
            return []
        version = cluster.nodes.version
        pages = await _query_all(env.config, storage, cluster, prefix)
        needed = {upload for page in pages.values() for upload in page.named}
        old = [file for file in old if file.upload not in needed]
        state = {node: (page.nodes_version, page.generation) for node, page in pages.items()}
        if state == before and all((page.nodes_version or 0) == version for page in pages.values()):
            return old
        before = state
    raise ReadUnavailable(
        "nothing was pruned because large files or nodes keep changing; try again later"
    )


async def _query_all(
    config: Config, storage: Storage, cluster: ClusterView, prefix: str
) -> dict[NodeId, UploadPage]:
    pages = {config.me: await named(config, storage, cluster.nodes, prefix)}
    for peer in cluster.nodes.others:
        try:
            pages[peer] = await cluster.peers.request(
                peer, Uploads(prefix), timeout_s=QUERY_TIMEOUT_S
            )
        except TransportError as error:
            raise ReadUnavailable(
                f"cannot prune: {peer} did not report which files it needs: {error}"
            ) from error
    return pages
