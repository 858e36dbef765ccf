"""This release opens the data of every earlier release, with nothing missing (U1)."""

import hashlib
import json
import shutil
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path

import pytest
from standardwebhooks import Webhook

from tests.compatibility import interface, receiver
from tests.compatibility.fixtures import FAR_NODE, RELEASES, TIMEOUT_S, Installation, marked_if_grown, richest, unpack
from tests.support.cluster.harness import Work, git, refs_of
from tests.support.values.ssh import need
from tests.support.waiting import wait

WITH_BACKUPS = [release for release in RELEASES if "command gitquorum backup" in interface.recorded(release, "declared")]
GROWN = [release for release in RELEASES if richest(release) == "grown"]

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def clients():
    need("ssh", "git-lfs")


# CI skips the releases marked ``long`` here, but it makes the same checks in the test for a killed cluster.
@pytest.mark.parametrize("release", [pytest.param(each, marks=() if each in GROWN else pytest.mark.long) for each in RELEASES])
@pytest.mark.xdist_group("webhook port")
def test_a_stopped_cluster_starts_with_all_its_data_and_replicates_a_push(release, tmp_path):
    with receiver.receiving() as deliveries, closing(unpack(release, "clean", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        start(cluster)
        check_webhooks(cluster, deliveries, push(cluster))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("release", GROWN)
@pytest.mark.xdist_group("webhook port")
def test_a_grown_cluster_is_upgraded_and_finalized_without_data_loss(release, tmp_path):
    with receiver.receiving() as deliveries, closing(unpack(release, "grown", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        expected = cluster.expected["repositories"]
        expected["alice/far"]["refs"] |= cluster.expected["unsent"]
        cluster.up()
        cluster.wait_ready()
        wait_until_home_has(cluster, expected["alice/far"]["refs"])
        for node in (1, FAR_NODE):
            check_node(cluster, node)
        check_regions(cluster, "before")

        assert cluster.cli("upgrade", "finalize", "--json").json()["state"] == "finalized"
        cluster.cli("down")
        cluster.up()
        cluster.wait_ready()
        for node in (3, FAR_NODE):
            check_node(cluster, node)
        check_regions(cluster, "after")
        check_webhooks(cluster, deliveries, push(cluster))
        check_undelete(cluster)
        cluster.cli("verify")
        cluster.cli("audit")
        cluster.cli("backup", "backup")
        cluster.cli("backup", "verify", "backup")


@pytest.mark.slow
@pytest.mark.parametrize("release", marked_if_grown(pytest.mark.long))
def test_a_killed_cluster_recovers_and_supports_the_maintenance_commands(release, tmp_path):
    with closing(unpack(release, "killed", tmp_path)) as cluster:
        start(cluster)
        assert cluster.cli("upgrade", "finalize", "--json").json()["state"] == "finalized"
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
    old = unpack(release, richest(release), tmp_path / "old")
    old.expected.pop("nodes", None)
    for each in old.expected["repositories"].values():
        each["refs"] = {ref.replace("refs/conflicts/", "refs/recovered/"): oid for ref, oid in each["refs"].items()}
    with closing(Installation(tmp_path / "new", token=old.token, expected=old.expected)) as cluster:
        cluster.up()
        cluster.cli("backup", "verify", str(old.folder / "backup"))
        cluster.cli("restore", str(old.folder / "backup"))
        check_repositories(cluster, 2)
        check_large_files(cluster, 2)
        check_rights(cluster, 2)
        check_quotas(cluster, 2)
        push(cluster)


def start(cluster):
    cluster.cli("up", "--selfcheck")
    cluster.wait_ready()
    for node in cluster.nodes:
        check_node(cluster, node)
    check_no_data_was_given_up(cluster)


def check_no_data_was_given_up(cluster):
    """Checks that no node has discarded its data and rejoined. The first incarnation is 1, or 2 for a node added later."""
    for node in cluster.nodes:
        incarnation = 2 if "node_list" in cluster.expected and node != 1 else 1
        assert cluster.read(node, "/health")["incarnation"] == incarnation, f"node-{node} gave up its data and rejoined"
        assert '"damage found"' not in cluster.log(node)


def push(cluster):
    work = clone(cluster, 1, "alice/project")
    commit = work.commit()
    work.git("push")
    for node in cluster.nodes:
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
    if "trash" in cluster.expected:
        check_names(cluster, node)
        check_quotas(cluster, node)
        check_job_token(cluster, node)


def check_names(cluster, node):
    assert restricted(cluster.read(node, "/-/trash"), cluster.expected["trash"]) == cluster.expected["trash"]
    for former, name in cluster.expected["renamed"].items():
        assert clone(cluster, node, former, "--mirror").refs() == cluster.expected["repositories"][name]["refs"]


def check_undelete(cluster):
    for name, refs in cluster.expected["trashed_refs"].items():
        cluster.cli("repo", "undelete", name, "--as", f"{name}-back")
        assert clone(cluster, 2, f"{name}-back", "--mirror").refs() == refs


def check_quotas(cluster, node):
    for path, limit in cluster.expected.get("quotas", {}).items():
        assert cluster.read(node, path)["quota_bytes"] == limit
    for name in cluster.expected.get("renamed", {}).values():
        work = clone(cluster, node, name)
        work.commit()
        assert "quota exceeded" in work.git("push", ok=False).err


def check_job_token(cluster, node):
    """Checks that the job token can write only bot/*."""
    work, url = clone(cluster, node, "alice/project"), cluster.remote(node, "alice/project", cluster.expected["job_token"])
    assert "[remote rejected]" in work.git("push", url, "main:other", ok=False).err
    work.git("push", url, "main:bot/x")
    work.git("push", url, ":bot/x")


def check_regions(cluster, branch):
    """Checks that the node list and the outpost's conflict ref are unchanged, and that the outpost forwards a new push."""
    check_no_data_was_given_up(cluster)
    listed, expected = cluster.read(2, "/-/nodes"), cluster.expected["node_list"]
    assert all(listed[key] == expected[key] for key in ("home", "replicas", "read_replicas"))
    kept = [{key: each[key] for key in ("node_id", "url", "public_keys", "state", "region")} for each in expected["nodes"]]
    assert restricted(listed["nodes"], kept) == kept
    conflicts = cluster.expected["conflicts"]
    assert restricted(cluster.read(2, "/repos/alice/far/conflicts")["conflicts"], conflicts) == conflicts
    work, refs = clone(cluster, FAR_NODE, "alice/far"), cluster.expected["repositories"]["alice/far"]["refs"]
    refs[f"refs/heads/{branch}"] = work.commit()
    assert "taken by the outpost eu" in work.git("push", "origin", f"main:{branch}").err
    wait_until_home_has(cluster, refs)


def wait_until_home_has(cluster, refs):
    url = cluster.remote(1, "alice/far")
    wait(lambda: refs_of(git("ls-remote", url, cwd=cluster.folder).out) == refs, TIMEOUT_S, "the outpost's push is home", 0.2)


def check_webhooks(cluster, deliveries, commit):
    if secret := cluster.expected.get("hook_secret"):
        headers, body = receiver.announcement(deliveries, "events", commit)
        assert Webhook(secret).verify(body, headers)["data"]["repository"] == "alice/project"
    if "hook_formats" in cluster.expected:
        assert json.loads(receiver.announcement(deliveries, "github", commit)[1])["after"] == commit
        assert "alice/project" in json.loads(receiver.announcement(deliveries, "slack", commit)[1])["text"]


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
    """Checks that Bob's group can write to unprotected branches of alice/project, and that only alice/again is public."""
    bob, work = cluster.expected["bob_token"], clone(cluster, node, "alice/project")
    for token, readable in ((bob, {"project", "again"}), ("", {"again"})):
        for name in ("project", "again", "busy"):
            listed = work.git("ls-remote", cluster.remote(node, f"alice/{name}", token), ok=False)
            assert (listed.code == 0) == (name in readable)
    work.commit()
    assert "[remote rejected]" in work.git("push", cluster.remote(node, "alice/project", bob), "main", ok=False).err


def check_ssh(cluster, node):
    """Checks that Bob's key still works, and that the host keys have not changed."""
    port = tomllib.loads((cluster.home / f"node-{node}" / "node.toml").read_text())["ssh_port"]
    (cluster.folder / "key").touch(0o600)
    (cluster.folder / "key").write_text(cluster.expected["bob_key"])
    (cluster.folder / "hosts").write_text("".join(f"[127.0.0.1]:{port} {key}\n" for key in cluster.expected["host_keys"]))
    wait(lambda: cluster.read(node, "/health")["ssh"] == "open", TIMEOUT_S, "the SSH port opens")
    ssh = "ssh -F none -i key -o UserKnownHostsFile=hosts -o StrictHostKeyChecking=yes -o BatchMode=yes"
    listed = git("ls-remote", f"ssh://git@127.0.0.1:{port}/alice/project.git", cwd=cluster.folder, GIT_SSH_COMMAND=ssh)
    assert refs_of(listed.out) == cluster.expected["repositories"]["alice/project"]["refs"]


def restricted(found, expected):
    """Returns ``found`` without the fields that later releases have added."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {key: restricted(value, expected[key]) for key, value in found.items() if key in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return list(map(restricted, found, expected))
    return found
