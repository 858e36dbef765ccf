"""An operation that finds damage reports it and waits for the repair.
Checks triggered by clients are rate-limited."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import count
from unittest.mock import AsyncMock

import pytest

from node.cluster.repair.read_repair import CHECKS_MAX, HEAL_S, ROUTINE_S, ReadRepair
from node.common.ports.errors import (
    BeingRepaired,
    DamagedPart,
    JournalDamaged,
    ReadUnavailable,
    RepositoryAbsent,
    WrongKind,
)
from node.common.ports.object_checker import Finding, Spend, Suspicion
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, Oid, RepoId
from node.protocol.model.register import Register
from node.service.read.upload_pack import UploadPackRequest
from tests.support.in_process.maintenance import FAST, KEY, cluster_with_pushes, pushed, scrub
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    chunks_of,
    oid,
    simulated,
)

FOREIGN = "upload-pack: not our ref 1234567890123456789012345678901234567890"


def read_repair(cluster: InProcessCluster) -> ReadRepair:
    return cluster[B].runtime.repairs.read_repair


def damaged_pack(cluster: InProcessCluster, *, noticed: bool, node: NodeId = B) -> str:
    """Corrupts a pack and returns its name.
    If ``noticed`` is set, the damage is detectable with ``stat``."""
    store = cluster[node].store
    packs = store.repositories[str(NAME)].packs
    sha256 = next(iter(packs))
    packs[sha256] = replace(packs[sha256], pack=b"wrong")
    store.small.clear()
    name = f"pack-{sha256[:40]}"
    if noticed:
        store.suspicions[str(NAME)] = Suspicion(False, {f"objects/pack/{name}.pack": 1})
    return name


async def applied(cluster: InProcessCluster) -> Register:
    return (await cluster[B].replica()).applied_register


@simulated
async def test_voting_continues_while_a_fetch_waits_for_a_repair() -> None:
    async with cluster_with_pushes() as cluster:
        await cluster[C].crash()  # B's vote is needed
        damaged_pack(cluster, noticed=True)
        before = read_repair(cluster).repair_number(KEY)
        fetch = cluster[B].service.fetches.upload_pack(
            await applied(cluster), UploadPackRequest(b"all", "", b"all")
        )
        answer, outcome = await asyncio.gather(chunks_of(fetch), cluster.push(A, 3, 2))
        assert answer == b"pack for all"
        assert outcome.kind is OutcomeKind.COMMITTED
        assert scrub(cluster, B).repaired == 1
        assert read_repair(cluster).repair_number(KEY) != before
        state = cluster[B].service.status.state()
        assert state.last_repair.startswith("alice/project repaired at 2023-")
        assert "alarm" not in state.problem


@simulated
async def test_a_push_to_a_damaged_replica_waits_for_the_repair() -> None:
    async with cluster_with_pushes() as cluster:
        damaged_pack(cluster, noticed=True)
        assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED
        assert scrub(cluster, B).repaired == 1
        cluster[B].store.suspicions[str(NAME)] = Suspicion(False, {"HEAD": 1})
        await read_repair(cluster).ensure_intact(await applied(cluster))
        assert scrub(cluster, B).found == 1
        assert not cluster[B].store.suspicions


@simulated
async def test_a_node_that_sends_a_corrupt_pack_to_a_peer_repairs_its_own_copy() -> None:
    """The peer simply tries the next node, so the sender must detect the damage itself."""
    async with cluster_with_pushes() as cluster:
        await cluster[B].journal.flush()  # drops B's copies of small packs
        damaged_pack(cluster, noticed=False)
        damaged_pack(cluster, noticed=True, node=A)  # A asks B first
        await cluster[A].runtime.repairs.read_repair.ensure_intact(
            (await cluster[A].replica()).applied_register
        )
        await cluster.settle(1)
        assert [scrub(cluster, node).repaired for node in (A, B)] == [1, 1]


@simulated
async def test_a_slow_repair_continues_after_the_request_times_out() -> None:
    async with cluster_with_pushes() as cluster:
        repair = cluster[B].store.repairer.repair_refs

        async def slow(register: Register) -> None:
            await asyncio.sleep(2 * HEAL_S)
            await repair(register)

        cluster[B].store.repairer.repair_refs = slow  # type: ignore[method-assign]
        cluster[B].store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        cluster[B].store.suspicions[str(NAME)] = Suspicion(False, {"refs/heads/main": 1})
        began_at = asyncio.get_running_loop().time()
        with pytest.raises(BeingRepaired):
            await read_repair(cluster).ensure_intact(await applied(cluster))
        assert asyncio.get_running_loop().time() - began_at == pytest.approx(HEAL_S, abs=0.1)
        assert "damaged, being repaired" in cluster[B].service.status.state().problem
        await cluster.settle(2 * HEAL_S)
        await read_repair(cluster).ensure_intact(await applied(cluster))
        assert cluster[B].store.repositories[str(NAME)].refs[MAIN] == oid(2)


@pytest.mark.parametrize("damaged", [False, True])
@simulated
async def test_pushes_are_accepted_while_a_slow_damage_check_is_running(
    monkeypatch, damaged
) -> None:
    monkeypatch.setattr("node.cluster.repair.replica_check.PAUSED_REFS_MAX", 0)
    async with cluster_with_pushes() as cluster:
        await cluster.settle(3)
        store = cluster[B].store
        replica = await cluster[B].replica()
        verify_refs = store.checker.verify_refs
        checks = []

        async def slow(register: Register) -> Sequence[Finding]:
            checks.append(await verify_refs(register))
            if len(checks) == 1:
                await asyncio.sleep(4 * HEAL_S)
            return checks[-1]

        monkeypatch.setattr(store.checker, "verify_refs", slow)
        store.suspicions[str(NAME)] = Suspicion(True)
        if damaged:
            store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        began_at = asyncio.get_running_loop().time()
        await read_repair(cluster).ensure_intact(replica.applied_register)
        assert asyncio.get_running_loop().time() - began_at == pytest.approx(ROUTINE_S, abs=0.1)
        if not damaged:
            assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED
            assert await replica.write_out()
        assert len(checks) == 1
        await cluster.settle(4 * HEAL_S)
        assert scrub(cluster, B).repaired == damaged
        assert store.repositories[str(NAME)].refs[MAIN] == oid(2 if damaged else 3)


@simulated
async def test_a_folder_deleted_during_a_repair_is_detected_by_the_next_check() -> None:
    """Treating the deletion as a disk failure would set the replica aside until every pack had been
    read."""
    async with cluster_with_pushes() as cluster:
        store = cluster[B].store
        repair = store.repairer.repair_refs

        async def gone(register: Register) -> None:
            store.repairer.repair_refs = repair
            raise WrongKind("nothing is where a folder should be")

        store.repairer.repair_refs = gone
        store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        store.suspicions[str(NAME)] = Suspicion(False, {"refs/heads/main": 1})
        await read_repair(cluster).ensure_intact(await applied(cluster))
        (report,) = scrub(cluster, B).reports
        assert "returned to service" not in report.actions  # the replica was never set aside
        assert store.repositories[str(NAME)].refs[MAIN] == oid(2)


@simulated
async def test_a_pack_is_read_again_after_an_interrupted_repair() -> None:
    """The pack has the correct length, so a quick check would miss the corrupt bytes."""
    async with cluster_with_pushes() as cluster:
        await cluster[B].journal.flush()
        store = cluster[B].store
        good = dict(store.repositories[str(NAME)].packs)
        damaged_pack(cluster, noticed=True)
        restage = store.repairer.restage
        disturbed = 0

        async def swept(pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]) -> None:
            nonlocal disturbed
            disturbed += 1
            store.repairer.restage = restage
            raise WrongKind("nothing is where a folder should be")

        store.repairer.restage = swept
        await read_repair(cluster).ensure_intact(await applied(cluster))
        assert disturbed == 1
        assert store.repositories[str(NAME)].packs == good


@simulated
async def test_a_replica_that_cannot_be_repaired_yet_is_set_aside_and_reported() -> None:
    async with cluster_with_pushes() as cluster:
        name = damaged_pack(cluster, noticed=True)
        cluster.network.down |= {A, C}
        with pytest.raises(ReadUnavailable, match=f"not repaired.*{name} cannot be downloaded"):
            await read_repair(cluster).ensure_intact(await applied(cluster))
        assert str((await cluster[B].replica()).aside).startswith("damaged")
        cluster.network.down.clear()
        await cluster.settle(60)
        assert (await cluster[B].replica()).aside is None


@pytest.mark.slow
@simulated
async def test_repeated_requests_for_unknown_objects_trigger_few_checks() -> None:
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        read = list[str]()
        verify = box.store.checker.verify_pack

        async def verified(name: str, pack: PackRef, spend: Spend) -> Finding | None:
            read.append(pack.name)
            return await verify(name, pack, spend)

        box.store.checker.verify_pack = verified  # type: ignore[method-assign]
        value = await applied(cluster)
        for number in range(1000):
            assert not await read_repair(cluster).failed(value, FOREIGN)
            assert not await read_repair(cluster).failed(value, "early EOF; index-pack failed")
            read_repair(cluster).doubt(value, "a client hung up")
            if number % 10 == 0:
                asyncio.get_running_loop().jump(10)
                await cluster.settle(0.1)
        looks = len(read) / 2
        assert 2 <= looks <= 6, "of two packs each"
        assert scrub(cluster, B).found == 0
        name = damaged_pack(cluster, noticed=False)
        read.clear()
        before = read_repair(cluster).repair_number(KEY)
        assert await read_repair(cluster).failed(
            value, f"packed object 12 (stored in {name}.pack) is corrupt"
        )
        assert read == [name], "what git named, and nothing else"
        assert scrub(cluster, B).repaired == 1
        assert await read_repair(cluster).failed(value, "early EOF", before), (
            "it began before the repair"
        )
        assert not await read_repair(cluster).failed(value, "early EOF")


@simulated
async def test_damage_visible_only_to_clients_is_found_by_a_background_check() -> None:
    async with cluster_with_pushes() as cluster:
        damaged_pack(cluster, noticed=False)
        read_repair(cluster).doubt(await applied(cluster), "the same fetch again")
        await cluster.settle(1)
        assert scrub(cluster, B).repaired == 1


@simulated
async def test_a_client_that_retries_after_a_corrupt_response_gets_correct_data() -> None:
    async with cluster_with_pushes() as cluster:
        store = cluster[B].store
        found = list[bool]()
        damaged_pack(cluster, noticed=False)
        verify = store.checker.verify_pack
        answer = store.reader.upload_pack

        async def slow(name: str, pack: PackRef, spend: Spend) -> Finding | None:
            await asyncio.sleep(0.1)
            return await verify(name, pack, spend)

        def answered(name: str, *, protocol: str, request: bytes) -> AsyncGenerator[bytes]:
            found.append(
                all(pack.pack != b"wrong" for pack in store.repositories[name].packs.values())
            )
            return answer(name, protocol=protocol, request=request)

        store.checker.verify_pack = slow  # type: ignore[method-assign]
        store.reader.upload_pack = answered  # type: ignore[method-assign]
        for _ in range(2):
            async with aclosing(
                cluster[B].service.fetches.upload_pack(
                    await applied(cluster), UploadPackRequest(b"all", "", b"all")
                )
            ) as fetch:
                await chunks_of(fetch)
        assert found == [False, True]


@pytest.mark.slow
@simulated
async def test_a_read_waits_for_the_repair_of_a_set_aside_replica() -> None:
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        verify = box.store.checker.verify_refs

        async def slow(register: Register) -> Sequence[Finding]:
            await asyncio.sleep(1)
            return await verify(register)

        box.store.checker.verify_refs = slow  # type: ignore[method-assign]
        box.journal.damaged[KEY, DamagedPart.VALUE, 0] = JournalDamaged(
            KEY, DamagedPart.VALUE, "a test says so"
        )
        while not (await box.replica()).aside:  # noqa: ASYNC110  (there is nobody who could tell)
            await asyncio.sleep(0.01)
        assert await cluster.main(B) == 2
        assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED


@simulated
async def test_client_input_echoed_by_git_is_not_mistaken_for_damage() -> None:
    async with cluster_with_pushes() as cluster:
        value = await applied(cluster)
        name = f"pack-{'0' * 40}"
        for said in (
            f"upload-pack: protocol error, expected to get object ID, not 'want {name}'",
            f"unexpected line: '{name}'; 'Input/output error'",
            (
                f"object {'1' * 40}: gitmodulesUrl: disallowed submodule url: "
                f"-{name} Input/output error"
            ),
            "Invalid deepen: deepen repository corruption",
            "Invalid deepen-since: deepen-since repository corruption",
            f"git upload-pack: ambiguous deepen-not: deepen-not {name}",
            "invalid shallow line: shallow repository corruption",
        ):
            assert not await read_repair(cluster).failed(value, said), said
            read_repair(cluster).doubt(value, said)
        await cluster.settle(1)
        assert read_repair(cluster)._disk.over(KEY), "they hide no damage either"


@simulated
async def test_checks_caused_by_disk_errors_never_wait_for_checks_caused_by_clients() -> None:
    """Otherwise a client could block all damage checks by repeating a fetch in each of 64 large
    repositories."""
    async with cluster_with_pushes() as cluster:
        value = await applied(cluster)
        name = damaged_pack(cluster, noticed=False)
        # Simulates a full check of a large repository.
        async with read_repair(cluster)._client.turn:
            for repository in (KEY, *(RepoId(f"mallory/{number}") for number in range(CHECKS_MAX))):
                read_repair(cluster).doubt(
                    replace(value, repository=repository), "the same fetch again"
                )
            assert await read_repair(cluster).failed(
                value, f"packed object 12 (stored in {name}.pack) is corrupt"
            )
            assert scrub(cluster, B).repaired == 1


@simulated
async def test_a_damaged_ref_is_repaired_before_the_slow_pack_check_finishes() -> None:
    async with cluster_with_pushes() as cluster:

        async def large(name: str, pack: PackRef, spend: Spend) -> Finding | None:
            await asyncio.sleep(60)
            return None

        cluster[B].store.checker.verify_pack = large  # type: ignore[method-assign]
        cluster[B].store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        read_repair(cluster).doubt(
            await applied(cluster),
            "version 3 cannot be applied: something else is where a file should be",
        )
        await cluster.settle(1)
        assert scrub(cluster, B).repaired == 1


@simulated
async def test_checking_one_repository_does_not_delay_the_repair_of_another() -> None:
    async with cluster_with_pushes() as cluster:
        name = damaged_pack(cluster, noticed=False)
        async with read_repair(cluster)._disk.turn:  # simulates a full check of a large repository
            assert await read_repair(cluster).failed(
                await applied(cluster), f"packed object 12 (stored in {name}.pack) is corrupt"
            )
        assert scrub(cluster, B).repaired == 1


@simulated
async def test_failing_requests_do_not_postpone_the_next_repair_attempt() -> None:
    async with cluster_with_pushes() as cluster:
        damaged_pack(cluster, noticed=True)
        cluster.network.down |= {A, C}
        for _ in range(10):  # simulates pushes, because a set-aside replica would refuse reads
            with pytest.raises(ReadUnavailable):
                await read_repair(cluster).ensure_intact(await applied(cluster))
        cluster.network.down.clear()
        await cluster.settle(20)
        assert (await cluster[B].replica()).aside is None


@simulated
async def test_damage_found_by_two_checks_is_repaired_once() -> None:
    async with cluster_with_pushes() as cluster:
        name = damaged_pack(cluster, noticed=True)
        fetched = list[str]()
        fetch = cluster[B].store.repairer.restage

        async def slow(pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]) -> None:
            fetched.append(pack.name)
            await asyncio.sleep(1)
            await fetch(pack, read)

        cluster[B].store.repairer.restage = slow  # type: ignore[method-assign]
        value = await applied(cluster)
        read_repair(cluster).doubt(value, f"{name} cannot be read")
        await read_repair(cluster).ensure_intact(value)
        await cluster.settle(5)
        assert fetched == [name]


@simulated
async def test_a_repair_does_not_restore_an_old_pack_into_a_recreated_repository() -> None:
    """If the old pack were restored, this node would accept pushes that depend on objects missing
    from all other nodes."""
    async with cluster_with_pushes() as cluster:
        store = cluster[B].store
        damaged_pack(cluster, noticed=True)
        fetch = store.stage_downloaded

        async def slow(pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]) -> None:
            await fetch(pack, read)
            await asyncio.sleep(2)

        store.stage_downloaded = slow  # type: ignore[method-assign]
        repair = asyncio.create_task(read_repair(cluster).ensure_intact(await applied(cluster)))
        await cluster.settle(1)
        assert (await cluster.delete(A)).kind is OutcomeKind.COMMITTED
        await cluster.create()
        await cluster.settle(2)
        await repair
        assert store.repositories[str(NAME)].packs == {}
        assert (await cluster[B].replica()).aside is None


@simulated
async def test_a_request_for_unknown_objects_is_refused_without_waiting_for_a_full_check() -> None:
    """If the request waited for the check, the client would be told that an intact repository "is
    being repaired"."""
    async with cluster_with_pushes() as cluster:

        async def large(name: str, pack: PackRef, spend: Spend) -> Finding | None:
            await asyncio.sleep(60)
            return None

        cluster[B].store.checker.verify_pack = large  # type: ignore[method-assign]
        assert not await read_repair(cluster).failed(await applied(cluster), FOREIGN)


@simulated
async def test_a_bug_in_a_check_does_not_cause_requests_to_be_refused() -> None:
    async with cluster_with_pushes() as cluster:

        async def faulty(register: Register) -> Sequence[Finding]:
            raise ValueError("a test says so")

        cluster[B].store.checker.verify_refs = faulty  # type: ignore[method-assign]
        cluster[B].store.suspicions[str(NAME)] = Suspicion(False, {"HEAD": 1})
        fetch = cluster[B].service.fetches.upload_pack(
            await applied(cluster), UploadPackRequest(b"all", "", b"all")
        )
        assert await chunks_of(fetch) == b"pack for all"


@simulated
async def test_a_fetch_is_served_even_if_the_folder_was_just_removed() -> None:
    """Checking thousands of files before each fetch would be too slow.
    Even so, the client must not get a 404."""
    async with cluster_with_pushes() as cluster:
        del cluster[B].store.repositories[str(NAME)]
        fetch = cluster[B].service.fetches.upload_pack(
            await applied(cluster), UploadPackRequest(b"all", "", b"all")
        )
        assert await chunks_of(fetch) == b"pack for all"
        assert scrub(cluster, B).repaired == 1

        value = await applied(cluster)
        assert (await cluster.delete(A)).kind is OutcomeKind.COMMITTED
        await cluster.settle(1)
        with pytest.raises(RepositoryAbsent):
            await chunks_of(
                cluster[B].service.fetches.upload_pack(
                    value, UploadPackRequest(b"more", "", b"more")
                )
            )


@simulated
async def test_a_damaged_ref_is_repaired_without_checking_every_pack() -> None:
    """Walking the history for each repair would take seconds after a thousand pushes."""
    async with cluster_with_pushes() as cluster:
        store = cluster[B].store
        store.checker.verify_presence = AsyncMock(wraps=store.checker.verify_presence)
        store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        store.suspicions[str(NAME)] = Suspicion(False, {"refs/heads/main": 1})
        await read_repair(cluster).ensure_intact(await applied(cluster))
        assert store.repositories[str(NAME)].refs[MAIN] == oid(2)
        assert not store.checker.verify_presence.called


@simulated
async def test_a_fetch_does_not_reuse_a_file_check_that_started_before_the_fetch() -> None:
    async with cluster_with_pushes() as cluster:

        async def slow(name: str) -> Suspicion:
            await asyncio.sleep(0.1)
            return Suspicion(False, compared=10_000)

        compared = cluster[B].store.checker.suspicion = AsyncMock(wraps=slow)
        value = await applied(cluster)
        await asyncio.gather(*(read_repair(cluster).ensure_intact(value) for _ in range(16)))
        assert compared.call_count == 2
        await read_repair(cluster).ensure_intact(value, lately=True)
        assert compared.call_count == 2
        await read_repair(cluster).ensure_intact(value)
        assert compared.call_count == 3


@simulated
async def test_the_report_on_many_lost_packs_is_short() -> None:
    async with InProcessCluster(**FAST) as cluster:
        await cluster.create()
        for number in range(30):
            await cluster.push(A, number + 1, number, content=b"%d" % number)
        await cluster.settle(3)
        cluster[B].store.repositories[str(NAME)].packs.clear()
        cluster[B].store.suspicions[str(NAME)] = Suspicion(True)
        await read_repair(cluster).ensure_intact(await applied(cluster))
        (report,) = scrub(cluster, B).reports
        assert report.found[20:] == ("and 10 more",)
        assert len(cluster[B].store.repositories[str(NAME)].packs) == 30


@simulated
async def test_a_pack_lost_during_its_repair_is_downloaded_again() -> None:
    async with cluster_with_pushes() as cluster:
        store = cluster[B].store
        packs = store.repositories[str(NAME)].packs
        restore = store.repairer.restore_pack
        before = dict(packs)

        async def lost_again(name: str, pack: PackRef) -> None:
            store.repairer.restore_pack = restore
            del packs[pack.sha256]

        store.repairer.restore_pack = lost_again
        damaged_pack(cluster, noticed=True)
        await read_repair(cluster).ensure_intact(await applied(cluster))
        assert packs == before


@simulated
async def test_a_delayed_fetch_never_reads_a_recreated_repository_of_the_same_name() -> None:
    async with cluster_with_pushes() as cluster:
        allowed = await applied(cluster)
        assert (await cluster.delete(A)).kind is OutcomeKind.COMMITTED
        await pushed(cluster)
        with pytest.raises(RepositoryAbsent, match="was deleted"):
            await chunks_of(
                cluster[B].service.fetches.upload_pack(
                    allowed, UploadPackRequest(b"all", "", b"all")
                )
            )


@simulated
async def test_data_from_a_damaged_pack_never_reaches_a_client() -> None:
    async with cluster_with_pushes() as cluster:
        runs = count()

        async def answered(name: str, *, protocol: str, request: bytes) -> AsyncGenerator[bytes]:
            if next(runs) < 2:
                damaged_pack(cluster, noticed=True)
            yield (
                b"broken"
                if any(
                    each.pack == b"wrong"
                    for each in cluster[B].store.repositories[name].packs.values()
                )
                else b"good"
            )

        cluster[B].store.reader.upload_pack = answered  # type: ignore[method-assign]
        assert (
            await chunks_of(
                cluster[B].service.fetches.upload_pack(
                    await applied(cluster), UploadPackRequest(b"all", "", b"all")
                )
            )
            == b"good"
        )
        assert next(runs) == 3


@simulated
async def test_damage_right_after_a_repair_is_detected_too() -> None:
    """If the new failure were attributed to the earlier damage, git would be rerun without another
    repair."""
    async with cluster_with_pushes() as cluster:
        for repaired in (1, 2):
            name = damaged_pack(cluster, noticed=False)
            assert await read_repair(cluster).failed(
                await applied(cluster), f"packed object 12 (stored in {name}.pack) is corrupt"
            )
            assert scrub(cluster, B).repaired == repaired
