"""Pack transfers: staging, stalls, stragglers, and cleanup after a refused or abandoned push
(O1–O4)."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.common.ports.errors import Busy, DiskRefused, StorageError
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Download, Message, Prepare, Promise, Stage
from node.protocol.model.ids import ZERO_OID, NodeId, RefName
from node.protocol.model.reasons import Reason
from node.records.access.rules import Credential
from node.service.read.upload_pack import UploadPackRequest
from node.service.write.command import Command
from node.storage.git.packs import stage as stage_module
from node.storage.git.packs.stage import DiskStage
from node.storage.threads import Threads
from tests.support.fakes.fakes import pack_of
from tests.support.in_process.insides import transfers, unanswered
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    oid,
    one_repository,
    push_to,
    simulated,
)
from tests.support.waiting import until

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED
BIG = b"z" * 2_000_000
OTHER = RefName("refs/heads/other")


@simulated
async def test_a_large_pack_reaches_a_quorum_before_the_change_is_prepared() -> None:
    async with one_repository() as cluster:
        order: list[str] = []

        def rule(sender: NodeId, to: NodeId, message: Message) -> float:
            if isinstance(message, Stage | Prepare):
                order.append(type(message).__name__)
            return 0.001

        cluster.network.rule = rule
        lines: list[str] = []
        outcome = await cluster.push(A, 1, content=BIG, progress=lines.append)
        assert outcome.kind == COMMITTED
        assert outcome.confirmed == 3
        assert order == ["Stage", "Stage", "Prepare", "Prepare"]
        assert lines == ["gitquorum: staging 2.0 MB on node-2, node-3"]


@simulated
async def test_a_slow_transfer_completes_without_delaying_other_pushes() -> None:
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            2.0 if isinstance(message, Download) else 0.001
        )
        slow = asyncio.create_task(cluster.push(A, 1, content=BIG))
        await asyncio.sleep(1.0)
        began = asyncio.get_running_loop().time()
        assert (await cluster.push(A, 7, ref=OTHER, content=b"small")).kind is COMMITTED
        assert asyncio.get_running_loop().time() - began < 0.2
        outcome = await slow
        assert outcome.kind is COMMITTED
        assert asyncio.get_running_loop().time() - began > 30, (
            "far longer than the deadline and the stall time"
        )


@simulated
async def test_a_stalled_transfer_is_abandoned_after_the_stall_timeout() -> None:
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Download) else 0.001
        )
        began = asyncio.get_running_loop().time()
        outcome = await cluster.push(A, 1, content=BIG)
        assert outcome.kind is ABORTED
        assert not outcome.sent
        assert "node-2" in outcome.reason
        assert "node-3" in outcome.reason
        assert asyncio.get_running_loop().time() - began < 2 * 10.0 + 5.0
        assert await cluster.main(B) == 0


@simulated
async def test_a_push_waits_only_briefly_for_the_slowest_peer() -> None:
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            1.0 if isinstance(message, Download) and C in (sender, to) else 0.001
        )
        began = asyncio.get_running_loop().time()
        outcome = await cluster.push(A, 1, content=BIG)
        assert outcome.kind is COMMITTED
        assert asyncio.get_running_loop().time() - began < 1.0
        await cluster.settle(120)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_push_succeeds_even_if_one_peer_cannot_store_its_pack() -> None:
    async with one_repository() as cluster:
        cluster[B].store.failures["stage_downloaded"] = DiskRefused("disk full")
        outcome = await cluster.push(A, 1, content=BIG)
        assert outcome.kind is COMMITTED
        cluster[C].store.failures["stage_downloaded"] = DiskRefused("disk full")
        outcome = await cluster.push(A, 2, 1, content=BIG + b"2")
        assert outcome.kind is ABORTED
        assert "node-2 could not stage" in outcome.reason
        assert "disk full" in outcome.reason


@simulated
async def test_a_large_push_sends_nothing_if_no_quorum_is_reachable() -> None:
    async with one_repository() as cluster:
        cluster.network.without_broker(A)
        await cluster.settle(1)
        cluster.network.sent.clear()
        outcome = await cluster.push(A, 1, content=BIG)
        assert outcome.kind == ABORTED
        assert outcome.sent is False
        assert outcome.code is Reason.NO_QUORUM
        assert not cluster.network.sent[A, "Stage"]


@simulated
async def test_a_stale_large_push_is_neither_sent_nor_kept() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1, content=BIG)
        cluster.network.sent.clear()
        outcome = await cluster.push(A, 2, content=BIG + b"2")
        assert outcome.kind == OutcomeKind.REJECTED
        assert outcome.sent is False
        assert outcome.code_of(MAIN) is Reason.REF_EXISTS
        assert not cluster.network.sent[A, "Stage"]
        assert pack_of(BIG + b"2")[0].sha256 not in cluster[A].store.staged, "not even here"


@simulated
async def test_a_lagging_node_checks_a_large_push_against_the_majoritys_refs() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(5)
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        await cluster.push(A, 2, 1)
        cluster.network.cut = set()
        assert (await cluster.push(C, 3, 2, content=BIG)).kind is COMMITTED


@simulated
async def test_a_large_push_that_looks_stale_is_aborted_without_a_quorum() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C)), frozenset((B, C))}
        outcome = await cluster.push(A, 2, content=BIG)
        assert outcome.kind is ABORTED
        assert outcome.code is Reason.NO_QUORUM


@simulated
async def test_the_pack_of_a_large_atomic_push_is_not_sent_if_one_ref_is_stale() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(5)
        service = cluster[A].service
        commands = [Command(OTHER, ZERO_OID, oid(2)), Command(MAIN, ZERO_OID, oid(2))]
        for atomic, kind in ((True, OutcomeKind.REJECTED), (False, COMMITTED)):
            cluster.network.sent.clear()
            outcome = await push_to(service, NAME, commands, BIG, atomic=atomic)
            assert outcome.kind is kind
            assert bool(cluster.network.sent[A, "Stage"]) != atomic
            record = await service.outcomes.transaction(outcome.txn, by=Credential())
            assert record is not None
            assert record.outcome is kind


@simulated
async def test_a_cancelled_push_ends_its_transfers() -> None:
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            1.0 if isinstance(message, Download) else 0.001
        )
        pushing = asyncio.create_task(cluster.push(A, 1, content=BIG))
        await asyncio.sleep(5)
        pushing.cancel()
        await asyncio.gather(pushing, return_exceptions=True)
        await asyncio.sleep(2)
        fetched = cluster.network.sent[A, "Download"]
        await asyncio.sleep(20)
        assert cluster.network.sent[A, "Download"] == fetched
        assert not transfers(cluster[A].runtime)


@pytest.mark.parametrize("method", ["missing", "stage_inline"])
@simulated
async def test_a_voter_rejects_the_change_promptly_if_its_store_fails(method: str) -> None:
    async with one_repository() as cluster:
        cluster[B].store.failures[method] = Busy("too many small packs")
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind == COMMITTED
        assert outcome.confirmed == 2
        assert not unanswered(await cluster[B].replica())
        cluster[B].store.failures.clear()
        await cluster.settle()
        assert await cluster.main(B) == 1
        assert len(await cluster.positions()) == 1


@simulated
async def test_the_state_machine_does_not_hang_after_an_unexpected_store_error() -> None:
    async with one_repository() as cluster:
        cluster[B].store.failures["stage_inline"] = ZeroDivisionError("a bug")
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind == COMMITTED
        assert outcome.confirmed == 2
        assert not unanswered(await cluster[B].replica())
        cluster[B].store.failures.clear()
        await cluster.settle(10)
        assert await cluster.main(B) == 1


@simulated
async def test_a_promise_is_given_even_if_the_object_lookup_fails() -> None:
    """Otherwise the claim would hang.
    With a broker, the unanswered claim would also block the inbox."""
    async with one_repository() as cluster:
        await cluster.settle(1)
        cluster.network.rule = lambda sender, to, message: None if to == A else 0.001
        pushing = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.05)
        await cluster[A].crash()
        await asyncio.gather(pushing, return_exceptions=True)
        promises: list[Promise] = []

        def rule(sender: NodeId, to: NodeId, message: Message) -> float:
            if isinstance(message, Promise):
                promises.append(message)
            return 0.001

        cluster.network.rule = rule
        for node in (B, C):
            cluster[node].store.failures["missing"] = StorageError("input/output error")
        await cluster.settle(6)
        assert promises
        assert not any(promise.staged for promise in promises)
        for node in (B, C):
            cluster[node].store.failures.clear()
        await cluster.settle(10)
        assert await cluster.main(B) == 1


@simulated
async def test_a_stream_abandoned_by_a_peer_is_closed() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1, content=BIG)
        pack, _ = pack_of(BIG)
        stream = await cluster[A].runtime.serving.on_download(B, Download(NAME.key, pack, False))
        assert stream is not None
        await anext(stream)
        assert cluster[A].store.streams_open == 1
        await stream.aclose()  # type: ignore[attr-defined]
        assert cluster[A].store.streams_open == 0


@simulated
async def test_an_unread_fetch_releases_its_slot() -> None:
    async with one_repository(fetches_max=2) as cluster:
        register = await cluster.read(A)
        service = cluster[A].service
        for number in range(5):
            stream = service.fetches.upload_pack(
                register, UploadPackRequest(b"r", "", b"%d" % number)
            )
            await stream.aclose()  # type: ignore[attr-defined]
            await stream.aclose()  # type: ignore[attr-defined]
        for number in range(5):
            answer = service.fetches.upload_pack(
                register, UploadPackRequest(b"r", "", b"%d" % number)
            )
            assert [piece async for piece in answer] == [b"pack for r"]


@simulated
async def test_a_cached_fetch_response_is_not_reused_after_a_push() -> None:
    async with one_repository() as cluster:
        for number in range(2):
            register = await cluster.read(A)
            for _ in range(2):
                answer = cluster[A].service.fetches.upload_pack(
                    register, UploadPackRequest(b"%d" % number, "", b"same")
                )
                assert [piece async for piece in answer] == [b"pack for %d" % number]
            await cluster.push(A, number + 1)


# ---------------------------------------------------------------- the stage on disk


async def no_bytes(index: bool, offset: int) -> AsyncIterator[bytes]:
    raise AssertionError("it is here already")
    yield b""


@pytest.fixture
def stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> DiskStage:
    monkeypatch.setattr(stage_module, "UNCLAIMED_S", 0.2)
    return DiskStage(tmp_path, Threads(2), lambda: 1 << 30)


def put(stage: DiskStage, content: bytes) -> Path:
    pack, inline = pack_of(content)
    base = stage.folder / pack.sha256
    base.with_suffix(".pack").write_bytes(inline.pack)
    base.with_suffix(".idx").write_bytes(inline.index)
    return base.with_suffix(".pack")


async def test_an_unreferenced_staged_pack_expires(stage: DiskStage) -> None:
    """Peers are not notified when a push is refused or abandoned, so each peer must drop the staged
    pack by itself."""
    path = put(stage, BIG)
    await stage.download(pack_of(BIG)[0], no_bytes)
    assert path.exists()
    await until(lambda: not path.exists() and not stage._dying, every_s=0.05)
    await stage.close()


@pytest.mark.long
async def test_a_staged_pack_referenced_by_a_change_is_kept(stage: DiskStage) -> None:
    from tests.support.values.git import change_of, register

    pack, _ = pack_of(BIG)
    path = put(stage, BIG)
    await stage.download(pack, no_bytes)
    change = change_of(register(), packs=[pack])
    stage.hold(change, [pack])
    await asyncio.sleep(1.5)
    assert path.exists()
    stage.release(change)
    assert path.exists(), "a change that is just being formed again finds it"
    await stage.close()


async def test_a_pack_being_removed_counts_as_absent(stage: DiskStage) -> None:
    pack, _ = pack_of(BIG)
    put(stage, BIG)
    assert stage.has(pack)
    stage._dying.add(pack.sha256)
    assert not stage.has(pack)
    await stage.close()
