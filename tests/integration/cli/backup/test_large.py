"""A restore may be larger than the push size limit.
A backup lists the large files that it could not include."""

import random
from hashlib import sha256

import pytest

from node.cli.backup.folder import objects
from node.cli.backup.restore import rebuild
from node.cli.client.errors import CommandError
from node.cli.client.rest import request
from node.cli.client.sending import pieces
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from node.cli.command.repo.export import export
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.incomplete import repositories_complete
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.operated import operated
from tests.support.values.lfs import pointer

pytestmark = pytest.mark.slow

BIG = "acme/big"
LIMIT_BYTES = 100_000


@pytest.fixture
def node(tmp_path):
    with operated(
        tmp_path / "node", pack_bytes_max=LIMIT_BYTES, push_commands_bytes_max=4096
    ) as node:
        node.do(
            "PATCH",
            "/access",
            {"bob": {"kind": "user"}, "acme": {"kind": "group", "members": {"bob": "write"}}},
        )
        node.do("POST", "/repos", {"repo_id": BIG})
        node.work = node.server.work(commits=1)
        node.backup = tmp_path / "backup"
        yield node


def push_file(node, name, content, ref="refs/heads/main"):
    (node.work / name).write_bytes(content)
    node.server.commit(node.work, name)
    node.git("push", "-o", "missing-files", node.remote(BIG), f"HEAD:{ref}", "v1", cwd=node.work)


@pytest.mark.long
def test_a_partial_restore_blocks_clones_and_can_be_resumed(node, monkeypatch, tmp_path):
    for number in range(4):
        push_file(node, f"noise-{number}", random.Random(number).randbytes(60_000))
    before = node.git("ls-remote", node.remote(BIG)).out
    backup(node.url, node.backup, None, Recorder())
    push_file(node, "later", b"later")
    backup(node.url, node.backup, None, Recorder())
    node.do("DELETE", f"/repos/{BIG}?permanent=true")
    written = pieces.written
    sizes = []
    stops = [1, 3]

    def interrupted(url, name, refs, pack, *others, **options):
        if stops and len(sizes) == stops[0]:
            stops.pop(0)
            raise KeyboardInterrupt
        sizes.append(pack.stat().st_size if pack else 0)
        return written(url, name, refs, pack, *others, **options)

    monkeypatch.setattr(pieces, "written", interrupted)
    monkeypatch.setattr(rebuild, "LARGE_BYTES", LIMIT_BYTES)
    # The first run stops before sending any piece, and the second run after two pieces.
    for protocol in (0, 2):
        with pytest.raises(KeyboardInterrupt):
            restore(node.url, node.backup, Recorder(), only=[BIG], number=1)
        cloned = node.git(
            "-c",
            f"protocol.version={protocol}",
            "clone",
            node.remote(BIG),
            str(tmp_path / "half"),
            ok=False,
        )
        assert cloned.code == 128
        assert "incomplete until 'gitquorum restore' has finished" in cloned.err
    assert (
        "incomplete"
        in request(node.url, "POST", "/repos", body={"repo_id": "acme/fork", "from": BIG}).reason
    )
    status = {"ready": True, "health": {"node_id": "node-1"}}
    statuses = {ClusterNode("node-1", node.server.port, tmp_path, address=node.url): status}
    (found,) = repositories_complete(statuses)
    assert all(words in found.detail for words in (BIG, "gitquorum restore"))
    assert backup(node.url, tmp_path / "second", None, Recorder())["unfinished"] == [BIG]
    with pytest.raises(CommandError, match="is incomplete, because"):
        export(node.url, BIG, tmp_path / "part.git", Recorder(), by_id=True)
    with pytest.raises(CommandError, match="not restored"):
        restore(node.url, node.backup, Recorder(), only=[BIG], number=2)

    assert restore(node.url, node.backup, Recorder(), only=[BIG], number=1)["restored"] == [BIG]
    assert node.git("ls-remote", node.remote(BIG)).out == before
    assert repositories_complete(statuses) == []
    # No piece is sent twice.
    assert max(sizes) <= LIMIT_BYTES
    assert sum(sizes) < 250_000
    node.git("clone", node.remote(BIG), str(tmp_path / "whole"))


def test_only_an_admin_can_set_or_clear_the_incomplete_marker(node):
    token = node.do("POST", "/tokens", {"for": "bob", "name": "t", "may": "write"})["token"]
    node.git("push", node.remote(BIG, token), "main", cwd=node.work)
    pushed = node.git(
        "push",
        node.remote(BIG, token),
        "main:refs/notes/gitquorum/incomplete/restore/x",
        cwd=node.work,
        ok=False,
    )
    assert pushed.code == 1
    assert "admin" in pushed.err
    assert "incomplete" not in node.git("ls-remote", node.remote(BIG)).out

    node.git("push", node.remote(BIG), "main:refs/gitquorum/incomplete/restore/x", cwd=node.work)
    assert node.git("ls-remote", node.remote(BIG), ok=False).code == 128
    node.git(
        "push",
        "--prune",
        node.remote(BIG),
        "refs/gitquorum/incomplete/*:refs/gitquorum/incomplete/*",
        cwd=node.work,
    )
    assert "refs/heads/main" in node.git("ls-remote", node.remote(BIG)).out


def test_a_backup_lists_large_files_that_were_never_uploaded(node, monkeypatch):
    search = objects.unlisted_pointers
    searched = []

    def noting(folder, register, packs):
        searched.append(len(packs))
        return search(folder, register, packs)

    def lacking():
        return backup(node.url, node.backup, None, Recorder())["large_files_lacking"]

    monkeypatch.setattr(objects, "unlisted_pointers", noting)
    push_file(node, "readme", b"text")
    assert lacking() == []
    assert lacking() == []
    push_file(node, "logo.psd", pointer(b"logo"), "refs/tags/old")
    wanted = {
        "repository": BIG,
        "sha256": sha256(b"logo").hexdigest(),
        "path": "logo.psd",
        "reason": "never uploaded",
    }
    assert lacking() == [wanted]
    assert lacking() == [wanted]
    assert searched == [1, 0, 1, 2], "only a repository that lacks files is searched again"
    with monkeypatch.context() as without_git:
        without_git.setenv("PATH", "/nonexistent")
        with pytest.raises(CommandError, match="git is not installed"):
            lacking()
    node.git("push", node.remote(BIG), ":refs/tags/old", cwd=node.work)
    assert lacking() == []
