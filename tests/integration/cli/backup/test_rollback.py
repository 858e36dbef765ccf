"""After a rollback, ``restore`` says what only the backup has and brings it back, and no pruning
removes it before that."""

import json
import re
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import pytest

from node.cli.backup.folder.backup_set import backup_file
from node.cli.backup.folder.opening import writing
from node.protocol.model.names import RepositoryName
from tests.integration.cli.backup.rollbacks import operator, reasons
from tests.support.in_process.runtime import push_to
from tests.support.values.lfs import file_of, pointer
from tests.support.values.ssh import public_line

pytestmark = pytest.mark.slow


def as_made_by_0_4_0(path):
    """Rewrites the backups without the fields that 0.4.0 did not write."""
    with writing(path) as folder:
        backups = [folder.backup(number) for number in folder.numbers()]
        for file in path.glob("backups/*"):
            file.unlink()
        for each in backups:
            saved = {key: replace(value, creation=None) for key, value in each.repositories.items()}
            folder.add(replace(each, repositories=saved, cluster_id="", only_copies=None))


async def test_lost_pushes_are_reported_protected_and_restored(tmp_path, capsys):
    async with operator(tmp_path, capsys) as op:
        for name in (
            "same",
            "ahead",
            "behind",
            "level",
            "past",
            "trashed",
            "erased",
            "past-restored",
        ):
            await op.site.create(f"acme/{name}", {"name": name})
        await op.copy_cold()
        for name in ("new", "reused"):
            await op.site.create(f"acme/{name}")
        lost = {
            name: await op.site.commit(f"acme/{name}", {"lost": name})
            for name in ("behind", "level", "past", "new", "reused")
        }
        await op.site.commit("acme/trashed", {"lost": "trashed"})
        api = "/api/v3/repos/acme/behind"
        assert (
            await op.shell.rest("POST", f"{api}/statuses/{lost['behind']}", {"state": "failure"})
        ).ok
        assert (await op.shell.rest("POST", f"{api}/releases", {"tag_name": "v1"})).ok
        await op.large_file("PUT", "acme/behind", b"large")
        await op.run("backup")

        await op.roll_back()
        await op.site.create("acme/reused", {"another": "repository"})
        for number, name in enumerate(("ahead", "level", "past", "past")):
            await op.site.commit(f"acme/{name}", {"later": str(number)})
        await op.shell.run("repo delete acme/trashed --yes")
        await op.shell.run("repo delete acme/erased --permanent --yes")
        expected = {
            "behind": "behind",
            "level": "diverged",
            "new": "missing",
            "past": "diverged",
            "reused": "missing",
        }
        for removed in ([], [2]):
            nightly = await op.run("backup", "--keep 1", code=2)
            assert reasons(nightly) == [
                (1, f"acme/{name}", why)
                for name, why in (expected | {"trashed": "diverged"}).items()
            ]
            assert nightly["removed"] == removed
        assert (await op.run("backup prune", "--keep 1"))["kept"] == [1, 3]

        only = "--only acme/same --only acme/ahead"
        assert (await op.run("restore", f"--number 1 {only}"))["compared"] == {
            "acme/same": "same",
            "acme/ahead": "ahead",
        }
        result = await op.run("restore", code=1)
        mismatches = {
            "acme/behind": "behind",
            "acme/level": "diverged",
            "acme/past": "diverged",
            "acme/reused": "other",
        }
        assert {name: result["compared"][name] for name in result["failed"]} == mismatches
        assert result["restored"] == ["acme/new", "acme/trashed"]
        text = await op.shell.run(f"restore '{op.backups}'", code=1)
        assert "1 behind, 2 diverged" in text.out
        assert re.findall("^  (gitquorum .*)", text.out, re.MULTILINE) == result["commands"]

        await op.follow(result)
        copies = {
            "behind": "behind-restored",
            "level": "level-restored",
            "past": "past-restored-2",
            "reused": "reused-restored",
        }
        assert {name: await op.tip(f"acme/{copies.get(name, name)}") for name in lost} == lost
        answer = await op.shell.rest("GET", f"{api}-restored/commits/main/status")
        assert answer.body["state"] == "failure"
        assert [
            each["tag_name"]
            for each in (await op.shell.rest("GET", f"{api}-restored/releases")).body
        ] == ["v1"]
        assert await op.large_file("GET", "acme/behind-restored", b"large") == b"large"
        assert (await op.run("restore"))["failed"] == {}
        last = await op.run("backup", "--keep 1")
        assert last["only_copies"] == []
        assert last["removed"] == [1, 3]
        assert last["last_copies"] == ["acme/erased"]


@pytest.mark.long
async def test_a_loss_that_an_earlier_version_has_backed_up_over_is_found(tmp_path, capsys):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.copy_cold()
        for number in range(2):
            await op.site.commit("acme/web", {"lost": str(number)})
            await op.run("backup")
        await op.roll_back()
        as_made_by_0_4_0(op.backups)
        assert (await op.run("restore", code=1))["compared"] == {"acme/web": "behind"}
        for number in range(3):
            await op.site.commit("acme/web", {"later": str(number)})
        await op.run("backup", code=2)
        as_made_by_0_4_0(op.backups)
        assert reasons(await op.run("backup", code=2)) == [(2, "acme/web", "diverged")]

        aside = (op.backups / backup_file(2)).rename(tmp_path / "aside")
        pruned = await op.run("backup prune", "--keep 1 --dry-run")
        assert reasons(pruned, "protected") == [(1, "acme/web", "diverged")], (
            "an earlier backup stands in for a deleted one"
        )
        aside.rename(op.backups / backup_file(2))

        told = (await op.shell.run(f"backup '{op.backups}'", code=2)).out
        given_up = json.loads(
            (await op.shell.run(re.search("gitquorum (backup prune .*)", told)[1] + " --json")).out
        )
        assert given_up["removed"] == [2]
        assert (await op.run("backup", "--keep 1"))["removed"] == [1, 3, 4, 5]
        assert [file.name for file in op.backups.glob("backups/*")] == ["000006.json"]


@pytest.mark.long
async def test_an_earlier_version_s_backup_is_recognized_if_all_of_it_was_rolled_back(
    tmp_path, capsys
):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.copy_cold()
        await op.site.commit("acme/web", {"file": "2"})
        await op.site.edit({"ada": {"kind": "user"}})
        await op.run("backup")
        await op.roll_back()
        as_made_by_0_4_0(op.backups)
        assert reasons(await op.run("backup", code=2)) == [
            (1, "acme/web", "behind"),
            (1, "gitquorum/access", "behind"),
        ]
        await op.follow(await op.run("restore", code=1))
        assert (await op.run("backup", "--keep 1"))["removed"] == [1, 2]


@pytest.mark.long
async def test_pushes_that_a_recovery_has_given_up_are_protected_and_restored(tmp_path, capsys):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.site.create("acme/api", {"file": "1"})
        await op.copy_cold()
        lost = await op.site.commit("acme/web", {"file": "2"})
        await op.run("backup")
        await op.roll_back()
        await op.site.commit("acme/api", {"file": "2"})
        for name in ("acme/web", "acme/api"):
            await op.site.edit({name: {"archived": True}})
            # A repository without its history may be recovered.
            op.site.service.snapshots._transfers.unfilled[name] = None
            report = await op.site.service.recovery.recover(
                "operator", RepositoryName.parse(name), accept_loss=True
            )
            assert report.state == "done"
        assert reasons(await op.run("backup", "--keep 1", code=2)) == [(1, "acme/web", "behind")]
        await op.follow(await op.run("restore", code=1))
        assert await op.tip("acme/web-restored") == lost
        assert (await op.run("backup", "--keep 1"))["removed"] == [1, 2]


@pytest.mark.long
async def test_a_large_file_that_only_an_old_backup_has_is_protected_and_uploaded_again(
    tmp_path, capsys
):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.large_file("PUT", "acme/web", b"logo")
        await op.run("backup")
        await op.shell.run("repo sweep acme/web --now --delete-orphans --yes")
        with patch(
            "tests.support.in_process.site.push_to", partial(push_to, options=(b"missing-files",))
        ):
            await op.site.commit("acme/web", {"logo.psd": pointer(b"logo")})
        for _ in range(2):
            assert reasons(await op.run("backup", "--keep 1"), "protected") == [
                (1, "acme/web", "large files")
            ]
        assert (await op.run("restore"))["restored"] == ["acme/web"]
        assert await op.large_file("GET", "acme/web", b"logo") == b"logo"
        assert (await op.run("backup", "--keep 1"))["removed"] == [1, 3]


@pytest.mark.long
async def test_a_restore_replaces_a_large_file_that_is_listed_but_lost(tmp_path, capsys):
    async def lose_and_restore(name):
        (path,) = tmp_path.glob(f"**/.lfs/??/{file_of(b'logo').sha256}")
        path.unlink()
        await op.run("restore")
        assert await op.large_file("GET", name, b"logo") == b"logo"

    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.large_file("PUT", "acme/web", b"logo")
        await op.run("backup")
        await lose_and_restore("acme/web")

        await op.shell.run("repo rename acme/web acme/site")
        await lose_and_restore("acme/site")


@pytest.mark.long
async def test_rights_that_a_rollback_has_lost_are_reported_and_written_back(tmp_path, capsys):
    async def records():
        return (await op.shell.rest("GET", "/access")).body["records"]

    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"}, public=True)
        revoked = (await op.site.account("bob")).token
        await op.site.edit({"acme": {"kind": "group"}, "eve": {"kind": "user"}})
        await op.copy_cold()
        await op.site.edit(
            {"bob": {"tokens": None}, "acme/web": None, "ada": {"kind": "user"}, "eve": None}
        )
        tip = await op.site.create("acme/new", {"file": "1"}, grants={"ada": "write"})
        saved = await records()
        await op.run("backup")
        await op.roll_back()
        assert (await op.shell.rest("GET", "/access", token=revoked)).ok
        nightly = await op.run("backup", "--keep 1", code=2)
        assert reasons(nightly) == [(1, "acme/new", "missing"), (1, "gitquorum/access", "behind")]

        op.shell.token = (await op.site.account("root", admin=True, token="newer")).token
        result = await op.run("restore", code=1)
        assert list(result["failed"]) == ["acme/new", "gitquorum/access"], (
            "acme may now be another group"
        )
        await op.follow(result)
        present = await records()
        assert present["root"]["tokens"].pop("newer"), "the caller is not locked out"
        assert present == saved
        assert await op.tip("acme/new") == tip
        assert (await op.shell.rest("GET", "/access", token=revoked)).status == 401

        await op.site.edit({"ada": {"disabled": True}})
        assert (await op.run("restore"))["failed"] == {}
        assert (await op.run("backup", "--keep 1"))["removed"] == [1, 2]

    async with operator(tmp_path / "other", capsys) as other:
        for command in ("backup {} --keep 1", "restore {} --accounts --yes"):
            await other.shell.run(command.format(f"'{op.backups}'"), code=2)
        assert [file.name for file in op.backups.glob("backups/*")] == ["000003.json"]


@pytest.mark.long
async def test_lost_settings_follow_a_repository_that_has_another_name_than_in_the_backup(
    tmp_path, capsys
):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"name": "web"}, public=True)
        await op.site.create("acme/api", {"name": "api"})
        await op.copy_cold()
        await op.site.edit({"acme/web": None, "acme/api": {"about": "The API"}})
        for old, new in (("web", "site"), ("api", "web")):
            path = f"/repos/acme/{old}/rename?reuse_name=true"
            assert (await op.shell.rest("POST", path, {"to": f"acme/{new}"})).ok
        await op.run("backup")
        await op.roll_back()

        result = await op.run("restore", code=1)
        assert list(result["failed"]) == ["gitquorum/access"]
        await op.follow(result)
        records = (await op.shell.rest("GET", "/access")).body["records"]
        assert {name: each for name, each in records.items() if "/" in name} == {
            "acme/api": {"about": "The API"}
        }
        assert (await op.run("restore"))["failed"] == {}


@pytest.mark.long
async def test_a_renamed_repository_keeps_its_credentials_if_a_copy_gets_the_saved_name(
    tmp_path, capsys
):
    async def records():
        return (await op.shell.rest("GET", "/access")).body["records"]

    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"file": "1"})
        await op.site.edit(
            {
                "acme/web": {
                    "tokens": {"ci": {"sha256": "a" * 64}},
                    "keys": {"cd": {"key": public_line()}},
                }
            }
        )
        credentials = (await records())["acme/web"]
        about = {"about": "The site"}
        await op.copy_cold()
        await op.site.commit("acme/web", {"file": "2"})
        await op.site.edit({"acme/web": about})
        assert (await op.shell.rest("POST", "/repos/acme/web/rename", {"to": "acme/site"})).ok
        await op.run("backup")
        await op.roll_back()

        result = await op.run("restore", code=1)
        assert result["restored"] == ["acme/site"]
        await op.follow(result)
        present = await records()
        assert present["acme/web"] == credentials | about
        assert present["acme/site"] == about


@pytest.mark.long
async def test_a_suggested_name_is_not_one_that_the_same_restore_brings_back(tmp_path, capsys):
    async with operator(tmp_path, capsys) as op:
        await op.site.create("acme/web", {"name": "web"})
        await op.copy_cold()
        await op.site.create("acme/web-restored", {"name": "copy"})
        await op.run("backup")
        await op.roll_back()
        lost = await op.site.commit("acme/web", {"lost": "push"})
        await op.run("backup", code=2)
        await op.roll_back()
        await op.run("backup", code=2)
        result = await op.run("restore", code=1)
        assert result["restored"] == ["acme/web-restored"]
        await op.follow(result)
        assert await op.tip("acme/web-restored-2") == lost
