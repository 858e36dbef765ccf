"""A restore succeeds under stricter settings, and can be continued on a cluster that is in use."""

import random
from functools import partial
from hashlib import sha256

import pytest

from node.cli.backup.restore.rebuild import Rebuild
from node.cli.backup.restore.rights import Rights
from node.cli.client.errors import CommandError
from node.cli.client.records import records
from node.cli.client.sending.uploads import upload_all
from node.cli.command.access.revocations import revoke_everybodys
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from tests.integration.cli.backup.outages import outage_in
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process import runtime
from tests.support.in_process.operated import operated

pytestmark = pytest.mark.slow

APP = "acme/app"
WEB = "acme/web"
TARGET = "https://ci.example.org"
"""The in-process node delivers events in memory."""
RIGHTS = {"grants": {"bob": "write"}, "protect": {"refs/heads/stable": {"push": ["bob", "admin"]}}}


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """Returns the folder of a backup, and the saved records."""
    folder = tmp_path_factory.mktemp("original")
    with operated(folder / "node", hook_targets=(TARGET,)) as node:
        node.do("PATCH", "/access", {"bob": {"kind": "user"}, "acme": {"kind": "group"}})
        node.do("POST", "/tokens", {"for": "bob", "name": "old", "may": "write"})
        work = node.server.work(commits=1)
        for name, content in (
            (WEB, bytes(2 * 1024**2)),
            (APP, random.Random(1).randbytes(150_000)),
        ):
            node.do("POST", "/repos", {"repo_id": name})
            (work / "data").write_bytes(content)
            node.server.commit(work, "more")
            node.git("push", node.remote(name), "main", cwd=work)
        upload(node, folder, b"saved")
        node.do("PATCH", "/access", {APP: RIGHTS, WEB: RIGHTS, "acme": {"quota_bytes": 1}})
        node.do("POST", "/hooks", {"name": "ci", "url": f"{TARGET}/ci", "repos": [APP, WEB]})
        backup(node.url, folder / "backup", None, Recorder())
        return folder / "backup", records(node.url)


def upload(node, folder, content, **options):
    (folder / "large").write_bytes(content)
    files = {sha256(content).hexdigest(): folder / "large"}
    upload_all(node.url, APP, files, Recorder(), **options)


def test_stricter_settings_spare_a_restore_and_nothing_else(saved, tmp_path, monkeypatch):
    folder, expected = saved
    policy = tmp_path / "policy"
    policy.write_text("#!/bin/sh\necho no ticket; exit 1\n")
    policy.chmod(0o755)
    limits = {"pack_bytes_max": 100_000, "inflated_bytes_max": 1024**2}
    monkeypatch.setattr(runtime, "GitLimits", partial(runtime.GitLimits, **limits))
    settings = {"pre_receive": policy, "lfs_file_bytes_max": 1, "push_commands_bytes_max": 4096}
    with operated(tmp_path / "node", **limits, **settings) as node:
        assert restore(node.url, folder, Recorder())["restored"] == [APP, WEB]
        assert records(node.url) == expected

        node.do("POST", "/repos", {"repo_id": "acme/new"})
        work = node.server.work(commits=1)
        for name in (APP, "acme/new"):
            words = "push", "-o", "restored-refs", node.remote(name), "main:unchecked"
            assert "no ticket" in node.git(*words, cwd=work, ok=False).err
        with pytest.raises(CommandError, match="lfs_file_bytes_max"):
            upload(node, tmp_path, b"new")

        token = node.do("POST", "/tokens", {"for": "bob", "name": "new", "may": "all"})["token"]
        (work / "data").write_bytes(random.Random(2).randbytes(150_000))
        node.server.commit(work, "more")
        claim = "-c", "http.extraHeader=X-Gitquorum-Restore: 1"
        pushed = node.git(*claim, "push", node.remote(APP, token), "main:big", cwd=work, ok=False)
        assert "exceeds maximum allowed size" in pushed.err

        node.do("PATCH", "/access", {"root": {"kind": "user", "admin": True}})
        admin = node.do("POST", "/tokens", {"for": "root", "name": "new", "may": "all"})["token"]
        marker = "main~:refs/gitquorum/incomplete/restore/late"
        words = "push", "-o", "restored-refs", node.remote(APP, admin), marker
        assert "no ticket" in node.git(*words, cwd=work, ok=False).err
        node.secret = lambda url: admin
        with pytest.raises(CommandError, match="lfs_file_bytes_max"):
            upload(node, tmp_path, b"new", restores=True)

        node.secret = lambda url: token
        with pytest.raises(CommandError, match="admin"):
            upload(node, tmp_path, b"new", restores=True)


@pytest.mark.long
@pytest.mark.parametrize("step", ["_one", "_upload"])
def test_a_rerun_adds_the_missing_rights_and_keeps_what_has_changed_since(saved, tmp_path, step):
    folder, expected = saved
    with operated(tmp_path / "node") as node:
        with outage_in(Rebuild, step, lambda name, _: name == APP):
            restore(node.url, folder, Recorder())
        assert records(node.url)[WEB] == expected[WEB]

        holder = APP if step == "_upload" else WEB
        for name in ("bob", holder):
            node.do("POST", "/tokens", {"for": name, "name": "new", "may": "read"})
        node.do("POST", "/repos", {"repo_id": "bob/new"})
        revoked = {"grants": None, "protect": {"refs/heads/stable": {"push": ["admin"]}}}
        node.do("PATCH", "/access", {WEB: revoked, "bob": {"tokens": {"old": None}}})
        before = records(node.url)

        assert restore(node.url, folder, Recorder())["restored"] == [APP]
        tokens = {"tokens": before[APP]["tokens"]} if holder == APP else {}
        added = {APP: expected[APP] | tokens, "hook:ci": expected["hook:ci"]}
        assert records(node.url) == before | added


@pytest.mark.long
def test_a_rerun_adds_no_credential_once_everybodys_were_revoked(saved, tmp_path):
    folder, expected = saved
    with operated(tmp_path / "node") as node:
        with outage_in(Rights, "_write"):
            restore(node.url, folder, Recorder())
        revoke_everybodys(node.url, Recorder(), lambda _: True)
        assert "bob: token old" in restore(node.url, folder, Recorder())["left_out"]
        assert records(node.url) == expected | {"bob": {"kind": "user"}}


@pytest.mark.long
def test_an_account_that_took_a_saved_name_gets_its_rights_only_on_request(saved, tmp_path):
    folder, expected = saved
    with operated(tmp_path / "node") as node:
        with outage_in(Rights, "_write"):
            restore(node.url, folder, Recorder())
        node.do("PATCH", "/access", {"bob": {"kind": "user"}})

        with pytest.raises(CommandError, match="the rights of bob are not restored"):
            restore(node.url, folder, Recorder())
        assert records(node.url)["acme"] == expected["acme"]
        assert "bob" not in str(records(node.url)[APP])

        restore(node.url, folder, Recorder(), trust_names=True)
        assert records(node.url) == expected
        restore(node.url, folder, Recorder())


@pytest.mark.long
def test_a_cluster_that_was_not_new_gives_its_owners_no_saved_repository(saved, tmp_path):
    output = Recorder()
    with operated(tmp_path / "node") as node:
        node.do("PATCH", "/access", {"acme": {"kind": "group"}})
        with pytest.raises(CommandError, match="2 repositories are not restored"):
            restore(node.url, saved[0], output)
    assert "existing acme would gain access" in output.said[-1]


@pytest.mark.long
def test_an_admin_continues_a_restore_although_the_saved_quota_is_back(saved, tmp_path):
    folder, _ = saved
    with operated(tmp_path / "node") as node:
        node.do("PATCH", "/access", {"root": {"kind": "user", "admin": True}})
        token = node.do("POST", "/tokens", {"for": "root", "name": "new", "may": "all"})["token"]
        node.secret = lambda url: token
        with outage_in(Rebuild, "_one", lambda name, _: name == APP):
            restore(node.url, folder, Recorder())
        assert restore(node.url, folder, Recorder())["restored"] == [APP]
