"""A large backlog is transferred in pieces. The tests reduce the piece size to 50 kB."""

import os
from hashlib import sha256
from unittest.mock import patch

import pytest

from node.common.ports.errors import ReadUnavailable
from node.protocol import repack
from node.service.outposts import reconciler
from node.service.outposts.carrier import Carrier
from node.service.outposts.large_files import FileSync
from tests.support.in_process.outposts import MAIN, WEB, world
from tests.support.in_process.runtime import A
from tests.support.values.lfs import pointer


async def no_files(*_):
    return False


@pytest.mark.long
async def test_a_backlog_is_transferred_in_pieces_and_resumes_after_an_interruption(
    tmp_path, monkeypatch
):
    run = Carrier._run
    stored = []
    heads = set()

    async def interrupted(carrier, *arguments, **options):
        outcome = await run(carrier, *arguments, **options)
        # Only the transfer of a piece names a commit to store.
        if options.get("stores"):
            stored.append(options["stores"])
            heads.add(w.refs()[MAIN])
            if len(stored) == 1:
                raise ReadUnavailable("interrupted")
        return outcome

    monkeypatch.setattr(repack, "PIECE_BYTES", 50_000)
    async with world(tmp_path) as w:
        await w.add_outpost()
        bob = await w.clone("bob", w.leader())
        name = sha256(b"film").hexdigest()
        before = w.refs()[MAIN]
        with (
            patch.object(Carrier, "_run", interrupted),
            patch.object(FileSync, "to_home", no_files),
        ):
            with w.paused():
                assert (
                    await w.call(w.leader(), "PUT", f"/{WEB}.git/info/lfs/objects/{name}", b"film")
                ).status == 200
                await bob.commit("film", pointer(b"film").decode())
                commits = [await bob.commit(file, os.urandom(35_000).hex()) for file in "abc"]
                await bob.push()
            assert (await w.equal())[MAIN] == commits[-1]
        assert stored == commits[:2]
        assert heads == {before}
        assert name in w.register().files
        assert max(each.pack.size_bytes for each in w.register().packs.values()) <= 50_000
        assert w.register().pack_bytes < 3 * 50_000


@pytest.mark.long
async def test_an_outpost_is_marked_as_incomplete_until_it_has_all_refs(tmp_path, monkeypatch):
    push = Carrier.push
    order = []
    mark = "refs/gitquorum/incomplete/import/x"

    async def noted(carrier, pushed, *arguments):
        order.extend(
            update.ref for update in pushed.updates if update.ref.startswith((mark, "refs/tags/"))
        )
        return await push(carrier, pushed, *arguments)

    monkeypatch.setattr(reconciler, "PAGE", 1)
    async with world(tmp_path) as w:
        await w.add_outpost()
        ada = await w.clone("ada", A)
        monkeypatch.setattr(Carrier, "push", noted)
        for refs in ((f"HEAD:{mark}", "HEAD:refs/tags/a"), (f":{mark}", "HEAD:refs/tags/b")):
            await ada.push("--atomic", *refs)
            await w.wait_for(lambda refs=refs: refs[1].removeprefix("HEAD:") in w.refs())
            await w.equal()
    assert list(dict.fromkeys(order)) == [mark, "refs/tags/a", "refs/tags/b"]
    assert order[-1] == mark
