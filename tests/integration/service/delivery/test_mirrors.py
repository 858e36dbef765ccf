"""Push mirrors with real git and HTTP. The other host is a second cluster."""

import asyncio
import json
import os
import shutil
from hashlib import sha256

import pytest

from node.common.ports.mirrors import DataStamp
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.service.delivery.mirrors.targets import HttpTargets
from node.storage.data_stamp import FILE, DiskDataStamp
from tests.support.github import WEB
from tests.support.in_process.git_node import git
from tests.support.in_process.mirror_pair import pair, register
from tests.support.in_process.runtime import OPERATOR, A, stream
from tests.support.in_process.site import words
from tests.support.pulls import propose
from tests.support.values.lfs import pointer

SETTINGS = "/acme/web/settings"


async def upload(to, content):
    """Stores a large file, and returns its pointer."""
    file = LargeFile(Digest(sha256(content).hexdigest()), len(content))
    await to.service.files.upload(await register(to), file, stream(content), by=OPERATOR)
    version = "version https://git-lfs.github.com/spec/v1"
    return f"{version}\noid sha256:{file.sha256}\nsize {len(content)}\n"


@pytest.mark.long
async def test_a_history_arrives_in_pieces_after_its_large_files(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("node.service.delivery.mirrors.failures.PIECE_BYTES", 25_000)
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here = both.here
        await here.commit("acme/web", {"old.psd": await upload(here, b"old")})
        await here.commit("acme/web", {"old.psd": await upload(here, os.urandom(300_000))})
        for number in range(6):
            await here.commit("acme/web", {f"{number}": os.urandom(10_000)})
        git("tag", "v1", "main~2", cwd=here.client("acme/web"))
        await here.push("acme/web")
        sent = set((await register(here)).files)
        await upload(here, b"the asset of a draft release")

        assert "copy is current" in (await both.add()).out
        await both.assert_equal()
        theirs = await register(both.there)
        assert set(theirs.files) == sent
        assert max(each.pack.size_bytes for each in theirs.packs.values()) < 25_000

        await here.commit("acme/web", {"new.psd": await upload(here, b"new")}, branch="a")
        await both.assert_equal()
        assert len((await register(both.there)).files) == 3


@pytest.mark.long
@pytest.mark.parametrize("case", ["reported", "loss-accepted", "lfs-url"])
async def test_a_large_file_that_is_uploaded_after_its_pointer_follows(
    tmp_path, capsys, monkeypatch, case
):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        uploads = []
        original = HttpTargets.upload

        async def noting(self, remote, files, read):
            uploads.extend(files)
            await original(self, remote, files, read)

        monkeypatch.setattr(HttpTargets, "upload", noting)
        await both.add()
        await both.here.commit("acme/web", {"late.psd": pointer(b"late")})
        (problem,) = (await both.reaches("failing")).problems
        assert "gitquorum lfs missing acme/web" in problem.text
        if case == "lfs-url":
            await both.here.commit("acme/web", {".lfsconfig": f"[lfs]\nurl = {both.other.url}\n"})
            await both.reaches("current")
        if case == "loss-accepted":
            await both.shell.run("lfs missing acme/web --accept")
            await both.here.commit("acme/web", {"a": "1"})
            await both.reaches("current")

        assert not uploads
        await upload(both.here, b"late")
        await both.assert_equal()
        # The listing offers the file again, to learn whether the target has it.
        assert {each.size_bytes for each in uploads} == {4}


@pytest.mark.long
async def test_each_state_is_named_with_a_cure_that_works(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here, there, shell = both.here, both.there, both.shell
        first = await here.commit("acme/web", {"a": "1"})
        await here.create("acme/new", {"a": "1"})
        assert "create an empty repository" in (await both.add("acme/new", code=2)).err
        assert "refuses the token" in (await both.add(token="wrong", code=2)).err
        await both.add()

        # Somebody pushes to the target.
        shutil.copytree(here.client("acme/web"), there.client("acme/web"), dirs_exist_ok=True)
        foreign = await there.commit("acme/web", {"a": "theirs"})
        await here.commit("acme/web", {"a": "2"})
        await here.commit("acme/web", {"b": "2"}, branch="topic", onto=first)
        await both.reaches("failing")
        listing = (await shell.run("push-mirror list")).out
        assert "gitquorum push-mirror overwrite copy acme/web" in listing
        assert (await register(there)).refs["refs/heads/main"].oid == foreign

        # The branch is protected there too.
        await there.edit({"acme/web": {"protect": {"refs/heads/main": {"force": []}}}})
        refused = await shell.run("push-mirror overwrite copy acme/web main", code=1)
        assert f"discards {foreign}" in refused.err
        assert "the target refuses refs/heads/main" in refused.err
        assert "refs/heads/topic" in (await register(there)).refs
        await there.edit({"acme/web": {"protect": None}})
        await shell.run("push-mirror retry copy")
        await both.assert_equal()

        # The token is revoked.
        second = await there.account("second", admin=True)
        await there.edit({"root": {"disabled": True}})
        await here.commit("acme/web", {"a": "4"})
        (problem,) = (await both.reaches("failing")).problems
        assert "gitquorum push-mirror token copy" in problem.text
        both.types(second.token)
        await shell.run("push-mirror token copy")
        await both.assert_equal()

        printed = [
            (await shell.run(line)).out
            for line in ("push-mirror list --json", "access log", "access export", "hook list")
        ]
        assert json.loads(printed[0])[0]["state"] == "current"
        assert f"{both.other.url}/acme/{{name}}.git" in printed[1]
        assert "armed" not in printed[2]
        assert not any(second.token in text for text in printed)

        await shell.run("push-mirror remove copy")
        assert len((await register(there)).refs) == 2


@pytest.mark.long
async def test_a_tag_with_the_full_name_of_a_branch_does_not_stop_it(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        first = await both.here.commit("acme/web", {"a": "1"})
        git("tag", "refs/heads/main", first, cwd=both.here.client("acme/web"))
        await both.here.push("acme/web")
        said = await both.add(code=1)
        assert "git would take it for refs/heads/main" in said.err
        second = await both.here.commit("acme/web", {"a": "2"})
        async with asyncio.timeout(30):
            while (theirs := await register(both.there)).refs[theirs.head].oid != second:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        assert list(theirs.refs) == ["refs/heads/main"]


@pytest.mark.long
async def test_patterns_that_match_nothing_cause_a_warning(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        await both.here.commit("acme/web", {"a": "1"})
        both.types(both.other.token)
        url = f"{both.other.url}/acme/{{name}}.git".replace("//", "//root@")
        add = f"push-mirror add copy {url} --repos 'acme/*' --refs main --refs 'v*'"
        for line in (add, "push-mirror list"):
            said = await both.shell.run(line)
            assert "copy: refs/heads/v* matches no ref" in said.err
            assert "refs/heads/main matches" not in said.err
        await both.assert_equal()


@pytest.mark.long
async def test_an_admin_manages_a_mirror_on_the_settings_page(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here = both.here
        await here.commit("acme/web", {"a": "ours"})
        await both.there.commit("acme/web", {"a": "theirs"})
        ada, bob = await here.account("ada"), await here.account("bob")
        await here.edit({"acme/web": {"grants": {"ada": "admin", "bob": "write"}}})
        form = {
            "do": "mirror",
            "name": "copy",
            "url": f"{both.other.url}/acme/web.git",
            "target_token": both.other.token,
        }
        assert (await bob.post(SETTINGS, form | {"token": bob.token})).status == 403
        unconfirmed = await ada.post(SETTINGS, form | {"token": "wrong"})
        assert unconfirmed.status == 403
        assert both.other.token.encode() not in unconfirmed.body
        assert (await ada.post(SETTINGS, form | {"token": ada.token})).status == 303

        (conflict,) = (await both.reaches("failing")).problems[0].conflicts
        assert "somebody else has changed refs/heads/main" in await ada.reads(SETTINGS)
        assert (await ada.post(SETTINGS, {"do": "mirror-retry", "name": "copy"})).status == 303
        await both.reaches("failing")
        form = {"do": "mirror-overwrite", "name": "copy", "conflicts": conflict.id}
        assert "refs/heads/main" in words(await ada.post(SETTINGS, form))
        assert (await ada.post(SETTINGS, form | {"sure": "", "token": ada.token})).status == 303
        await both.assert_equal()
        assert "✓ current" in await ada.reads(SETTINGS)

        report = (await both.shell.run("user disable ada --dry-run")).out
        assert "the push mirror copy" in report
        form = {"do": "mirror-remove", "name": "copy", "sure": ""}
        assert (await ada.post(SETTINGS, form)).status == 303
        assert not await here.service.mirrors.states(OPERATOR)


async def test_the_stamp_shows_a_copy_but_not_a_move(tmp_path):
    (tmp_path / "data").mkdir()
    await DiskDataStamp(tmp_path / "data").save(DataStamp(1, "generation"))
    await asyncio.sleep(0.02)
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    (tmp_path / "data").rename(tmp_path / "moved")
    (tmp_path / "moved" / FILE).chmod(0o640)
    assert await DiskDataStamp(tmp_path / "moved").load() == DataStamp(1, "generation")
    assert (await DiskDataStamp(tmp_path / "copy").load()).is_copy
    assert await DiskDataStamp(tmp_path / "data").load() is None


def has_requests(folder, register):
    objects = git("cat-file", "--batch-all-objects", "--batch", cwd=folder)
    return b"Confidential" in objects or any(ref.startswith(PULLS_PREFIX) for ref in register.refs)


@pytest.mark.long
async def test_a_push_mirror_gets_the_branches_but_not_the_requests(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        await both.here.commit(WEB, {"text": "1\n"})
        await propose(both.here, both.shell.token)
        await both.add()
        await both.reaches("current")
        for each, expected in ((both.here, True), (both.there, False)):
            replica = await each.cluster[A].replica(RepositoryName.parse(WEB))
            await replica.write_out()
            assert "refs/heads/topic" in replica.register.refs
            assert has_requests(each.cluster[A].store.path(WEB), replica.register) is expected


@pytest.mark.long
async def test_a_tag_that_would_hide_a_protected_branch_is_not_sent(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here = both.here
        await here.commit("acme/web", {"one": "1"})
        await here.commit("acme/web", {"two": "2"}, branch="stable")
        git("tag", "stable", "refs/heads/stable", cwd=here.client("acme/web"))
        await here.push("acme/web")
        await here.edit({"acme/web": {"protect": {"refs/heads/stable": {"push": ["admin"]}}}})

        assert "does not send refs/tags/stable" in (await both.add(code=1)).err
        assert set((await register(both.there)).refs) == {"refs/heads/main", "refs/heads/stable"}

        await here.edit({"acme/web": {"protect": None}})
        await here.commit("acme/web", {"three": "3"})
        await both.assert_equal()


@pytest.mark.long
async def test_a_tag_that_the_target_withholds_is_deleted_there(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        client = both.here.client("acme/web")
        first = await both.here.commit("acme/web", {"one": "1"})
        await both.here.commit("acme/web", {"two": "2"}, branch="stable")
        git("tag", "stable", first, cwd=client)
        await both.here.push("acme/web")
        await both.add()
        rules = {"refs/heads/stable": {"push": ["admin"]}}
        await both.there.edit({"acme/web": {"protect": rules}})
        await both.assert_equal()

        remote = both.shell.remote("acme/web", both.shell.token)
        await asyncio.to_thread(git, "push", remote, ":refs/tags/stable", cwd=client)
        await both.assert_equal()


@pytest.mark.long
@pytest.mark.parametrize("loss", ["files", "rollback"])
async def test_large_files_that_the_target_has_lost_are_sent_again(
    tmp_path, capsys, monkeypatch, loss
):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here, other = both.here, both.other
        first = await here.commit("acme/web", {"a": "1"})
        last = await here.commit("acme/web", {"logo.psd": await upload(here, b"logo")})
        await both.add()

        async def set_main(oid):
            push = ("push", "-f", "-o", "missing-files", other.remote("acme/web", other.token))
            cwd = here.client("acme/web")
            await asyncio.to_thread(git, *push, f"{oid}:refs/heads/main", cwd=cwd)

        await set_main(first)
        await other.run("repo sweep acme/web --now --yes")
        assert not (await register(both.there)).files
        if loss == "files":
            await set_main(last)
            assert "current" in (await both.shell.run("push-mirror list")).out
        else:
            await both.shell.run("push-mirror overwrite copy acme/web main")
        assert (await register(both.there)).files.keys() == (await register(here)).files.keys()


@pytest.mark.long
async def test_an_import_names_a_withheld_tag_and_does_not_prune_it(tmp_path, capsys, monkeypatch):
    async with pair(tmp_path, capsys, monkeypatch) as both:
        here = both.here
        first = await here.commit("acme/web", {"one": "1"})
        await here.commit("acme/web", {"two": "2"}, branch="stable")
        git("tag", "stable", first, cwd=here.client("acme/web"))
        await here.push("acme/web")
        source = both.shell.remote("acme/web", both.shell.token)
        await both.other.run(f"repo import {source} acme/copy")
        await here.edit({"acme/web": {"protect": {"refs/heads/stable": {"push": ["admin"]}}}})

        updated = await both.other.run(f"repo import {source} acme/copy --update --prune --json")
        report = json.loads(updated.out)
        assert report["deleted"] == 0
        assert "refs/tags/stable: the source withholds it" in report["left_out"][0]
