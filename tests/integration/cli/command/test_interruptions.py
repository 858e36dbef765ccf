"""Kills commands at each step and then reruns them.
Covers the commands that change a cluster through its API."""

import io
import itertools
import json
import shutil
import sys
from functools import partial

import pytest

from node.cli.client import records, store
from node.cli.client.errors import CommandError
from node.cli.client.rest import get
from node.cli.client.sending import ref_batches
from node.cli.command.access import transfer, users
from node.cli.command.backup.backup import backup
from node.cli.command.backup.verify import verify
from node.cli.command.remote import login
from node.cli.command.repo import deletion, names
from node.cli.command.repo import repositories as repos
from node.cli.command.repo.imports import import_
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.interruptions import killed_at_each_step, killed_before


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with operated(tmp_path_factory.mktemp("node"), replicas=3) as made:
        made.source = made.server.work("source")
        import_(made.url, str(made.source), "acme/web", Recorder())
        yield made


def refs(node, name):
    return {each["name"]: each["oid"] for each in node.do("GET", f"/repos/{name}/refs")["refs"]}


def test_user_add_can_be_rerun_if_it_was_interrupted_before_creating_the_token(node):
    def run(step):
        return users.add(node.url, f"ada-{step}", Recorder(), admin=True)

    for step in killed_at_each_step(run, steps_min=4):
        if "tokens" in records.records(node.url).get(f"ada-{step}", {}):
            with pytest.raises(
                CommandError, match=f"gitquorum token create NAME --user ada-{step}"
            ) as raised:
                run(step)
            assert str(raised.value).endswith(f"gitquorum user edit ada-{step} --admin")
            users.edit(node.url, f"ada-{step}", Recorder(), admin=True)
        else:
            assert run(step)["token"]
        assert records.record(node.url, f"ada-{step}")["admin"]


def test_user_add_refuses_an_existing_account_that_has_rights(node):
    node.do("PATCH", "/access", {"bob": {"kind": "user"}, "acme/web": {"grants": {"bob": "read"}}})
    with pytest.raises(CommandError, match="bob exists already"):
        users.add(node.url, "bob", Recorder(), admin=False)


@pytest.mark.long
def test_rerunning_an_interrupted_repo_import_finishes_it(node, monkeypatch):
    """Only requests count as steps, because the import's git processes change nothing in the
    cluster."""

    def run(step):
        import_(node.url, str(node.source), f"imported/r{step}", Recorder())

    monkeypatch.setattr(ref_batches, "UPDATES_PER_REQUEST_MAX", 1)
    for step in itertools.count():
        if not killed_before(step, partial(run, step), files=False, processes=False):
            break
        run(step)
        assert refs(node, f"imported/r{step}") == refs(node, "acme/web")
    assert step >= 4, "the creation, a push for each of the two refs, and the report"


def test_a_repeated_import_does_not_restore_deleted_refs(node):
    import_(node.url, str(node.source), "acme/used", Recorder())
    node.git("push", node.remote("acme/used"), ":refs/tags/v1", cwd=node.source)
    with pytest.raises(CommandError, match="exists already"):
        import_(node.url, str(node.source), "acme/used", Recorder())
    assert "refs/tags/v1" not in refs(node, "acme/used")


@pytest.mark.long
def test_fork_rename_and_delete_are_atomic_even_if_interrupted(node):
    """Each command is a single request, which the node finishes even if the client dies."""

    def fork(step):
        repos.fork(node.url, "acme/web", f"forks/r{step}", Recorder())

    def rename(step):
        names.rename(node.url, f"forks/r{step}", f"forks/new{step}", Recorder(), keep_access=False)

    def delete(step):
        deletion.delete(node.url, f"forks/new{step}", Recorder(), lambda _: True)

    for command, done in ((fork, "exists already"), (rename, None), (delete, "not exist")):
        for step in killed_at_each_step(command):
            if step and done:
                with pytest.raises(CommandError, match=done):
                    command(step)
            else:
                command(step)
            if command is rename:
                assert refs(node, f"forks/new{step}") == refs(node, "acme/web")
    assert [get(node.url, f"/repos/forks/new{step}").status for step in (0, 1)] == [404, 404]


def test_rerunning_an_interrupted_access_import_finishes_it(node, tmp_path, monkeypatch):
    file = tmp_path / "access.json"

    def prepare(step):
        added = {
            f"eve-{step}": {"kind": "user"},
            f"team-{step}": {"kind": "group", "members": {f"eve-{step}": "read"}},
        }
        file.write_text(json.dumps(records.records(node.url) | added))

    def run(_):
        return transfer.import_(node.url, file, Recorder(), yes=True)

    monkeypatch.setattr(records, "CHANGED_MAX", 1)
    for step in killed_at_each_step(run, prepare=prepare, steps_min=3):
        run(step)
        assert records.records(node.url) == json.loads(file.read_text())


@pytest.mark.long
def test_rerunning_an_interrupted_backup_finishes_it(tmp_path, monkeypatch):
    folder = tmp_path / "backups"
    earlier = tmp_path / "earlier"

    def prepare(_):
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(earlier, folder)

    def run(_):
        return backup(node.url, folder, 1, Recorder())

    def packs(of):
        return {each.name for each in of.glob("files/*/*.pack")}

    monkeypatch.setattr("os.fsync", lambda _: None)
    with operated(tmp_path / "node") as node:
        node.do("POST", "/repos", {"repo_id": "acme/web"})
        backup(node.url, earlier, None, Recorder())
        node.git("push", node.remote("acme/web"), "main", cwd=node.server.work("work"))
        prepare(None)
        run(None)
        uninterrupted = packs(folder)
        assert len(uninterrupted - packs(earlier)) == 1, "the others hold the access records"
        for step in killed_at_each_step(run, prepare=prepare, steps_min=10):
            verify(folder, Recorder())
            assert run(step)["repositories"]
            assert len(list(folder.glob("backups/*"))) == 1
            assert packs(folder) == uninterrupted
            verify(folder, Recorder())


def test_rerunning_an_interrupted_login_finishes_it(node, tmp_path, monkeypatch):
    token = users.add(node.url, "carol", Recorder(), admin=False)["token"]

    def prepare(step):
        (tmp_path / str(step)).mkdir()
        monkeypatch.setenv("HOME", str(tmp_path / str(step)))

    def run(_):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(token.encode())))
        login.login([node.url], None, Recorder(), plaintext=False)

    for name in ("XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL"):
        monkeypatch.delenv(name, raising=False)
    for step in killed_at_each_step(run, prepare=prepare, steps_min=6):
        run(step)
        assert store.find(node.url).token == token
        assert (tmp_path / str(step) / ".gitconfig").read_text().count("gitquorum/gitconfig") == 1
