"""The check of small repositories without git passes only what git and the full check pass."""

import shutil

import pytest

from node.protocol.messages import InlinePack
from node.storage.git.packs.packfile import describe_small
from tests.support.values.git import (
    MAIN,
    blob,
    commit,
    created,
    filled,
    git,
    history,
    moved,
    pack_of,
    tag,
    tree,
)

FILE = blob(b"file\n")
LINK = blob(b"file")
FOLDER = tree((b"100755", b"file", FILE))
ELSEWHERE = commit(tree())
ROOT = tree((b"40000", b"folder", FOLDER), (b"120000", b"link", LINK), (b"160000", b"m", ELSEWHERE))
FIRST = commit(FOLDER)
SIDE = commit(FOLDER, message=b"side\n")
MERGE = commit(ROOT, FIRST, SIDE)
TAGGED = blob(b"only a tag has this\n")
TAG = tag(TAGGED)
THINGS = (FILE, LINK, FOLDER, ROOT, FIRST, SIDE, MERGE, TAGGED, TAG)
REFS = {MAIN: MERGE.oid, "refs/tags/v1": TAG.oid}


async def unvalidated(objects, tmp_path, things, refs):
    """Stores a pack that no push could bring, so that its checksums are right."""
    path = tmp_path / "new.pack"
    path.write_bytes(pack_of(*things))
    name = "pack-" + git("index-pack", path).strip()
    pack, index = path.read_bytes(), path.with_suffix(".idx").read_bytes()
    described = describe_small(name, pack, index)
    before = await created(objects)
    change = moved(before, refs, [described])
    after = before.applied(change)
    await objects.apply((change,), after, (InlinePack(described.sha256, pack, index),))
    return after


async def passes(objects, value, *, walked=True):
    return await objects.checker.intact_among([value], {value.repository} if walked else ()) != []


@pytest.mark.parametrize("left_out", [None, *range(len(THINGS))])
async def test_it_agrees_with_git_on_every_missing_object(objects, tmp_path, left_out):
    things = [thing for number, thing in enumerate(THINGS) if number != left_out]
    value = await unvalidated(objects, tmp_path, things, REFS)
    assert await passes(objects, value) == (left_out is None)
    assert await passes(objects, value, walked=False)
    assert (await objects.checker.verify_objects(value.name) is None) == (left_out is None)


WRONG_TREE = tree((b"40000", b"folder", FILE))
LONG = history(100)


@pytest.mark.parametrize(
    "things",
    [
        pytest.param([FILE], id="a branch at a blob"),
        pytest.param([FILE, WRONG_TREE, commit(WRONG_TREE)], id="a blob as a folder"),
        pytest.param(LONG, id="many objects"),
    ],
)
async def test_it_leaves_anything_unusual_to_git(objects, tmp_path, things):
    value = await unvalidated(objects, tmp_path, things, {MAIN: things[-1].oid})
    assert not await passes(objects, value)


async def test_it_notices_a_change_of_any_file_and_any_further_file(objects):
    value = await filled(objects)
    folder = objects.path(value.name)
    assert await passes(objects, value)
    files = [path for path in folder.rglob("*") if path.is_file()]
    assert {".pack", ".idx"} < {path.suffix for path in files}
    for path in files:
        right = path.read_bytes()
        path.chmod(0o644)
        for wrong in (b"?" + right[1:], right + b"?", right[:-1]):
            path.write_bytes(wrong)
            assert not await passes(objects, value, walked=False), path
        path.write_bytes(right)
    for name in ("objects/pack/multi-pack-index", "objects/info", "shallow", "refs/heads/ghost"):
        (folder / name).touch()
        assert not await passes(objects, value, walked=False), name
        (folder / name).unlink()
    assert await passes(objects, value)
    shutil.rmtree(folder)
    assert not await passes(objects, value)
