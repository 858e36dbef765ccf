"""Pushes a long history (7,000 commits, 176 tags), and checks that it reaches a second node's repository."""

import subprocess
from functools import partial
from pathlib import Path

import pytest

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.values.git import GIT_ENVIRONMENT, NAME, change_of, created, git, receive, refs_by_git
from tests.support.values.history import long_history


@pytest.mark.slow
async def test_a_real_history_reaches_a_second_node_intact(tmp_path: Path) -> None:
    source = long_history(tmp_path / "source")
    refs = {ref: oid for ref, oid in refs_by_git(source).items() if ref.startswith(("refs/heads/", "refs/tags/"))}
    packed = packed_by_git(source)
    first = DiskObjects(tmp_path / "first", GitLimits(free_bytes_min=0))
    second = DiskObjects(tmp_path / "second", GitLimits(free_bytes_min=0))
    value = await created(first)
    await created(second)

    async with await receive(first, packed) as received:
        updates, refused = await received.examine([RefUpdate(RefName(ref), ZERO_OID, Oid(oid)) for ref, oid in refs.items()])
        assert not refused
        await received.promote()
    assert received.inline == ()
    change = change_of(value, *updates, packs=received.packs)
    after = value.applied(change)

    assert await second.missing(change) == change.packs
    for pack in change.packs:

        async def read(index: bool, offset: int, pack=pack):  # type: ignore[no-untyped-def]
            chunks = await first.reader.open_pack(str(NAME), pack, index, offset)
            assert chunks is not None
            async for chunk in chunks:
                yield chunk

        await second.stage_downloaded(pack, partial(read))
    assert await second.missing(change) == ()

    for store in (first, second):
        await store.apply((change,), after, ())
        await store.sync(str(NAME))
        folder = store.path(str(NAME))
        assert refs_by_git(folder) == refs
        assert "error" not in git("-C", folder, "fsck", "--full", "--strict")
    peeled = {ref: target.peeled for ref, target in after.refs.items() if target.peeled}
    assert peeled
    assert peeled == {ref: git("-C", source, "rev-parse", f"{ref}^{{}}").strip() for ref in peeled}
    clone = tmp_path / "clone"
    git("clone", "-q", "--mirror", "--no-local", second.path(str(NAME)), clone)
    assert refs_by_git(clone) == refs
    await first.close()
    await second.close()


def packed_by_git(source: Path) -> bytes:
    """Returns the pack that a client would send to push everything."""
    command = ["git", "-C", str(source), "pack-objects", "--revs", "--all", "--stdout", "-q"]
    return subprocess.run(command, input=b"", stdout=subprocess.PIPE, env=GIT_ENVIRONMENT, check=True).stdout
