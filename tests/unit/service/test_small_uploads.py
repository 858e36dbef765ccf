"""Tests concurrent uploads of small files.
Three nodes run in one process with a simulated clock."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator

import pytest

from node.common.ports.errors import DiskFull, FileRefused
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import DownloadFile, StageFile, StoreFiles
from node.records.access.rules import Credential
from node.service.lfs.small_uploads import GROUP_BYTES_MAX, SMALL_BYTES_MAX
from tests.support.in_process.runtime import A, B, C, one_repository, simulated, stream
from tests.support.values.lfs import download, file_of, upload

FILES = [b"%d" % number * 100 for number in range(8)]


def recorded(cluster) -> list[object]:
    messages = []
    cluster.network.rule = lambda sender, to, message: messages.append(message) or 0.001
    return messages


def copies(cluster, content: bytes) -> int:
    return sum(file_of(content).sha256 in box.store.files.whole for box in cluster.boxes.values())


@simulated
async def test_concurrent_uploads_share_their_messages_and_their_transaction() -> None:
    async with one_repository() as cluster:
        messages = recorded(cluster)
        outcomes = await asyncio.gather(*(upload(cluster, A, each) for each in FILES))
        assert {each.confirmed for each in outcomes} == {3}
        assert len({each.txn for each in outcomes}) == 2
        kinds = Counter(map(type, messages))
        assert (kinds[StoreFiles], kinds[StageFile], kinds[DownloadFile]) == (4, 0, 0)
        assert [await download(cluster, C, each) for each in FILES] == FILES


@pytest.mark.parametrize(("transfers", "writes"), [(1, 64), (8, 9)])
@simulated
async def test_all_transfers_of_a_client_come_to_share_each_write(
    transfers: int, writes: int
) -> None:
    async with one_repository() as cluster:
        cluster[A].store.files.write_s = 0.01
        register = await cluster.read(A)
        contents = (b"%d" % number for number in range(64))
        txns = set()

        async def transfer(delay_s: float) -> None:
            for each in contents:
                await asyncio.sleep(delay_s)
                files = cluster[A].service.files
                outcome = await files.upload(register, file_of(each), stream(each), by=Credential())
                txns.add(outcome.txn)

        await asyncio.gather(*(transfer(number / 1000) for number in range(transfers)))
        assert len(txns) == writes


@simulated
async def test_an_upload_is_answered_only_once_a_quorum_has_stored_its_file() -> None:
    async with one_repository() as cluster:
        cluster[B].store.files.write_s = 1.0
        cluster[C].store.files.write_s = 100.0

        async def copies_at_answer(content: bytes) -> int:
            assert (await upload(cluster, A, content)).kind is OutcomeKind.COMMITTED
            return copies(cluster, content)

        assert await asyncio.gather(*map(copies_at_answer, FILES)) == [2] * len(FILES)


@simulated
async def test_all_uploads_of_a_group_fail_if_no_peer_can_store_it() -> None:
    async with one_repository() as cluster:
        for peer in (B, C):
            cluster[peer].store.files.failure = DiskFull("disk full")
        outcomes = await asyncio.gather(*(upload(cluster, A, each) for each in FILES))
        assert {each.kind for each in outcomes} == {OutcomeKind.ABORTED}
        assert not (await cluster.read(A)).files


@simulated
async def test_a_wrong_file_fails_alone() -> None:
    async with one_repository() as cluster:
        uploads = [asyncio.create_task(upload(cluster, A, each)) for each in FILES]
        with pytest.raises(FileRefused):
            await upload(cluster, A, b"right", pieces=stream(b"wrong"))
        await asyncio.gather(*uploads)
        assert set((await cluster.read(B)).files) == {file_of(each).sha256 for each in FILES}


@pytest.mark.parametrize("after_s", [0.02, 1.5])
@simulated
async def test_a_group_is_written_although_its_first_upload_is_cancelled(after_s: float) -> None:
    """The cancellation comes while the group is open, or while it is being written."""
    async with one_repository() as cluster:
        cluster[A].store.files.write_s = 1.0
        uploads = []
        for each in FILES:
            uploads.append(asyncio.create_task(upload(cluster, A, each)))
            await asyncio.sleep(0.01)  # so that they arrive in this order
        await asyncio.sleep(after_s)
        assert uploads.pop(1).cancel()
        assert {each.kind for each in await asyncio.gather(*uploads)} == {OutcomeKind.COMMITTED}


@simulated
async def test_a_message_carries_a_limited_number_of_bytes() -> None:
    async with one_repository() as cluster:
        messages = recorded(cluster)
        contents = [bytes([number]) * SMALL_BYTES_MAX for number in range(20)]
        await asyncio.gather(*(upload(cluster, A, each) for each in contents))
        groups = [each.files for each in messages if isinstance(each, StoreFiles)]
        assert max(sum(len(each.content) for each in files) for files in groups) == GROUP_BYTES_MAX


@pytest.mark.parametrize("size_bytes", [100, SMALL_BYTES_MAX + 1])
@simulated
async def test_a_hundred_slow_uploads_of_one_client_all_succeed(size_bytes: int) -> None:
    async def slowly(content: bytes) -> AsyncIterator[bytes]:
        for piece in (content[:1], content[1:2], content[2:]):
            await asyncio.sleep(10)
            yield piece

    async with one_repository() as cluster:
        contents = [bytes([number]) * size_bytes for number in range(100)]
        uploads = (upload(cluster, A, each, pieces=slowly(each)) for each in contents)
        assert {each.kind for each in await asyncio.gather(*uploads)} == {OutcomeKind.COMMITTED}
