"""``git add -A`` stages none of the secrets and private data that a command writes."""

import shlex
from pathlib import Path

import pytest

from node.__main__ import main
from node.cli.client import store
from node.cli.importing.workspace import workspace
from tests.support.cluster.harness import Work
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal

ALERTS = "--observability --alert-to https://alerts.example.org/secret"
FORMS = {
    "local": ["init --nodes 1", f"init {ALERTS}"],
    "named": ["-C cluster init --nodes 1"],
    "helm": ["init --helm dev/git --nodes 2", "init --helm dev/git --nodes 2 --removed git-1"],
    "machines": ["init --url https://127.0.0.1:8443 --url https://127.0.0.2:8443"],
}


@pytest.fixture
def work(tmp_path, monkeypatch):
    work = Work.init(tmp_path / "infra")
    monkeypatch.chdir(work.path)
    monkeypatch.delenv("GITQUORUM_HOME", raising=False)
    return work


def run(*lines):
    for line in lines:
        assert main(shlex.split(line)) == 0


def staged(work):
    work.git("add", "-A")
    listed = work.git("ls-files").out
    work.git("read-tree", "--empty")
    return listed.splitlines()


def make_like_an_earlier_release(work):
    for file in work.path.glob("*/.gitignore"):
        file.unlink()
    assert staged(work)


@pytest.mark.parametrize("form", FORMS)
def test_nothing_that_init_writes_is_staged(work, form):
    run(*FORMS[form])
    assert list(work.path.rglob("hook.key"))
    assert staged(work) == []


def test_compose_stages_only_the_settings_which_have_no_secret(work):
    Path("compose.yaml").touch()
    run(f"init --compose --broker-cluster {ALERTS}")
    assert staged(work) == [".env", "compose.yaml"]
    lines = Path(".env").read_text().splitlines()
    values = [line.partition("=")[2] for line in lines if not line.startswith("#")]
    words = {each for each in values if not each.isdecimal()}
    assert words == {"./.gitquorum-compose", "broker-cluster,observability"}


@pytest.mark.parametrize("form", FORMS)
def test_any_init_covers_the_folders_of_an_earlier_release(work, form):
    run(*FORMS[form])
    make_like_an_earlier_release(work)
    run("init --helm dev/other")
    assert staged(work) == []


def test_any_command_covers_the_local_cluster_of_an_earlier_release(work):
    run("init --nodes 1")
    make_like_an_earlier_release(work)
    run("down")
    assert staged(work) == []


def test_the_users_files_in_a_clusters_folder_are_still_staged(work):
    Path("notes.md").touch()
    Path(".gitignore").write_text("*.log")
    Path("build.log").touch()
    run("-C . init --nodes 1")
    assert staged(work) == ["notes.md"]
    run("-C . down --purge --yes")
    assert Path(".gitignore").read_text().startswith("*.log\n")


def test_a_purge_leaves_no_folder(work):
    run("init --nodes 1", "down --purge --yes")
    assert not Path(".gitquorum").exists()


@pytest.mark.parametrize("command", ["node-key", "backup new-secret"])
def test_a_single_secret_is_not_staged(work, command):
    Path("a1 ").touch()
    run(f"{command} 'a[1] '", f"{command} '!b'")
    assert staged(work) == [".gitignore", "a1 "]


@pytest.mark.long
async def test_backups_and_exports_are_not_staged(work, tmp_path, capsys):
    lines = ("repo export acme/web", "repo export --all saved", "backup kept")
    async with site(tmp_path / "site") as here, terminal(here, capsys) as shell:
        await here.create("acme/web", {"a": "private"})
        for line in lines:
            await shell.run(line)
        assert staged(work) == []

        make_like_an_earlier_release(work)
        for line in (*lines, "repo export --id acme/web by-id.git"):
            await shell.run(line)
        assert staged(work) == []


def test_a_home_folder_in_git_stages_no_login_and_no_imported_copy(work, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(work.path / ".config"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(work.path / ".cache"))
    store.save(store.Login(("https://127.0.0.1:8443",)), "ada", "gqt_secret", "")
    with workspace("source.git", "acme/web", lasting=True) as folder:
        (folder.path / "pack").write_text("private")
    assert {path.name for path in work.path.iterdir()} >= {".config", ".cache"}
    assert work.git("status", "--porcelain").out == ""
