"""In an open cluster, only a node's key exempts a restore from the nodes' settings."""

from hashlib import sha256

import pytest

from node.cli.client.errors import CommandError
from node.cli.client.rest import acting_with
from node.cli.client.sending.pieces import refs_of
from node.cli.client.sending.uploads import upload_all
from node.cli.command.backup.backup import backup
from node.cli.command.backup.restore import restore
from tests.support.fakes.command_cluster import Recorder
from tests.support.in_process.git_server import serve
from tests.support.in_process.operated import Operated

pytestmark = pytest.mark.slow

APP = "acme/app"
MARKER = "refs/gitquorum/incomplete/restore/1"


def test_only_an_operator_is_exempt_from_pre_receive_and_the_limits_on_size(tmp_path):
    frozen = tmp_path / "frozen"
    policy = tmp_path / "policy"
    policy.write_text(f"#!/bin/sh\necho no ticket; test ! -e {frozen}\n")
    policy.chmod(0o755)
    (tmp_path / "large").write_bytes(b"large")
    files = {sha256(b"large").hexdigest(): tmp_path / "large"}
    (tmp_path / "node").mkdir()
    with serve(
        tmp_path / "node", access="open", pre_receive=policy, lfs_file_bytes_max=1
    ) as server:
        node = Operated(server)
        work = server.work(commits=1)
        node.do("POST", "/repos", {"repo_id": APP})
        node.git("push", server.url(APP), "main", cwd=work)
        backup(node.url, tmp_path / "saved", None, Recorder())
        node.do("DELETE", f"/repos/{APP}")
        frozen.touch()

        with acting_with(node):
            restore(node.url, tmp_path / "saved", Recorder())
            upload_all(node.url, APP, files, Recorder(), restores=True)
        assert "refs/heads/main" in refs_of(node.url, APP)

        words = "push", "-o", "restored-refs", server.url(APP), f"main:{MARKER}"
        assert "no ticket" in node.git(*words, cwd=work, ok=False).err
        node.do("POST", "/repos", {"repo_id": "acme/web"})
        with pytest.raises(CommandError, match="lfs_file_bytes_max"):
            upload_all(node.url, "acme/web", files, Recorder(), restores=True)
