"""Git repacks exactly the chosen packs, and verification refuses any other result (K2)."""

import os
import zlib
from collections.abc import AsyncIterator
from dataclasses import replace
from hashlib import sha1, sha256
from pathlib import Path

import pytest

from node.common.ports.errors import PackRefused
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.locations import QUARANTINE, STAGE
from node.storage.git.packs import repacker
from node.storage.git.packs.packfile import Pack
from node.storage.git.store import DiskObjects
from tests.support.in_process.repacked import all_repacked, files_of, pack_files, with_pushes
from tests.support.values.git import NAME, Thing, blob, chunked, git, history, pack_of, pushed, tag

REPOSITORY = str(NAME)


def indexed(folder: Path, content: bytes) -> tuple[PackRef, bytes]:
    (folder / "x.pack").write_bytes(content)
    name = git("index-pack", "-o", folder / "x.idx", folder / "x.pack").strip()
    index = (folder / "x.idx").read_bytes()
    return PackRef(f"pack-{name}", digest(content), len(content), digest(index), len(index)), index


def digest(content: bytes) -> Digest:
    return Digest(sha256(content).hexdigest())


async def staged(objects: DiskObjects, pack: PackRef, content: bytes, index: bytes) -> PackRef:
    def read(is_index: bool, offset: int) -> AsyncIterator[bytes]:
        return chunked((index if is_index else content)[offset:])

    await objects.stage_downloaded(pack, read)
    return pack


async def offered(objects: DiskObjects, folder: Path, *things: Thing) -> PackRef:
    content = pack_of(*things)
    pack, index = indexed(folder, content)
    return await staged(objects, pack, content, index)


async def test_a_merged_pack_contains_exactly_the_objects_of_its_inputs(
    objects: DiskObjects, tmp_path: Path
) -> None:
    register, things = await with_pushes(objects, 4)
    loose = blob(b"no ref reaches this")
    named = tag(things[2])
    register = await pushed(
        objects, register, pack_of(loose, named, things[9]), {"refs/tags/v1": named.oid}, "tag"
    )
    # The commits' parents and the tag's target are in packs that are not repacked.
    chosen = register.needs(3).packs
    joined = await objects.repacker.join(REPOSITORY, chosen)
    await objects.repacker.check(REPOSITORY, joined, chosen)
    with Pack(tmp_path / "data" / STAGE / joined.sha256, ObjectFormat.SHA1) as pack:
        assert pack.names(0, 256) == b"".join(
            sorted(thing.raw for thing in (*things[6:], loose, named))
        )
    assert pack_files(objects.path(REPOSITORY)) == files_of(register)
    assert not [
        name for name in os.listdir(tmp_path / "data" / QUARANTINE) if name.startswith(".join-")
    ]


@pytest.mark.parametrize("names_at_once", [1, 20_000])
async def test_a_pack_with_a_missing_or_an_extra_object_is_refused(
    objects: DiskObjects, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names_at_once: int
) -> None:
    monkeypatch.setattr(repacker, "NAMES_AT_ONCE", names_at_once)
    register, things = await with_pushes(objects, 3)
    replaced = register.needs(0).packs
    extra = blob(b"smuggled")
    await objects.repacker.check(REPOSITORY, await offered(objects, tmp_path, *things), replaced)
    for lost in things:
        lie = await offered(objects, tmp_path, *(thing for thing in things if thing is not lost))
        with pytest.raises(PackRefused, match=f"lacks object {lost.oid}"):
            await objects.repacker.check(REPOSITORY, lie, replaced)
    with pytest.raises(PackRefused, match=f"has object {extra.oid}"):
        await objects.repacker.check(
            REPOSITORY, await offered(objects, tmp_path, *things, extra), replaced
        )


async def test_a_pack_with_a_plausible_index_but_wrong_content_is_refused(
    objects: DiskObjects, tmp_path: Path
) -> None:
    """All checksums match, and the index lists the expected object IDs.
    Only git can detect that one blob was altered."""
    register, things = await with_pushes(objects, 2)
    _, index = indexed(tmp_path, pack_of(*things, level=zlib.Z_NO_COMPRESSION))
    content = pack_of(blob(b"jello\n0"), *things[1:], level=zlib.Z_NO_COMPRESSION)
    index = index[:-40] + content[-20:]
    index += sha1(index).digest()
    lie = PackRef(
        f"pack-{content[-20:].hex()}", digest(content), len(content), digest(index), len(index)
    )
    with pytest.raises(PackRefused, match="different index"):
        await objects.repacker.check(
            REPOSITORY, await staged(objects, lie, content, index), register.needs(0).packs
        )


async def test_damaged_packs_are_neither_repacked_nor_trusted(
    objects: DiskObjects, tmp_path: Path
) -> None:
    register, things = await with_pushes(objects, 3)
    first, second, third = register.needs(0).packs
    packs = objects.path(REPOSITORY) / "objects" / "pack"
    os.unlink(packs / f"{third.name}.idx")
    os.link(packs / f"{second.name}.idx", packs / f"{third.name}.idx")
    with pytest.raises(PackRefused, match=f"{third.name}: checksum"):
        await objects.repacker.join(REPOSITORY, (first, second, third))
    with pytest.raises(PackRefused, match=f"{third.name}: checksum"):
        await objects.repacker.check(
            REPOSITORY, await offered(objects, tmp_path, *things[:6]), (first, second, third)
        )


async def test_a_merged_pack_is_also_verified_when_it_is_in_memory(
    objects: DiskObjects, tmp_path: Path
) -> None:
    register, things = await with_pushes(objects, 2)
    content = pack_of(*things)
    pack, index = indexed(tmp_path, content)
    await objects.stage_inline([(pack, InlinePack(pack.sha256, content, index))])
    await objects.repacker.check(REPOSITORY, pack, register.needs(0).packs)
    with pytest.raises(PackRefused, match="different index"):
        await objects.repacker.check(
            REPOSITORY, replace(pack, index_sha256=pack.sha256), register.needs(0).packs
        )


async def test_a_repack_may_produce_a_pack_identical_to_one_of_its_inputs(
    objects: DiskObjects,
) -> None:
    register, things = await with_pushes(objects, 3)
    for _ in range(2):
        once = await all_repacked(objects, register)
        register = await pushed(
            objects,
            once,
            pack_of(history(1)[0]),
            {f"refs/tags/t{once.position.version}": things[0].oid},
            "t",
        )
    again = await all_repacked(objects, register)
    assert set(again.packs) == set(once.packs)
    assert files_of(again) <= pack_files(objects.path(REPOSITORY))
