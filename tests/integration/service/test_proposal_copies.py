"""A backup has an unmerged proposal. Exports, mirrors, bundles and an outpost's clones do not."""

import json

import pytest

from tests.support.github import WEB, Api
from tests.support.in_process.clone import Clone
from tests.support.in_process.git_node import git
from tests.support.in_process.mirror_pair import pair, register
from tests.support.in_process.outposts import world
from tests.support.in_process.terminal import terminal
from tests.support.merge_queue import STRICT, Queue
from tests.support.proposed_packs import propose, upload
from tests.support.pulls import ROLES, Team, team
from tests.support.secrets_by_id import downloads, fetch, fetches
from tests.support.values.lfs import file_of, pointer

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PICTURE = b"a picture"


async def propose_file(api, content=PICTURE, number=1):
    """Returns the proposal's head."""
    assert (await upload(api, content)).status == 200
    assert not await propose(api, "topic", pointer(content))
    return (await api.get(f"pulls/{number}"))["head"]["sha"]


def large_files_in(mirror):
    return {file.read_bytes() for file in mirror.glob("lfs/objects/*/*/*")}


async def test_no_export_has_or_misses_the_large_files_of_a_proposal(tmp_path, capsys):
    async with team(tmp_path) as t, terminal(t.site, capsys) as shell:

        async def exported(who, code=0):
            line = f"repo export --all {tmp_path / who} --json"
            ran = await shell.run(line, token=t.tokens.get(who), code=code)
            (saved,) = json.loads(ran.out)["repositories"]
            return large_files_in(tmp_path / who / f"{WEB}.git"), saved["unlisted_files"]

        await propose_file(t.rita, b"merged")
        await t.land(1)
        await propose_file(t.rita, number=2)
        await upload(t.rita, b"not proposed yet")
        await propose_file(t.dave, b"by a writer", number=3)
        await t.dave("PATCH", "pulls/3", {"state": "closed"})
        assert await exported("bob") == ({b"merged"}, 0)
        ran = await shell.run(f"repo export {WEB} {tmp_path / 'one'}", token=t.tokens["bob"])
        assert "also stores large files" not in ran.err

        await upload(t.bob, b"orphan")
        assert await exported("bob", code=1) == ({b"merged"}, 1)
        for admin in ("ada", "root"):
            assert await exported(admin) == ({b"merged", b"orphan"}, 0)

        await shell.run(f"repo export --id {WEB} {tmp_path / 'by-id'}")
        assert large_files_in(tmp_path / "by-id") == {b"merged", b"orphan", b"not proposed yet"}
        await shell.run(f"backup {tmp_path / 'backup'}")
        assert list((tmp_path / "backup").rglob(f"*{file_of(PICTURE).sha256}*"))


async def test_a_guest_learns_only_how_many_large_files_proposals_have(tmp_path):
    async with team(tmp_path) as t:
        await t.site.edit({WEB: {"public": True}})
        await propose_file(t.rita)
        for api, files in ((t.bob, [file_of(PICTURE).sha256]), (Api(t.site), [])):
            shown = await api.get(f"/repos/{WEB}?proposed_files=true")
            assert shown["proposed_files"] == {"count": 1, "size": len(PICTURE), "files": files}


async def test_a_push_mirror_gets_neither_a_proposal_nor_its_candidate(
    tmp_path, capsys, monkeypatch
):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here = both.here
        t = Team(here, {name: (await here.account(name)).token for name in ROLES})
        await here.commit(WEB, {"text": "1"})
        await here.edit({WEB: {"grants": ROLES, "public": True}})
        await t.protect(**STRICT)
        queue = Queue(t)
        head = await propose_file(t.rita)
        await t.bob("PUT", "pulls/1/release", {"sha": head})
        await t.review(1)
        await queue.report(head)
        await queue.ask(1, "merge")
        candidate = (await queue.candidate(1)).commit
        target = Api(both.there, token=both.other.token)

        await both.add()
        await t.branch("later")
        await both.reaches("current")
        theirs = await register(both.there)
        assert set(theirs.refs) == {"refs/heads/main", "refs/heads/later"}
        assert not theirs.files
        assert not any([await fetches(target, each) for each in (head, candidate)])
        assert not await fetches(Api(here), candidate)

        await queue.report(candidate)
        await queue.landed(1)
        await both.reaches("current")
        assert await fetches(target, head)
        assert await downloads(target, PICTURE)


async def test_a_bundle_has_no_proposal(tmp_path):
    async with team(tmp_path, bundle_bytes_min=1) as t:
        head = await propose_file(t.rita)
        bundles = t.site.service.bundles
        await bundles.for_clone(WEB)
        bundle = await bundles.for_clone(WEB)
        path = f"/{WEB}.git/bundles/{bundles.keeper_tag(WEB)}-{bundle.sha256}.bundle"
        (tmp_path / "bundle").write_bytes((await t.ada("GET", path)).body)

        clone = Clone(tmp_path / "clone")
        refs = clone.git("bundle", "unbundle", str(tmp_path / "bundle"))
        assert refs == f"{await t.tip()} refs/heads/main"
        objects = clone.git("cat-file", "--batch-all-objects", "--batch-check")
        assert head not in objects
        assert len(objects.splitlines()) == 3


async def test_an_outpost_gives_a_clone_or_a_guest_nothing_of_a_proposal(tmp_path):
    async with world(tmp_path) as w:
        rita = Api(w.site, token=(await w.site.account("rita")).token)
        await w.site.edit({WEB: {"grants": {"rita": "read"}, "public": True}})
        earlier = await propose_file(rita)
        await w.add_outpost()
        later = await propose_file(rita, b"later")
        await w.wait_for(lambda: len(w.register("eu").files) == 2)
        assert await w.equal() == {"refs/heads/main": w.first}

        (far,) = w.nodes("eu")
        guest = Api(w.site, far)
        assert await fetches(guest, w.first)
        assert not any([await downloads(guest, each) for each in (PICTURE, b"later")])
        assert not any([await fetches(guest, each) for each in (earlier, later)])
        bob = Api(w.site, far, w.tokens["bob"])
        assert await Clone(tmp_path / "clone").refs(bob) == {"refs/heads/main": w.first}
        assert b"PACK\0\0\0\2\0\0\0\3" in await fetch(bob, f"want {w.first}")

        # A new outpost begins with home's packs. Afterwards it gets only what the refs reach.
        folder = w.cluster[far].store.path(w.outpost().id)
        objects = git("cat-file", "--batch-all-objects", "--batch-check", cwd=folder)
        assert earlier.encode() in objects
        assert later.encode() not in objects
