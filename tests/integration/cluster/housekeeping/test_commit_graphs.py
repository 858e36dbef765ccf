"""A large repository keeps a commit-graph, and no decision rests on it (K5).
Runs on a full node with real git."""

import asyncio
import struct
from hashlib import sha1
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from node.common.commit_graph import CHAIN, GRAPHS, SINGLE_FILE, is_sound, layers_of
from node.common.ports.errors import FetchRefused, PackRefused
from node.common.ports.object_reader import Log
from node.protocol.model.ids import ZERO_OID
from node.records.access.rules import Credential
from node.service.read.upload_pack import UploadPackRequest
from node.service.write.command import Command
from node.storage.git.packs.commit_graph import graph_version
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.in_process.indexed import LARGE, covered, graphed, grown, hurry
from tests.support.in_process.repacked import push
from tests.support.in_process.runtime import (
    A,
    B,
    InProcessCluster,
    chunks_of,
    one_repository,
    push_to,
)
from tests.support.values.access import user
from tests.support.values.git import MAIN, NAME, Thing, commit, git, history, pack_of
from tests.support.waiting import until

NO_PARENT = 0x70000000


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    hurry(monkeypatch)


def chunk_offsets(layer: bytes) -> dict[bytes, int]:
    return dict(struct.iter_unpack(">4sQ", layer[8 : 8 + 12 * layer[6]]))


def listed_in(layer: bytes) -> list[str]:
    chunks = chunk_offsets(layer)
    (count,) = struct.unpack_from(">L", layer, chunks[b"OIDF"] + 255 * 4)
    names = layer[chunks[b"OIDL"] :][: 20 * count]
    return [name.hex() for (name,) in struct.iter_unpack("20s", names)]


def listed(folder: Path) -> list[str]:
    return [oid for layer in layers_of(folder) for oid in listed_in(layer.read_bytes())]


def forge(folder: Path, child: Thing, parent: Thing | None) -> None:
    """Gives a commit of the newest layer another first parent, and corrects the checksums.
    It must not be a tip, which git often reads without the graph."""
    layer = layers_of(folder)[-1]
    content = bytearray(layer.read_bytes()[:-20])
    entry_at = chunk_offsets(content)[b"CDAT"] + 36 * listed_in(content).index(child.oid)
    position = listed(folder).index(parent.oid) if parent else NO_PARENT
    struct.pack_into(">L", content, entry_at + 20, position)
    checksum = sha1(content)
    layer.with_name(f"graph-{checksum.hexdigest()}.graph").write_bytes(content + checksum.digest())
    chain = (folder / CHAIN).read_text().split()
    (folder / CHAIN).unlink()
    (folder / CHAIN).write_text("".join(f"{it}\n" for it in (*chain[:-1], checksum.hexdigest())))
    assert is_sound(folder)


def flip_a_bit(folder: Path) -> None:
    layer = layers_of(folder)[0]
    content = bytearray(layer.read_bytes())
    content[len(content) // 2] ^= 1
    layer.chmod(0o644)
    layer.write_bytes(content)


def lose_a_layer(folder: Path) -> None:
    layers_of(folder)[0].unlink()


def garble_the_chain(folder: Path) -> None:
    (folder / CHAIN).unlink()
    (folder / CHAIN).write_bytes(b"\0" * 41)


def run_another_program(folder: Path) -> None:
    git("-C", folder, "commit-graph", "write", "--reachable")
    assert (folder / SINGLE_FILE).exists()


async def failing(*_: object, anew: bool) -> None:
    raise PackRefused("out of memory")


async def logged(cluster: InProcessCluster, tip: Thing, *, with_graph: bool) -> int:
    wanted = Log(tip.oid, ZERO_OID, 1000, "%H", with_graph=with_graph)
    return (await chunks_of(cluster[A].store.reader.export(str(NAME), wanted))).count(b"\0")


async def test_the_graph_is_extended_by_a_layer_with_changed_paths(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        tip = await grown(cluster, None, 300)
        folder = await graphed(cluster)
        (base,) = layers_of(folder)
        await grown(cluster, tip, 20)
        await graphed(cluster)
        first, second = layers_of(folder)
        assert first == base
        assert len(listed_in(second.read_bytes())) == 20
        assert b"BDAT" in chunk_offsets(second.read_bytes())
        git("-C", folder, "commit-graph", "verify")


@pytest.mark.long
async def test_a_node_that_catches_up_builds_its_own_indexes(tmp_path: Path) -> None:
    async with one_repository(disks=tmp_path, **LARGE) as cluster:
        await cluster[A].release().stop()
        await push(cluster, B, MAIN, None, history(300))
        cluster[A].store = DiskObjects(tmp_path / A, GitLimits(free_bytes_min=0))
        await cluster[A].start()
        assert len(listed(await covered(cluster, 1))) == 300


async def test_a_repository_gets_a_graph_long_before_it_gets_a_bitmap(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, bitmap_objects=10_000) as cluster:
        await grown(cluster, None, 1000)
        folder = await graphed(cluster)
        assert len(listed(folder)) == 1000
        assert not list(folder.rglob("*.bitmap"))


async def test_a_small_repository_gets_no_graph(tmp_path: Path) -> None:
    settings = LARGE | {"bitmap_objects": 10_000}
    async with one_repository((A,), disks=tmp_path, join_packs=2, **settings) as cluster:
        with capture_logs() as logs:
            await grown(cluster, await grown(cluster, None, 10), 10)
            await until(lambda: any(line["event"] == "replaced packs deleted" for line in logs))
        assert not (cluster[A].store.path(str(NAME)) / GRAPHS).exists()


async def test_a_repack_keeps_the_graph(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, join_packs=3, **LARGE) as cluster:
        tip = await grown(cluster, None, 1000)
        (base,) = layers_of(await graphed(cluster))
        inode = base.stat().st_ino
        await grown(cluster, await grown(cluster, tip, 1), 1)
        await until(lambda: cluster[A].runtime.activity.report.packs_deleted, every_s=0.02)
        assert base.stat().st_ino == inode
        assert is_sound(cluster[A].store.path(str(NAME)))


@pytest.mark.parametrize("builds", [True, False], ids=["rebuilt", "build fails"])
async def test_the_graph_lists_no_commit_that_was_collected(tmp_path: Path, builds: bool) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        await grown(cluster, None, 300)
        gone = history(50, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        folder = await graphed(cluster)
        assert gone[-1].oid in listed(folder)
        if not builds:
            cluster[A].store.repacker.make_graph = failing
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=True)
        await covered(cluster, 1)
        assert gone[-1].oid not in listed(folder)
        assert len(listed(folder)) == (300 if builds else 0)


@pytest.mark.parametrize(
    "damage", [flip_a_bit, lose_a_layer, garble_the_chain, run_another_program]
)
async def test_a_damaged_graph_is_not_read_and_the_scrub_replaces_it(tmp_path, damage) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        tip = await grown(cluster, None, 300)
        folder = await covered(cluster, 1)
        damage(folder)
        assert not is_sound(folder)
        assert await logged(cluster, tip, with_graph=True) == 300
        cluster[A].runtime.integrity.begin(None)
        await graphed(cluster)
        git("-C", folder, "commit-graph", "verify")


async def test_the_scrub_finds_a_forged_graph(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        things = history(300)
        tip = things[-1]
        await push(cluster, A, MAIN, None, things)
        folder = await covered(cluster, 1)
        forge(folder, things[-4], None)
        assert await logged(cluster, tip, with_graph=True) == 2
        assert await logged(cluster, tip, with_graph=False) == 300
        report = await cluster[A].runtime.integrity.repair(NAME.key)
        assert report.found == ("commit-graph: it does not agree with the commits",)
        await graphed(cluster)
        assert await logged(cluster, tip, with_graph=True) == 300


async def test_a_commit_from_the_far_future_is_no_damage(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        things = history(300)
        future = commit(things[-2], things[-1], who=b"A <a@example.org> %d +0000" % 2**35)
        await push(cluster, A, MAIN, None, [*things, future])
        await graphed(cluster)
        tip = await grown(cluster, future, 300)
        await graphed(cluster)
        assert await logged(cluster, tip, with_graph=True) == 601
        assert (await cluster[A].runtime.integrity.examine(NAME.key)).found == ()


async def test_a_graph_that_a_restart_interrupted_is_built_at_the_first_fetch(
    tmp_path: Path,
) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        begun = asyncio.Event()

        async def endless(*_: object, anew: bool) -> None:
            begun.set()
            await asyncio.Event().wait()

        cluster[A].store.repacker.make_graph = endless
        await grown(cluster, await grown(cluster, None, 300), 1)
        await until(begun.is_set)
        await cluster[A].release().stop()
        cluster[A].store = DiskObjects(tmp_path / A, GitLimits(free_bytes_min=0))
        await cluster[A].start()
        register = (await cluster[A].replica()).register
        assert graph_version(cluster[A].store.path(str(NAME))) is None
        wanted = UploadPackRequest(b"0000", "", b"")
        await chunks_of(cluster[A].service.fetches.upload_pack(register, wanted))
        await graphed(cluster)
        await covered(cluster, 2)


async def test_a_forged_graph_does_not_allow_a_force_push(tmp_path: Path) -> None:
    operator = Credential(operator=A)
    bob = Credential.of("bob-all")
    async with InProcessCluster((A,), disks=tmp_path, access="tokens", **LARGE) as cluster:
        service = cluster[A].service
        await service.edits.edit(operator, {"ada": user("ada", admin=True), "bob": user("bob")})
        await service.names.create(NAME, by=operator, head=None, key=None)
        await service.edits.edit(operator, {str(NAME): {"grants": {"bob": "write"}}})
        main = history(100)
        other = history(200, b"other")
        creations = [
            Command(MAIN, ZERO_OID, main[-1].oid),
            Command("refs/heads/other", ZERO_OID, other[-1].oid),
        ]
        await push_to(service, NAME, creations, pack_of(*main, *other), by=bob)
        folder = await graphed(cluster)
        forge(folder, other[-4], main[-1])
        git("-C", folder, "merge-base", "--is-ancestor", main[-1].oid, other[-1].oid)

        above = history(1, b"above", other[-1])
        for tip, pack in ((other[-1], pack_of()), (above[-1], pack_of(*above))):
            forced = [Command(MAIN, main[-1].oid, tip.oid)]
            outcome = await push_to(service, NAME, forced, pack, by=bob)
            assert dict(outcome.rejections) == {MAIN: "protected: force needs admin"}


async def test_a_forged_graph_does_not_change_which_objects_a_fetch_gets(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        main = history(250)
        await push(cluster, A, MAIN, None, main)
        folder = await covered(cluster, 1)
        for bitmap in folder.glob("objects/pack/*.bitmap"):
            bitmap.unlink()
        wanted = f"0032want {main[-1].oid}\n0032have {main[2].oid}\n0009done\n"
        request = f"0012command=fetch\n00010010no-progress\n{wanted}0000".encode()

        async def objects_sent():
            reader = cluster[A].store.reader
            answer = await chunks_of(
                reader.upload_pack(str(NAME), protocol="version=2", request=request)
            )
            return int.from_bytes(answer.partition(b"PACK")[2][4:8])

        sent = await objects_sent()
        forge(folder, main[-4], main[2])
        assert await objects_sent() == sent > 100


async def test_a_forged_graph_does_not_make_an_unreachable_commit_fetchable(tmp_path: Path) -> None:
    """Protocol v0 serves only what the refs reach."""
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        main = history(150)
        await push(cluster, A, MAIN, None, main)
        gone = history(100, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        folder = await covered(cluster, 2)
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        await (await cluster[A].replica()).write_out()
        forge(folder, main[-4], gone[-1])
        assert gone[-1].oid in git("-C", folder, "rev-list", MAIN)
        request = f"0032want {gone[-1].oid}\n00000032have {gone[2].oid}\n0009done\n".encode()
        with pytest.raises(FetchRefused, match="not our ref"):
            await chunks_of(
                cluster[A].store.reader.upload_pack(str(NAME), protocol="", request=request)
            )


async def test_a_forged_graph_does_not_make_a_collection_drop_history(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **LARGE) as cluster:
        first = await grown(cluster, None, 1)
        gone = history(1, b"gone")
        await push(cluster, A, "refs/heads/gone", None, gone)
        await push(cluster, A, "refs/heads/gone", gone[-1], [])
        things = history(299, b"main", first)
        await push(cluster, A, MAIN, first, things)
        folder = await graphed(cluster)
        forge(folder, things[-4], None)
        repacker = cluster[A].store.repacker
        collect = repacker.collect
        counts = []

        async def watched(*arguments):
            counts.append(git("-C", folder, "rev-list", "--count", MAIN))
            return await collect(*arguments)

        repacker.make_graph = failing
        repacker.collect = watched
        await cluster[A].service.writes.start_gc(NAME, by=Credential(), now=True)
        await until(lambda: len(list(folder.glob("objects/pack/*.pack"))) == 1, every_s=0.02)
        assert set(counts) == {"2\n"}, "the graph was wrong during the collection"
        stored = git("-C", folder, "cat-file", "--batch-all-objects", "--batch-check")
        assert len(stored.splitlines()) == 900
