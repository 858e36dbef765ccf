"""Uses real git to test which pushes of LFS pointers are refused (L4), and which LFS files a sweep
deletes (L5)."""

import asyncio
import os
import random
from collections import Counter
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.cluster.housekeeping import lfs_gc, pack_scheduler
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, NodeId
from node.protocol.model.lfs import file_named_by
from node.records.access.rules import Credential
from node.service.write.command import Command
from node.storage.git.receive import quarantine
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    one_repository,
    push_to,
)
from tests.support.values.git import Thing, blob, commit, pack_of, tree
from tests.support.values.lfs import download, file_of, pointer, upload
from tests.support.waiting import until

STEPS = int(os.environ.get("STEPS", "60"))
"""The number of random steps. Set ``STEPS=10000`` for the long run."""


def pointing(content: bytes, padding: int = 0) -> list[Thing]:
    """Returns the objects of a commit with one LFS pointer.
    A large ``padding`` forces the node to read the pack with git."""
    blobs = [blob(pointer(content)), *(blob(os.urandom(500)) for _ in range(padding))]
    root = tree(*((b"100644", b"%06d" % number, each) for number, each in enumerate(blobs)))
    return [*blobs, root, commit(root)]


async def push(
    cluster: InProcessCluster, node: NodeId, ref: str, things: list[Thing], *options: bytes
) -> Outcome:
    old = (await cluster.read(node)).refs.get(ref)
    command = Command(ref, old.oid if old else ZERO_OID, things[-1].oid if things else ZERO_OID)
    return await push_to(cluster[node].service, NAME, [command], pack_of(*things), options=options)


async def swept(cluster: InProcessCluster, *, now: bool = True, orphans: bool = True) -> None:
    await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=now, orphans=orphans)
    replica = await cluster[A].replica()
    await until(lambda: not replica.register.marked_packs, every_s=0.02)


@pytest.mark.parametrize(
    ("change", "is_one"),
    [
        (lambda text: text, True),
        (lambda text: b"\n" + text.replace(b"\n", b"\r\n"), True),
        (lambda text: text.replace(b"git-lfs.github", b"hawser.github"), True),
        (lambda text: text.replace(b"\noid", b"\next-0-x sha256:" + b"0" * 64 + b"\noid"), True),
        (lambda text: b"A pointer looks so:\n" + text, False),
        (lambda text: text + b" " * 1000, False),
        (lambda text: pointer(b""), False),
    ],
)
def test_pointers_are_recognized_as_git_lfs_recognizes_them(change: object, is_one: bool) -> None:
    assert file_named_by(change(pointer(b"logo"))) == (file_of(b"logo").sha256 if is_one else None)


@pytest.mark.long
@pytest.mark.parametrize("padding", [0, 70, 1200], ids=["tiny", "small", "large"])
async def test_a_new_pointer_needs_its_file(tmp_path: Path, padding: int) -> None:
    async with one_repository(disks=tmp_path) as cluster:
        first = await push(cluster, A, MAIN, pointing(b"lost", padding))
        assert "was not uploaded" in first.rejections[0][1]
        forced = await push(cluster, A, MAIN, pointing(b"lost", padding), b"missing-files")
        assert forced.kind is OutcomeKind.COMMITTED
        await upload(cluster, A, b"logo")
        assert (
            await push(cluster, B, MAIN, pointing(b"logo", padding))
        ).kind is OutcomeKind.COMMITTED
        assert (
            "was not uploaded"
            in (await push(cluster, C, MAIN, pointing(b"film", padding))).rejections[0][1]
        )
        assert (
            await push(cluster, C, MAIN, pointing(b"film", padding), b"missing-files")
        ).kind is OutcomeKind.COMMITTED
        assert (
            await push(cluster, A, "refs/heads/old", pointing(b"lost", 1))
        ).kind is OutcomeKind.COMMITTED, "no news"


@pytest.mark.long
@pytest.mark.parametrize("padding", [0, 70, 1200], ids=["tiny", "small", "large"])
async def test_git_does_not_search_a_push_without_pointers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, padding: int
) -> None:
    searches = Mock(wraps=quarantine.in_scratch)
    monkeypatch.setattr(quarantine, "in_scratch", searches)
    async with one_repository(disks=tmp_path) as cluster:
        for _ in range(2):
            outcome = await push(cluster, A, MAIN, pointing(b"", padding))
            assert outcome.kind is OutcomeKind.COMMITTED
        assert searches.call_count == 0
        await push(cluster, A, MAIN, pointing(b"lost", padding))
        assert searches.call_count > 0


@pytest.mark.long
async def test_a_sweep_drops_only_old_unreferenced_files(tmp_path: Path) -> None:
    """A recent upload is kept by default, because the push that refers to it may still arrive
    (L5)."""
    async with one_repository(disks=tmp_path, replaced_packs_keep_s=0.2) as cluster:
        for content in (b"secret", b"logo"):
            await upload(cluster, A, content)
            await push(cluster, A, MAIN, pointing(content))
        await upload(cluster, A, b"its push is to come")
        await swept(cluster, now=False)
        assert len((await cluster.read(B)).files) == 3
        await swept(cluster)
        assert list((await cluster.read(B)).files) == [file_of(b"logo").sha256]
        await until(lambda: len(list(tmp_path.glob("*/.lfs/??/*"))) == 3, every_s=0.05)
        assert (
            "was not uploaded"
            in (await push(cluster, B, MAIN, pointing(b"secret"))).rejections[0][1]
        )


@pytest.mark.long
async def test_a_file_that_outlives_its_pointer_is_dropped_only_as_an_orphan(tmp_path, monkeypatch):
    async with one_repository(disks=tmp_path) as cluster:
        await upload(cluster, A, b"draft")
        await push(cluster, A, MAIN, pointing(b"draft"))
        await push(cluster, A, MAIN, pointing(b""))
        with monkeypatch.context() as patch:
            # The file is too new for the first collection.
            patch.setattr(lfs_gc, "old_files", lambda *_: set())
            await swept(cluster, orphans=False)
        await swept(cluster, orphans=False)
        assert await download(cluster, B, b"draft") == b"draft"
        await swept(cluster)
        assert not (await cluster.read(B)).files


@pytest.mark.timeout(420 + STEPS)
async def test_random_sweeps_never_drop_a_referenced_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Four clients behave like git-lfs, while sweeps drop files as aggressively as allowed (L5)."""
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.01)
    rng = random.Random(STEPS)
    steps = iter(range(STEPS))
    counts = Counter[str]()
    contents = {pointing(b"%d" % number)[-1].oid: b"%d" % number for number in range(12)}
    async with one_repository(disks=tmp_path, replaced_packs_keep_s=0.2, join_quiet_s=8) as cluster:

        async def client(ref: str) -> None:
            for step in steps:
                node = rng.choice(cluster.nodes)
                content = rng.choice(list(contents.values()))
                register = await cluster.read(node)
                if file_of(content).sha256 not in register.files:
                    counts[f"upload {(await upload(cluster, node, content)).kind.value}"] += 1
                await asyncio.sleep(0.05 * rng.random())
                counts[
                    f"push {(await push(cluster, node, ref, pointing(content))).kind.value}"
                ] += 1
                register = await cluster.read(node)
                assert all(
                    file_of(contents[each.oid]).sha256 in register.files
                    for each in register.refs.values()
                )
                counts[f"dropped at {register.dropped}"] = 0
                if step % 10 == 5:  # A short run must not depend on chance for its sweeps.
                    await swept(cluster)

        await upload(cluster, A, b"first")
        await asyncio.gather(
            *(client(f"refs/heads/{branch}") for branch in ("main", "b", "c", "d"))
        )
        for ref in (await cluster.read(A)).refs.values():
            assert await download(cluster, C, contents[ref.oid]) == contents[ref.oid]
    drops = sum(key.startswith("dropped") for key in counts) - 1
    print(f"{drops} drops; {dict(+counts)}")  # noqa: T201
    assert drops
