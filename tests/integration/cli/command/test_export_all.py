"""``repo export`` saves releases, and ``--all`` saves every repository or says what it has not."""

import asyncio
import errno
import json
import os
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import patch
from urllib.parse import quote

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.progress import Silent
from node.cli.client.sending.local import LocalRepository
from node.cli.exporting import all_repositories, large_files
from node.cli.exporting.folder import MARKER, opened
from tests.support.asgi import ask
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import A
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.lfs import file_of, pointer

pytestmark = pytest.mark.slow

WEB = "acme/web"


class Leaver:
    """Fills a cluster of one node, and saves it in ``folder``."""

    def __init__(self, here, shell, folder):
        self.here = here
        self.shell = shell
        self.folder = folder

    async def save(self, options="", **expected):
        ran = await self.shell.run(f"repo export --all {self.folder} --json {options}", **expected)
        return json.loads(ran.out)

    async def upload(self, name, content):
        await self._send("PUT", f"/{name}.git/info/lfs/objects/{file_of(content).sha256}", content)

    async def release(self, name, tag, assets=(), **fields):
        path = f"/api/v3/repos/{name}/releases"
        answer = await self.shell.rest("POST", path, {"tag_name": tag, **fields})
        assert answer.ok, answer
        number = answer.body["id"]
        for file, content in assets:
            await self._send("POST", f"{path}/{number}/assets?name={quote(file)}", content)
        return number

    async def _send(self, method, path, content):
        headers = {"Authorization": f"Bearer {self.shell.token}"}
        answer = await ask(self.here.apps[A], method, path, content, headers)
        assert answer.status in (200, 201), answer.body

    def large_files(self, name):
        return {file.read_bytes() for file in self.folder.glob(f"{name}.git/lfs/objects/*/*/*")}

    def tip(self, path):
        return LocalRepository(self.folder / path).run("rev-parse", "HEAD")


@asynccontextmanager
async def leaving(tmp_path, capsys):
    async with site(tmp_path, replicas=1) as here, terminal(here, capsys) as shell:
        yield Leaver(here, shell, tmp_path / "saved")


def names_in(result, part="repositories"):
    return [each["repo_id"] for each in result[part]]


def assets_in(folder):
    """Returns the content of each asset by its name, as ``release.json`` locates it."""
    assets = json.loads((folder / "release.json").read_text())["assets"]
    return {each["name"]: (folder / each["file"]).read_bytes() for each in assets}


@pytest.fixture
def downloaded(monkeypatch):
    """The SHA-256 of each large file that a command has received."""
    hashes = []
    save = large_files._save

    def record(blocks, file):
        hashes.append(file.name)
        return save(blocks, file)

    monkeypatch.setattr(large_files, "_save", record)
    return hashes


@pytest.mark.long
async def test_everything_is_saved_and_a_rerun_fetches_only_what_is_missing(
    tmp_path, capsys, downloaded
):
    async with leaving(tmp_path, capsys) as user:
        tip = await user.here.create("acme/Web", {"art": pointer(b"art")})
        page = await user.here.create("acme/web.wiki", {"Home.md": "Welcome"})
        await user.upload(WEB, b"art")
        await user.upload(WEB, b"orphan")
        number = await user.release(WEB, "v1", [("app.bin", b"installer")], body="Notes")
        await user.shell.run("repo create acme/empty --object-format sha256")
        client = user.here.folder / "clients/acme/modern"
        git("init", "--quiet", "--bare", "--object-format=sha256", str(client))
        modern = await user.here.create("acme/modern", {"a": "text"})
        await user.here.create("acme/gone")
        await user.shell.run("repo delete acme/gone --yes")

        result = await user.save()
        assert names_in(result) == ["acme/empty", "acme/modern", "acme/Web", "acme/web.wiki"]
        assert names_in(result, "trash") == ["acme/gone"]
        assert "commit statuses and file locks" in result["left_out"]
        assert user.tip("acme/web.git") == tip
        assert user.tip("acme/web.wiki.git") == page
        assert user.tip("acme/modern.git") == modern
        assert LocalRepository(user.folder / "acme/empty.git").object_format().value == "sha256"
        assert user.large_files(WEB) == {b"art", b"orphan", b"installer"}
        release = user.folder / f"acme/web.git/releases/v1-{number}"
        assert (release / "notes.md").read_text() == "Notes"
        assert assets_in(release) == {"app.bin": b"installer"}
        assert user.folder.stat().st_mode & 0o077 == 0

        downloaded.clear()
        (release / "assets/app.bin").write_bytes(b"inst")
        (release / "notes.md").write_text("No")
        result = await user.save()
        assert not any(each["new"] for each in result["repositories"])
        assert downloaded == [file_of(b"installer").sha256]
        assert assets_in(release) == {"app.bin": b"installer"}
        assert (release / "notes.md").read_text() == "Notes"


async def test_a_mirror_has_every_release_under_a_safe_name_of_its_own(
    tmp_path, capsys, monkeypatch
):
    def refuse_link(*_):
        raise OSError(errno.EPERM, "this file system has no hard links")

    monkeypatch.setattr("node.cli.exporting.releases.PAGE", 2)
    target = tmp_path / "web.git"
    root = target / "releases"
    tags = ["v1", "V1", "a/b", "a.b", "$(;)", "/".join(["é" * 100] * 3)]
    files = {"App": b"upper", "app": b"lower", "notes.md": b"asset", "x" * 255: b"long"}
    async with leaving(tmp_path, capsys) as user:
        await user.here.create(WEB, {"a": "text"})
        for tag in tags:
            await user.release(WEB, tag, body=tag, draft=True)
        number = await user.release(WEB, "v1", files.items(), body="published")
        with monkeypatch.context() as plain_disk:
            plain_disk.setattr(os, "link", refuse_link)
            ran = await user.shell.run(f"repo export {WEB} {target}")
        assert "7 releases" in ran.out
        assert "do not point to" not in ran.err
        assert {file.read_text() for file in root.glob("*/notes.md")} == {*tags, "published"}
        assert assets_in(root / f"v1-{number}") == files
        paths = [str(path).casefold() for path in root.rglob("*")]
        assert len(set(paths)) == len(paths)

        await user.shell.rest("DELETE", f"/api/v3/repos/{WEB}/releases/{number}")
        result = json.loads((await user.shell.run(f"repo export {WEB} {target} --json")).out)
        assert result["releases"] == 6
        assert result["kept"] == [str(root / f"v1-{number}")]
        assert assets_in(root / f"v1-{number}") == files

        ran = await user.shell.run(f"repo export --id {WEB} {tmp_path / 'by-id.git'}")
        assert "--id leaves out the notes" in ran.err


@pytest.mark.long
async def test_renames_and_deletions_between_runs_lose_nothing(tmp_path, capsys):
    async with leaving(tmp_path, capsys) as user:
        renamed = await user.here.create("acme/a", {"a": "renamed"})
        deleted = await user.here.create("acme/b", {"a": "deleted"})
        replaced = await user.here.create("acme/c", {"a": "replaced"})
        await user.save()
        await user.shell.run("repo rename acme/a acme/z")
        await user.shell.run("repo delete acme/b --yes")
        await user.shell.run("repo delete acme/c --yes")
        await user.shell.run("repo create acme/c --yes")

        result = await user.save()
        assert {each["repo_id"]: each["new"] for each in result["repositories"]} == {
            "acme/c": True,
            "acme/z": False,
        }
        assert [Path(each).name for each in result["kept"]] == ["b.git", "c.git.former-1"]
        assert user.tip("acme/z.git") == renamed
        assert user.tip("acme/b.git") == deleted
        assert user.tip("acme/c.git.former-1") == replaced


async def test_a_user_gets_what_the_role_allows_and_is_told_the_rest(tmp_path, capsys):
    async with leaving(tmp_path, capsys) as user:
        token = (await user.here.account("bob")).token
        await user.here.create("acme/secret")
        await user.here.create(WEB, {"a": "text"}, grants={"bob": "read"})
        await user.here.create("bob/files")
        await user.release(WEB, "v1", [("plan", b"of a draft")], draft=True)
        await user.upload("bob/files", b"orphan")

        result = await user.save(token=token, code=1)
        assert names_in(result) == [WEB, "bob/files"]
        assert result["repositories"][0]["releases"] == 0
        assert result["repositories"][0]["unlisted_files"] == 1
        assert result["left_out"][0].startswith("repositories that bob/browser may not read")
        assert user.large_files(WEB) == set()
        assert user.large_files("bob/files") == {b"orphan"}
        await user.save("--missing-files", token=token)


@pytest.mark.long
async def test_failures_are_named_and_a_rerun_completes_the_folder(tmp_path, capsys, monkeypatch):
    def fill_disk(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async with leaving(tmp_path, capsys) as user:
        await user.here.create("acme/a")
        await user.upload("acme/a", b"orphan")
        await user.here.create("acme/b")
        with monkeypatch.context() as full:
            full.setattr(large_files, "_save", fill_disk)
            result = await user.save(code=1)
        assert [each["reason"] for each in result["failed"]] == [
            "[Errno 28] No space left on device",
            "not tried, because the disk is full",
        ]

        foreign = user.folder / "acme/b.git/thesis"
        foreign.parent.mkdir()
        foreign.write_text("mine")
        tip = await user.here.create("acme/c", {"a": "text"})
        marker = "refs/gitquorum/incomplete/import/x"
        push = ("push", "--quiet", user.shell.remote("acme/c"))
        client = user.here.client("acme/c")
        await asyncio.to_thread(git, *push, f"{tip}:{marker}", cwd=client)
        result = await user.save(code=1)
        assert names_in(result) == ["acme/a"]
        assert "did not write it" in result["failed"][0]["reason"]
        assert "it is incomplete" in result["failed"][1]["reason"]
        assert foreign.read_text() == "mine"
        assert user.large_files("acme/a") == {b"orphan"}

        foreign.unlink()
        await asyncio.to_thread(git, *push, f":{marker}", cwd=client)
        killed_clone = user.folder / MARKER / "clone"
        killed_clone.mkdir()
        (killed_clone / "HEAD").write_text("ref")
        assert names_in(await user.save()) == ["acme/a", "acme/b", "acme/c"]


async def test_a_repository_that_is_deleted_during_the_run_does_not_count_as_saved(
    tmp_path, capsys, monkeypatch
):
    async with leaving(tmp_path, capsys) as user:
        loop = asyncio.get_running_loop()
        stored_files = all_repositories.stored_files

        def list_and_delete(*arguments):
            files = stored_files(*arguments)
            deletion = user.shell.rest("DELETE", f"/repos/{WEB}")
            assert asyncio.run_coroutine_threadsafe(deletion, loop).result(60).ok
            return files

        await user.here.create(WEB)
        await user.upload(WEB, b"orphan")
        monkeypatch.setattr(all_repositories, "stored_files", list_and_delete)
        assert names_in(await user.save(code=1), "failed") == [WEB]


async def test_wrong_arguments_a_foreign_folder_and_a_missing_token_are_refused(tmp_path, capsys):
    async with leaving(tmp_path, capsys) as user:
        user.folder.mkdir()
        (user.folder / "thesis").write_text("mine")
        new = tmp_path / "new"
        for words in ("", f"--all {WEB} {new}", f"--all --id {new}", f"--all --local {new}"):
            await user.shell.run(f"repo export {words}", code=2)
        ran = await user.shell.run(f"repo export --all {user.folder}", code=2)
        assert "choose a new or empty folder" in ran.err
        assert os.listdir(user.folder) == ["thesis"]

        user.shell.token = ""
        ran = await user.shell.run(f"repo export --all {new}", code=1)
        assert "you are not signed in" in ran.err
        assert not new.exists()


def test_two_commands_cannot_write_one_folder(tmp_path):
    with (
        opened(tmp_path, Silent()),
        pytest.raises(CommandError, match="another command is writing"),
        opened(tmp_path, Silent()),
    ):
        pass


async def test_a_later_export_runs_git_only_for_what_has_changed(tmp_path, capsys, monkeypatch):
    def counted(self, path):
        opened_mirrors.add(path.name)
        initialize(self, path)

    async def examined():
        opened_mirrors.clear()
        assert names_in(await leaver.save()) == ["acme/api", "acme/docs", WEB]
        return opened_mirrors

    opened_mirrors = set()
    initialize = LocalRepository.__init__
    monkeypatch.setattr(LocalRepository, "__init__", counted)
    async with leaving(tmp_path, capsys) as leaver:
        for name in ("acme/api", "acme/docs", WEB):
            await leaver.here.create(name, {"file": "1"})
        await leaver.upload(WEB, b"logo")
        first = await leaver.save()
        assert await examined() == set()
        assert [each | {"new": True} for each in (await leaver.save())["repositories"]] == first[
            "repositories"
        ]

        tip = await leaver.here.commit("acme/api", {"file": "2"})
        await leaver.here.edit({"acme/docs": {"about": "The manual"}})
        assert await examined() == {"api.git", "docs.git"}
        assert leaver.tip("acme/api.git") == tip

        next(leaver.folder.glob(f"{WEB}.git/lfs/objects/*/*/*")).unlink()
        assert await examined() == {"web.git"}
        assert leaver.large_files(WEB) == {b"logo"}


async def test_an_admins_later_export_asks_only_for_what_the_feeds_cannot_confirm(
    tmp_path, capsys, monkeypatch
):
    async def asked():
        with patch.object(all_repositories, "_save", wraps=all_repositories._save) as save:
            assert names_in(await leaver.save()) == ["acme/api", WEB]
        return [call.args[1] for call in save.call_args_list]

    async with leaving(tmp_path, capsys) as leaver:
        for name in ("acme/api", WEB):
            await leaver.here.create(name, {"file": "1"})
        await leaver.save()
        assert await asked() == []

        outdated = (await leaver.shell.rest("GET", "/repos")).body["repositories"]
        monkeypatch.setattr(all_repositories, "each_listed", lambda _: outdated)
        tip = await leaver.here.commit(WEB, {"file": "2"})
        assert await asked() == [WEB]
        assert leaver.tip(f"{WEB}.git") == tip
