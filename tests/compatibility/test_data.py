"""What a release stored opens in this one, with nothing missing (U1)."""

import hashlib
import shutil
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path

import pytest
from standardwebhooks import Webhook

from tests.cluster.harness import Work, git, refs_of, wait
from tests.compatibility import interface, receiver
from tests.compatibility.fixtures import NODES, RELEASES, TIMEOUT_S, Installation, unpack

WITH_BACKUPS = [release for release in RELEASES if "command gitquorum backup" in interface.recorded(release, "declared")]

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.xdist_group("webhook port")
def test_a_stopped_cluster_starts_with_everything_and_replicates_a_push(release, tmp_path):
    with receiver.receiving() as deliveries, closing(unpack(release, "clean", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        start(cluster)
        commit = push(cluster)
        if secret := cluster.expected.get("hook_secret"):
            headers, body = wait(lambda: [each for each in deliveries if commit.encode() in each[1]], TIMEOUT_S, "a webhook")[0]
            assert Webhook(secret).verify(body, headers)["data"]["repository"] == "alice/project"


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_a_killed_cluster_recovers_and_can_be_verified_audited_backed_up_and_rejoined(release, tmp_path):
    with closing(unpack(release, "killed", tmp_path)) as cluster:
        start(cluster)
        cluster.cli("verify")
        cluster.cli("audit", "--node", "3")
        cluster.cli("backup", "backup")
        cluster.cli("backup", "verify", "backup")

        cluster.kill(1)
        shutil.rmtree(cluster.home / "node-1" / "data")
        (cluster.home / "node-1" / "data").mkdir()
        cluster.start(1)
        cluster.wait_ready()
        assert cluster.read(1, "/health")["incarnation"] == 2
        check_node(cluster, 1)
        push(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("release", WITH_BACKUPS)
def test_a_backup_is_restored_into_a_new_cluster(release, tmp_path):
    old = unpack(release, "clean", tmp_path / "old")
    with closing(Installation(tmp_path / "new", token=old.token, expected=old.expected)) as cluster:
        cluster.up()
        cluster.cli("backup", "verify", str(old.folder / "backup"))
        cluster.cli("restore", str(old.folder / "backup"))
        check_repositories(cluster, 2)
        check_large_files(cluster, 2)
        check_rights(cluster, 2)
        push(cluster)


def start(cluster):
    cluster.cli("up", "--selfcheck")
    cluster.wait_ready()
    for node in NODES:
        check_node(cluster, node)
        assert cluster.read(node, "/health")["incarnation"] == 1, "it gave up its own data and rejoined"
        assert '"damage found"' not in cluster.log(node)


def push(cluster):
    work = clone(cluster, 1, "alice/project")
    commit = work.commit()
    work.git("push")
    for node in NODES:
        assert refs_of(work.git("ls-remote", cluster.remote(node, "alice/project")).out)["refs/heads/main"] == commit
    return commit


def clone(cluster, node, name, *options):
    path = Path(tempfile.mkdtemp(dir=cluster.folder))
    git("-c", "transfer.fsckObjects=true", "clone", *options, cluster.remote(node, name), ".", cwd=path)
    return Work(path)


def check_node(cluster, node):
    check_repositories(cluster, node)
    wait(lambda: cluster.read(node, "/health")["history_whole"], TIMEOUT_S, f"node-{node} has all history")
    for name, expected in cluster.expected["repositories"].items():
        history = [{key: value for key, value in each.items() if key != "committed_at"} for each in expected["history"]]
        assert restricted(cluster.changes(node, name)[: len(history)], history) == history, (node, name)
    if cluster.token:
        check_large_files(cluster, node)
        check_rights(cluster, node)
        check_ssh(cluster, node)
        access = cluster.expected["access"]
        assert restricted(cluster.read(node, "/access")["records"], access) == access
        for name, locks in cluster.expected["locks"].items():
            found = cluster.read(node, f"/{name}.git/info/lfs/locks")["locks"]
            assert restricted(found, locks) == locks


def check_repositories(cluster, node):
    for name, expected in cluster.expected["repositories"].items():
        assert cluster.read(node, f"/repos/{name}")["head"] == expected["head"]
        assert clone(cluster, node, name, "--mirror").refs() == expected["refs"], (node, name)
    for name in cluster.expected["deleted"]:
        assert cluster.http(node, "GET", f"/repos/{name}").status == 404


def check_large_files(cluster, node):
    for name, files in cluster.expected["large_files"].items():
        work = clone(cluster, node, name)
        work.git("lfs", "install", "--local")
        work.git("lfs", "pull")
        assert {path: hashlib.sha256((work.path / path).read_bytes()).hexdigest() for path in files} == files


def check_rights(cluster, node):
    """Bob has alice/project through a group, but not its protected branch. Only alice/again is public."""
    bob, work = cluster.expected["bob_token"], clone(cluster, node, "alice/project")
    for token, readable in ((bob, {"project", "again"}), ("", {"again"})):
        for name in ("project", "again", "busy"):
            listed = work.git("ls-remote", cluster.remote(node, f"alice/{name}", token), ok=False)
            assert (listed.code == 0) == (name in readable)
    work.commit()
    assert "[remote rejected]" in work.git("push", cluster.remote(node, "alice/project", bob), "main", ok=False).err


def check_ssh(cluster, node):
    """With Bob's key, and the host keys that his client remembers."""
    port = tomllib.loads((cluster.home / f"node-{node}" / "node.toml").read_text())["ssh_port"]
    (cluster.folder / "key").touch(0o600)
    (cluster.folder / "key").write_text(cluster.expected["bob_key"])
    (cluster.folder / "hosts").write_text("".join(f"[127.0.0.1]:{port} {key}\n" for key in cluster.expected["host_keys"]))
    wait(lambda: cluster.read(node, "/health")["ssh"] == "open", TIMEOUT_S, "the SSH port opens")
    ssh = "ssh -F none -i key -o UserKnownHostsFile=hosts -o StrictHostKeyChecking=yes -o BatchMode=yes"
    listed = git("ls-remote", f"ssh://git@127.0.0.1:{port}/alice/project.git", cwd=cluster.folder, GIT_SSH_COMMAND=ssh)
    assert refs_of(listed.out) == cluster.expected["repositories"]["alice/project"]["refs"]


def restricted(found, expected):
    """``found`` without the fields that later releases have added."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {key: restricted(value, expected[key]) for key, value in found.items() if key in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return list(map(restricted, found, expected))
    return found
