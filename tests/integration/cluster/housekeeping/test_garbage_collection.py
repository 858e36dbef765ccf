"""Tests what a sweep removes, what it keeps, and how it handles concurrent pushes (K3). Uses full
nodes with real git.

``GITQUORUM_TEST_SWEEP_STEPS`` (default 150) sets the length of the random run. Each ``--seed``
tests different steps.
"""

import asyncio
import os
import random
import sys
import time
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.cluster.housekeeping import garbage_collection, obsolete_packs, pack_scheduler
from node.cluster.replica import catch_up
from node.cluster.replica.inspections import Inspection
from node.common.ports.errors import PackRefused
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind, PackRef
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, RepoId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.write.command import Command
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.in_process import insides
from tests.support.in_process.garbage import (
    AGAIN,
    SOON,
    TOPIC,
    create,
    held_up,
    mark,
    names,
    short_delays,  # noqa: F401
    swept,
    with_garbage,
)
from tests.support.in_process.repacked import files_of, pack_files, push
from tests.support.in_process.runtime import A, B, C, InProcessCluster, one_repository, push_to
from tests.support.values.access import user
from tests.support.values.git import (
    LARGE_BYTES,
    MAIN,
    MEDIUM_BYTES,
    NAME,
    Thing,
    blob,
    commit,
    history,
    pack_of,
    tag,
    tree,
)
from tests.support.waiting import until

DAY_MS = 86_400_000


@pytest.mark.long
async def test_every_node_removes_exactly_the_unreachable_objects(tmp_path: Path) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        main, _ = await with_garbage(cluster)
        key = blob(b"a tag of a file\n")
        tagged = [key, tag(key)]
        await push(cluster, B, "refs/tags/key", None, tagged)
        with capture_logs() as logs:
            await mark(cluster, C)
            assert await swept(cluster) == names(*main, *tagged)
        assert not [line for line in logs if line["log_level"] in ("warning", "error")]
        assert (
            "1 sweep replaced 3 packs and saved " in cluster[B].service.status.state().maintenance
        )
        activity = await cluster[C].service.overview.activity(lambda _: True, 20, earlier=True)
        assert {each.kind for each in activity.pushes} == {ChangeKind.CREATE, ChangeKind.UPDATE}


@pytest.mark.long
async def test_a_rejoining_node_hides_downloaded_packs_that_a_sweep_has_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first page of history is written before the node learns of the sweep.
    The repository is idle afterwards."""
    monkeypatch.setattr(catch_up, "HISTORY_PAGE", 4)
    monkeypatch.setattr(obsolete_packs, "PAGES_S", 0.05)
    async with InProcessCluster(disks=tmp_path) as cluster:
        await with_garbage(cluster)
        await mark(cluster)
        replica = await cluster[A].replica()
        await until(lambda: not replica.register.marked_packs, 30, every_s=0.02)
        await cluster[C].release().stop()
        cluster[C].wipe()
        cluster[C].store = DiskObjects(tmp_path / "empty", GitLimits(free_bytes_min=0))
        await cluster[C].start()
        folder = cluster[C].store.path(str(NAME)) / "objects" / "pack"
        await until(lambda: any(folder.glob("*.replaced")), 30, every_s=0.02)
        await until(
            lambda: {path.stem for path in folder.glob("*.idx")} == set(replica.register.packs),
            every_s=0.02,
        )


async def test_recently_reachable_objects_are_kept_for_the_retention_period(tmp_path: Path) -> None:
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, old = await with_garbage(cluster)
        clock = cluster[A].clock
        wall_ms = cluster[A].clock.wall_ms
        clock.wall_ms = lambda: wall_ms() + 10 * DAY_MS  # type: ignore[method-assign]
        young = history(1, b"young", old[2])
        await push(cluster, A, TOPIC, None, young)
        await push(cluster, A, TOPIC, young[-1], [])
        await mark(cluster, now=False)
        assert await swept(cluster) == names(*main, *old, *young)
        clock.wall_ms = lambda: wall_ms() + 15 * DAY_MS  # type: ignore[method-assign]
        await mark(cluster, now=False)
        assert await swept(cluster) == names(*main, *old[:3], *young), (
            "a young commit keeps its old parent"
        )
        await mark(cluster)
        assert await swept(cluster) == names(*main)
        await mark(cluster, now=False)
        assert await swept(cluster) == names(*main), (
            "it does not ask for what the last sweep has taken"
        )


@pytest.mark.parametrize("held", ["before the sweep", "before the old packs are hidden"])
@pytest.mark.parametrize("sends", ["nothing", "a commit", "a large file"])
async def test_marked_objects_are_kept_if_a_push_depends_on_them(
    tmp_path: Path, held: str, sends: str
) -> None:
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, gone = await with_garbage(cluster)
        store = cluster[A].store
        reached, go_on = (
            held_up(store.repacker, "collect")
            if held == "before the sweep"
            else held_up(store.obsolete_packs, "leave_out")
        )
        await mark(cluster)
        await asyncio.wait_for(reached.wait(), 30)
        new = (
            []
            if sends == "nothing"
            else history(1, os.urandom(LARGE_BYTES) if "large" in sends else b"new", gone[2])
        )
        assert (
            await create(cluster, A, AGAIN, (gone[:3] + new)[-1], *new)
        ).kind is OutcomeKind.COMMITTED
        go_on.set()
        assert await swept(cluster) == names(*main, *gone[:3], *new)


async def test_a_small_push_cannot_depend_on_objects_that_a_sweep_removed(tmp_path: Path) -> None:
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, gone = await with_garbage(cluster)
        await mark(cluster)
        assert await swept(cluster) == names(*main)
        new = history(1, b"new\n", gone[-1])
        with pytest.raises(PackRefused, match="did not receive expected object"):
            await create(cluster, A, AGAIN, new[-1], *new)


@pytest.mark.long
@pytest.mark.parametrize("size", [10, LARGE_BYTES])
async def test_a_push_is_checked_again_if_a_sweep_begins_before_it_commits(
    tmp_path: Path, size: int
) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        main, gone = await with_garbage(cluster)
        await cluster.read(B)
        submitted, submit = held_up(cluster[B].service.writes, "submit")
        _, sweep = held_up(cluster[A].store.repacker, "collect")
        new = history(1, random.randbytes(size), gone[2])
        pushing = asyncio.create_task(create(cluster, B, AGAIN, new[-1], *new))
        await asyncio.wait_for(submitted.wait(), 30)
        await mark(cluster)
        submit.set()
        assert (await pushing).kind is OutcomeKind.COMMITTED
        sweep.set()
        assert await swept(cluster) == names(*main, *gone[:3], *new)


async def test_a_push_blames_a_deletion_and_not_the_garbage_collection_that_it_interrupts(
    tmp_path: Path,
) -> None:
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, _ = await with_garbage(cluster)
        collecting, _ = held_up(cluster[A].store.repacker, "collect")
        await mark(cluster)
        await asyncio.wait_for(collecting.wait(), 30)
        checked, go_on = held_up(cluster[A].service.pushes._pushes, "_complete")
        new = history(1, os.urandom(LARGE_BYTES), main[-1])
        pushing = asyncio.create_task(create(cluster, A, AGAIN, new[-1], *new))
        await asyncio.wait_for(checked.wait(), 30)
        await cluster.delete()
        await (await cluster[A].replica()).write_out()
        go_on.set()
        with pytest.raises(PackRefused, match="deleted meanwhile"):
            await pushing


@pytest.mark.long
@pytest.mark.parametrize("lie", ["loses an object", "keeps one too many"])
async def test_another_node_sweeps_if_the_first_node_has_a_faulty_git(
    tmp_path: Path, lie: str
) -> None:
    async with InProcessCluster(disks=tmp_path, join_quiet_s=4.0, **SOON) as cluster:
        main, gone = await with_garbage(cluster)
        liar = cluster[A].store.repacker
        honest = cluster[A].store.repacker.collect
        _, go_on = zip(
            *(held_up(cluster[node].store.repacker, "collect") for node in (B, C)), strict=True
        )

        async def lying(
            name: str, packs: Sequence[PackRef], roots: Collection[Oid], without=()
        ) -> PackRef:
            return await honest(
                name, packs, [main[2].oid] if lie == "loses an object" else [*roots, gone[0].oid]
            )

        liar.collect = lying
        liar.check_collected = lambda *_: asyncio.sleep(0)
        with capture_logs() as logs:
            await mark(cluster)
            await until(
                lambda: any(line["event"] in ("packs not swept", "packs swept") for line in logs)
            )
        assert any(line["event"] == "joined pack refused" for line in logs)
        assert (await cluster.read(A)).marked_packs
        for each in go_on:
            each.set()
        assert await swept(cluster) == names(*main)


@pytest.mark.long
async def test_a_node_cancels_its_slow_sweep_when_a_peer_finishes_first(tmp_path: Path) -> None:
    """A node runs one maintenance git process at a time, so its own sweep would delay its check of
    the peer's pack."""
    async with InProcessCluster((A, B), disks=tmp_path, join_quiet_s=2.0, **SOON) as cluster:
        main, _ = await with_garbage(cluster)
        slow = cluster[A].store.repacker
        begun = asyncio.Event()
        _, go_on = held_up(cluster[B].store.repacker, "collect")

        async def for_ever(*_: object) -> None:
            async with slow._turn:
                begun.set()
                await asyncio.Event().wait()

        slow.collect = for_ever
        await mark(cluster)
        await asyncio.wait_for(begun.wait(), 30)
        assert cluster[A].service.status.state().maintenance == f"{NAME.key} is being swept"
        with capture_logs() as logs:
            go_on.set()
            assert await swept(cluster) == names(*main)
        assert f"{B} finished first" in {
            line["reason"] for line in logs if line["event"] == "packing called off"
        }
        await until(
            lambda: cluster[A].service.status.state().maintenance.startswith("1 sweep replaced")
        )


@pytest.mark.long
async def test_a_node_whose_sweep_is_rejected_backs_off_longer_than_its_peer(
    tmp_path: Path,
) -> None:
    async with InProcessCluster((A, B), disks=tmp_path, join_quiet_s=0.05, **SOON) as cluster:
        _, gone = await with_garbage(cluster)
        liar = cluster[A].store.repacker
        honest = cluster[A].store.repacker.collect
        reached, _ = held_up(cluster[B].store.repacker, "collect")
        rounds = asyncio.Queue[None]()
        pauses_s = []

        async def lying(
            name: str, packs: Sequence[PackRef], roots: Collection[Oid], without=()
        ) -> PackRef:
            await reached.wait()
            reached.clear()
            pauses_s.append(
                [
                    insides.packing(cluster[node].runtime)._collections[NAME.key].pause_s
                    for node in (A, B)
                ]
            )
            rounds.put_nowait(None)
            return await honest(name, packs, [*roots, gone[0].oid])

        liar.collect = lying
        liar.check_collected = lambda *_: asyncio.sleep(0)
        await mark(cluster)
        for _ in range(2):
            await asyncio.wait_for(rounds.get(), 60)
        assert pauses_s[1][0] > pauses_s[1][1], (
            "they would begin together for ever, and the liar would win"
        )


async def test_a_second_sweep_request_cancels_the_first_sweep(tmp_path: Path) -> None:
    """The admin forgets --now, then repeats the command with --now.
    Removing a leaked password must not take two sweeps."""
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, _ = await with_garbage(cluster)
        repacker = cluster[A].store.repacker
        sweep = cluster[A].store.repacker.collect
        reached, _ = held_up(repacker, "collect")
        await mark(cluster, now=False)
        await asyncio.wait_for(reached.wait(), 30)
        repacker.collect = sweep
        await mark(cluster)
        assert await swept(cluster) == names(*main)


async def test_the_staged_pack_expires_if_a_sweep_is_cancelled_late(tmp_path: Path) -> None:
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, _ = await with_garbage(cluster)
        replica = await cluster[A].replica()
        await replica.write_out()
        repacker = cluster[A].store.repacker
        loop = asyncio.get_running_loop()
        adopt = repacker._stage.adopt

        def cancelling(folder: Path, pack: PackRef) -> None:
            adopt(folder, pack)
            loop.call_soon_threadsafe(job.cancel)

        repacker._stage.adopt = cancelling
        job = asyncio.create_task(
            repacker.collect(str(NAME), replica.register.needs(0).packs, [main[-1].oid])
        )
        await asyncio.wait([job])
        assert job.cancelled()
        assert [left_s < 900 for left_s in staged(cluster, A).values()] == [True]


@pytest.mark.long
async def test_a_repack_during_a_sweep_combines_only_unmarked_packs(tmp_path: Path) -> None:
    async with InProcessCluster(
        disks=tmp_path, join_packs=4, join_quiet_s=400.0, **SOON
    ) as cluster:
        main, _ = await with_garbage(cluster)
        _, go_on = held_up(cluster[A].store.repacker, "collect")
        await mark(cluster)
        for number in range(4):
            new = history(1, b"%d" % number, main[-1])
            await push(cluster, B, MAIN, main[-1], new)
            main += new
        scheduler = insides.packing(cluster[B].runtime)
        scheduler._plans[NAME.key] = pack_scheduler._Plan(0.0, quiet=False)
        replica = await cluster[B].replica()
        await until(lambda: len(replica.register.packs) == 3)
        assert len(replica.register.marked_packs) == 2
        go_on.set()
        assert await swept(cluster) == names(*main)


@pytest.mark.long
async def test_a_node_that_was_down_during_the_sweep_removes_the_objects_too(
    tmp_path: Path,
) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        main, gone = await with_garbage(cluster)
        await cluster.read(C)
        away = cluster[C].release()
        cluster.network.down.add(C)
        missed = history(1, b"missed", gone[-1])
        await push(cluster, A, TOPIC, None, missed)
        await push(cluster, A, TOPIC, missed[-1], [])
        await mark(cluster)
        await swept(cluster)
        for node in (A, B):
            cluster[node].store._stage.small._held.clear()  # simulates the passing of a minute
        cluster[C]._runtime = away
        cluster.network.down.discard(C)
        replica = await cluster[C].replica()
        await until(lambda: replica.register.marked > 0)
        assert await swept(cluster) == names(*main)


async def test_a_repository_without_refs_is_left_empty_and_accepts_pushes(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **SOON) as cluster:
        await mark(cluster)
        things = history(1)
        await push(cluster, A, "refs/tags/only", None, things)
        await push(cluster, A, "refs/tags/only", things[-1], [])
        await mark(cluster)
        assert await swept(cluster) == set()
        await push(cluster, A, MAIN, None, things)
        assert await swept(cluster) == names(*things)


@pytest.mark.parametrize(
    ("days", "share", "goes"), [(15, 0.25, True), (13, 0.25, False), (15, 0.0, False)]
)
async def test_the_scrub_starts_a_sweep_if_it_would_free_enough_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, days: int, share: float, goes: bool
) -> None:
    monkeypatch.setattr(garbage_collection, "FREED_BYTES_MIN", 10_000)
    async with InProcessCluster((A,), disks=tmp_path, sweep_share=share, **SOON) as cluster:
        main, gone = await with_garbage(cluster, os.urandom(20_000))
        wall_ms = cluster[A].clock.wall_ms
        cluster[A].clock.wall_ms = lambda: wall_ms() + days * DAY_MS  # type: ignore[method-assign]
        reached, go_on = held_up(insides.garbage_collector(cluster[A].runtime), "consider")
        go_on.set()
        cluster[A].runtime.integrity.begin(None)
        await until(
            reached.is_set if share else lambda: cluster[A].runtime.integrity.state().ended_at_ms,
            30,
        )
        await asyncio.sleep(2 * pack_scheduler.TICK_S)
        await until(lambda: not is_working(insides.packing(cluster[A].runtime)))
        assert await swept(cluster) == names(*main, *([] if goes else gone))


def is_working(scheduler: pack_scheduler.PackScheduler) -> bool:
    return scheduler._packing._one_round.locked()


async def test_a_requested_sweep_has_priority_over_automatic_sweeps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A thorough scrub suggests a sweep for every repository, and does so faster than the node can
    process them."""
    monkeypatch.setattr(garbage_collection, "FREED_BYTES_MIN", 100)
    # Processing all suggestions would take four minutes.
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.25)
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, _ = await with_garbage(cluster)
        register = await cluster.read(A)
        for number in range(1000):
            cluster[A].runtime.storage.inspections.report(
                replace(register, repository=RepoId(f"other/r{number}")), Inspection.WALKED
            )
        await asyncio.sleep(2 * pack_scheduler.TICK_S)
        await mark(cluster)
        assert await swept(cluster) == names(*main)


async def test_access_rights_are_never_swept(tmp_path: Path) -> None:
    async with InProcessCluster((A,), disks=tmp_path, access="tokens") as cluster:
        await cluster[A].service.edits.edit(Credential(operator=A), {"bob": user("bob")})
        assert garbage_collection.obstacle_to_collection(
            cluster.config(A), cluster[A].store, await cluster.read(A, ACCESS_REPOSITORY)
        )


@pytest.mark.long
async def test_a_slow_repair_does_not_bring_back_a_pack_that_a_sweep_removed(
    tmp_path: Path,
) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        _, gone = await with_garbage(cluster)
        register = await cluster.read(B)
        replica = await cluster[B].replica()
        store = cluster[B].store
        await until(lambda: replica.synced >= register.position.version)
        folder = store.path(str(NAME))
        garbage = register.needs(0).packs[-1]
        (folder / "objects/pack" / f"{garbage.name}.pack").unlink()
        real = store.repairer.restage
        downloaded = asyncio.Event()
        go_on = asyncio.Event()

        async def slow(*arguments: Any) -> None:  # a download that takes longer than the sweep
            await real(*arguments)
            downloaded.set()
            await go_on.wait()

        store.repairer.restage = slow
        repair = asyncio.create_task(cluster[B].runtime.integrity.repair(NAME.key))
        await asyncio.wait_for(downloaded.wait(), 30)
        await mark(cluster)
        await swept(cluster)
        assert await replica.is_collected()  # every page view and every push calls is_collected
        go_on.set()
        assert not (await repair).problem
        assert (await create(cluster, B, AGAIN, gone[-1])).kind is OutcomeKind.REJECTED


def staged(cluster: InProcessCluster, node: NodeId) -> dict[str, int]:
    """Returns the number of seconds until each staged file expires."""
    stage = cluster[node].store._stage
    return {
        key[:8]: round(at - time.monotonic())
        for key, at in stage._condemned.items()
        if (stage.folder / f"{key}.pack").exists()
    }


@pytest.mark.long
async def test_a_pack_is_unstaged_within_15_minutes_after_a_late_download(tmp_path: Path) -> None:
    async with one_repository(disks=tmp_path, **SOON) as cluster:
        main = history(1)
        await push(cluster, A, MAIN, None, main)
        await cluster.read(C)
        away = cluster[C].release()
        cluster.network.down.add(C)
        gone = history(1, os.urandom(LARGE_BYTES), main[-1])
        await push(cluster, A, TOPIC, None, gone)
        await (await cluster[A].replica()).write_out()
        await cluster.read(B)
        await (await cluster[B].replica()).write_out()
        cluster[C]._runtime = away
        cluster.network.down.discard(C)
        await until(
            lambda: (
                not any(insides.peers(cluster[node].runtime).suspected for node in cluster.nodes)
            ),
            every_s=0.02,
        )
        await cluster.read(C)
        await push(cluster, A, TOPIC, gone[-1], [])
        await mark(cluster)
        await swept(cluster)
        left = {node: staged(cluster, node) for node in (A, B, C)}
        assert all(s < 900 for each in left.values() for s in each.values()), left


async def test_a_promise_does_not_keep_an_applied_pack_staged(tmp_path: Path) -> None:
    """When B tries to become coordinator, A names the change that it last accepted and has
    already applied."""
    async with one_repository(disks=tmp_path, **SOON) as cluster:
        things = history(1, os.urandom(LARGE_BYTES))
        await push(cluster, A, MAIN, None, things)
        await (await cluster[A].replica()).write_out()
        await push(cluster, B, MAIN, things[-1], history(1, b"next", things[-1]))
        await cluster.read(A)
        await (await cluster[A].replica()).write_out()
        assert len(staged(cluster, A)) == 1


@pytest.mark.long
async def test_a_repaired_pack_is_unstaged_within_15_minutes(tmp_path: Path) -> None:
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        await with_garbage(cluster)
        register = await cluster.read(B)
        replica = await cluster[B].replica()
        await until(lambda: replica.synced >= register.position.version)
        (
            cluster[B].store.path(str(NAME))
            / "objects/pack"
            / f"{register.needs(0).packs[-1].name}.pack"
        ).unlink()
        await cluster[B].runtime.integrity.repair(NAME.key)
        await mark(cluster)
        await swept(cluster)
        assert all(s < 900 for s in staged(cluster, B).values()), staged(cluster, B)


@pytest.mark.long
async def test_a_node_that_restarts_deletes_its_hidden_packs(tmp_path: Path) -> None:
    async with InProcessCluster(disks=tmp_path, replaced_packs_keep_s=2.0) as cluster:
        await with_garbage(cluster)
        await mark(cluster)
        folder = cluster[C].store.path(str(NAME))
        await until(
            lambda: any(file.endswith(".replaced") for file in pack_files(folder)), every_s=0.02
        )
        await cluster[C].release().stop()
        cluster[C].store = DiskObjects(tmp_path / C, GitLimits(free_bytes_min=0))
        await cluster[C].start()
        register = await cluster.read(A)
        await until(lambda: pack_files(folder) == files_of(register), every_s=0.02)


@pytest.mark.long
async def test_a_superseded_sweep_releases_its_staged_pack_within_15_minutes(
    tmp_path: Path,
) -> None:
    """The first sweep has already built its pack."""
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        await with_garbage(cluster, os.urandom(100_000))
        reached, go_on = held_up(insides.packing(cluster[A].runtime)._replacing, "propose")
        await mark(cluster, now=False)
        await asyncio.wait_for(reached.wait(), 30)
        await mark(cluster)
        for node in (B, C):
            await cluster.read(node)
            await (await cluster[node].replica()).write_out()
        go_on.set()
        await swept(cluster)
        left = {node: staged(cluster, node) for node in (A, B, C)}
        assert all(s < 900 for each in left.values() for s in each.values()), left


class Client:
    """A client that pushes and deletes its own branches, and builds on old commits without
    resending them."""

    def __init__(self, cluster: InProcessCluster, seed: int, counts: Counter[str]) -> None:
        self._cluster = cluster
        self._rng = random.Random(seed)
        self._seed = seed
        self._counts = counts
        self._commits: list[Thing] = []
        self.refs: dict[RefName, Oid] = {}

    async def step(self, number: int) -> None:
        rng = self._rng
        node = self._rng.choice((A, B, C))
        ref = RefName(f"refs/heads/{self._seed}-{rng.randrange(3)}")
        draw = rng.random()
        if draw < 0.05:
            outcome = await self._cluster[node].service.writes.start_gc(
                NAME, by=Credential(), now=rng.random() < 0.8
            )
            self._counts[f"mark {outcome.kind.value}"] += 1
        elif draw < 0.3 and ref in self.refs:
            await self._push(node, "deletion", ref, ZERO_OID)
        elif draw < 0.45 and self._commits:
            await self._push(node, "old commit", ref, rng.choice(self._commits[-12:]).oid)
        else:
            size = LARGE_BYTES if draw > 0.99 else MEDIUM_BYTES
            file = blob(rng.randbytes(size) if draw > 0.98 else b"%d %d\n" % (self._seed, number))
            root = tree((b"100644", b"file", file))
            made = commit(
                root,
                *rng.sample(self._commits[-6:], min(len(self._commits), rng.choice((0, 1, 1, 2)))),
            )
            if await self._push(node, "new commit", ref, made.oid, file, root, made):
                self._commits.append(made)

    async def push_a_removed_commit(self, left: set[str]) -> None:
        for gone in [each for each in self._commits if each.oid not in left][-1:]:
            assert not await self._push(
                A, "removed commit", RefName(f"refs/heads/{self._seed}-0"), gone.oid
            )

    async def _push(self, node: NodeId, what: str, ref: RefName, new: Oid, *sent: Thing) -> bool:
        command = Command(ref, self.refs.get(ref, ZERO_OID), new)
        try:
            kind = (
                await push_to(self._cluster[node].service, NAME, [command], pack_of(*sent))
            ).kind
        except PackRefused:
            kind = OutcomeKind.REJECTED
        assert kind in (OutcomeKind.COMMITTED, OutcomeKind.REJECTED)
        self._counts[f"{what} {kind.value}"] += 1
        if kind is OutcomeKind.COMMITTED:
            self.refs = {
                name: oid for name, oid in {**self.refs, ref: new}.items() if oid != ZERO_OID
            }
        return kind is OutcomeKind.COMMITTED


@pytest.mark.slow
@pytest.mark.timeout(0)
async def test_git_fsck_passes_after_random_ref_changes_and_sweeps(
    tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    steps = int(os.environ.get("GITQUORUM_TEST_SWEEP_STEPS", "150"))
    counts = Counter[str]()
    async with one_repository(
        disks=tmp_path, join_packs=16, join_quiet_s=8.0, prepare_timeout_s=30.0, **SOON
    ) as cluster:
        await push(cluster, A, MAIN, None, history(1))
        clients = [
            Client(cluster, 3 * int(pytestconfig.getoption("seed")) + number, counts)
            for number in range(3)
        ]

        async def run(client: Client, first: int) -> None:
            for number in range(first, first + 25):
                await client.step(number)

        for first in range(0, steps // len(clients), 25):
            async with asyncio.timeout(300):
                await asyncio.gather(*(run(client, first) for client in clients))
            await mark(cluster)
            await quiet(cluster)
            left = await swept(cluster)
            for client in clients:
                await client.push_a_removed_commit(left)
        register: Register = await cluster.read(A)
        assert {ref: it.oid for ref, it in register.refs.items() if ref != MAIN} == {
            ref: oid for client in clients for ref, oid in client.refs.items()
        }
        report = cluster[A].runtime.activity.report
    sys.stdout.write(
        f"{report.collections} sweeps, {report.repacks} joins, {dict(sorted(counts.items()))}\n"
    )
    assert report.collections
    assert counts["old commit committed"]
    assert counts["removed commit rejected"], "no push came after its objects had gone"


async def quiet(cluster: InProcessCluster) -> None:
    """Waits until no node has a repack or a sweep to do."""
    packings = [insides.packing(cluster[node].runtime) for node in cluster.nodes]
    await asyncio.sleep(0.1)
    await until(
        lambda: not any(is_working(each) or each._collections or each._plans for each in packings),
        120,
        every_s=0.02,
    )
