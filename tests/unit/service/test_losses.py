"""A slow check for lost files continues in the background, and its result is reused for a while."""

import asyncio

from tests.support.in_process.runtime import A, one_repository, simulated
from tests.support.values.lfs import file_of, upload


@simulated
async def test_a_slow_check_is_reused_until_it_is_old_or_the_file_is_uploaded_again(monkeypatch):
    async with one_repository() as cluster:
        await upload(cluster, A, b"logo")
        await cluster.settle()
        for box in cluster.boxes.values():
            box.store.files.whole.clear()
        files = cluster[A].service.files
        check = files.availability.check
        checks = []

        async def slowly(*arguments):
            checks.append(arguments)
            await asyncio.sleep(5)
            return await check(*arguments)

        monkeypatch.setattr(files.availability, "check", slowly)
        register = await cluster.read(A)
        assert await files.losses.of(register, 1) is None
        await asyncio.sleep(10)
        assert await files.losses.of(register, 1) == {file_of(b"logo").sha256}
        assert files.losses.last_seen(register) == {file_of(b"logo").sha256}

        await upload(cluster, A, b"logo")
        register = await cluster.read(A)
        assert await files.losses.of(register, 1) == set()
        assert len(checks) == 1
        await asyncio.sleep(60)
        assert await files.losses.of(register, 1) is None
