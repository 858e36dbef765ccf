"""This release opens the data of every earlier release, with nothing missing (U1)."""

import hashlib
import hmac
import json
import os
import shutil
import tomllib
from contextlib import closing, suppress
from dataclasses import replace
from itertools import product
from operator import itemgetter

import pytest
from standardwebhooks import Webhook

from node.cli.deploy.local import processes
from node.cli.deploy.local.home import Home
from node.protocol.levels import HIGHEST, LOWEST
from tests.compatibility import (
    deferred,
    level_4,
    level_5,
    machines,
    metadata,
    receiver,
)
from tests.compatibility.checks import check_no_data_was_given_up, check_proofs, clone
from tests.compatibility.fixtures import (
    FAR_NODE,
    FOLDER,
    LATEST,
    NODES,
    RELEASES,
    TIMEOUT_S,
    Installation,
    having,
    long_unless_latest,
    restricted,
    richest,
    unpack,
)
from tests.support.cluster.harness import free_port_range, git, refs_of
from tests.support.values.ssh import need
from tests.support.waiting import wait

WITH_BACKUPS = RELEASES[1:]

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def clients():
    need("ssh", "git-lfs")


@pytest.mark.parametrize("release", long_unless_latest(RELEASES))
@pytest.mark.xdist_group("webhook port")
def test_a_stopped_cluster_has_all_its_data_before_and_after_it_is_finalized(release, tmp_path):
    with receiver.receiving() as deliveries, closing(unpack(release, "clean", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        cluster.up()
        cluster.wait_ready()
        if release == LATEST:
            assert levels(cluster) == {LOWEST}
            check_node(cluster, 1)
            write_metadata(cluster, "before")
            cluster.finalize()
        wait_until_finalized(cluster)

        check_logins(cluster, 2)
        check_metadata(cluster, 2)
        write_metadata(cluster, "after")
        check_node(cluster, 3)
        check_no_data_was_given_up(cluster)
        check_webhooks(cluster, deliveries, push(cluster))
        check_undelete(cluster)
        check_new_reports(cluster)
        check_wiki_follows(cluster)
        check_proofs(cluster)


@pytest.mark.long
@pytest.mark.parametrize("release", having("deferred"))
def test_pushes_whose_sync_was_deferred_survive_with_and_without_their_files(release, tmp_path):
    with closing(unpack(release, "deferred", tmp_path)) as cluster:
        deferred.check_deferred(cluster)
        deferred.lose_unsynced_files(cluster)
        cluster.up()
        cluster.wait_ready()
        replicas = list(product(NODES, deferred.REPOSITORIES))
        for node, name in replicas:
            cluster.read(node, f"/repos/{name}")
            assert clone(cluster, node, name, "--mirror").refs() == cluster.expected["refs"]
        cluster.finalize()
        work = clone(cluster, 2, deferred.LOST)
        work.commit()
        work.git("push")
        check_proofs(cluster)
        check_no_data_was_given_up(cluster)
        cluster.cli("down")
        for node, name in replicas:
            assert not deferred.unsynced_packs(cluster, node, name)
            git(
                "fsck",
                cluster.expected["refs"]["refs/heads/main"],
                cwd=cluster.folder_of(node, name),
            )


@pytest.mark.long
@pytest.mark.parametrize("release", having("setup"))
@pytest.mark.xdist_group("webhook port")
def test_the_machines_of_setup_start_are_finalized_and_accept_the_old_login(release, tmp_path):
    def run(machine, *words):
        result = machine.run(*words)
        assert result.code == 0, result.err
        return result

    with machines.unpacked(release, tmp_path) as (servers, laptop, expected):
        machines.start(*servers)
        machines.wait_for_read(laptop)
        summary = machines.summary_of(servers[-1])
        assert summary.keys() >= expected["summary"].keys()
        assert all(
            summary[key] == expected["summary"][key]
            for key in ("config", "nodes", "ca_fingerprint", "ssh_url", "token")
        )
        work = machines.clone(laptop, servers[1], tmp_path / "work")
        assert work.tip() == expected["main"]

        machines.finalize(servers[0])
        commit = work.commit()
        work.git("push", **machines.login_of(laptop))
        assert machines.clone(laptop, servers[2], tmp_path / "copy").tip() == commit
        assert [
            node["health"]["incarnation"] for node in run(laptop, "status", "--json").json["nodes"]
        ] == [1, 2, 2]
        for command in ("renew-certificate", "audit", "verify"):
            run(servers[2], command)


@pytest.mark.long
@pytest.mark.parametrize("release", having("listed"))
def test_a_list_on_disk_is_read_and_edited_before_and_after_the_cluster_is_finalized(
    release, tmp_path
):
    with closing(unpack(release, "listed", tmp_path)) as cluster:
        assert all(
            any((cluster.home / f"node-{node}/data/.list").glob("*.sqlite"))
            for node in cluster.nodes
        )
        start(cluster)
        cluster.cli("repo", "create", "alice/before")
        cluster.finalize()
        cluster.cli("repo", "rename", "alice/before", "alice/after")
        cluster.cli("down")
        start(cluster)
        for node in cluster.nodes:
            names = (each["repo_id"] for each in cluster.read(node, "/repos")["repositories"])
            listed = {name for name in names if not name.startswith("gitquorum/")}
            assert listed == {*cluster.expected["repositories"], "alice/after"}
            assert cluster.read(node, "/repos/alice/listed")["repo_id"] == "alice/indexed"
        check_undelete(cluster)
        check_proofs(cluster)
        cluster.cli("backup", "backup")
        cluster.cli("backup", "verify", "backup")


@pytest.mark.long
@pytest.mark.parametrize(
    ("release", "state"),
    [(each, state) for state in ("unfinalized", "listless", "listing") for each in having(state)],
)
@pytest.mark.xdist_group("webhook port")
def test_a_cluster_that_cannot_be_upgraded_node_by_node_is_converted(release, state, tmp_path):
    with (
        receiver.receiving() as deliveries,
        closing(unpack(release, state, tmp_path)) as cluster,
    ):
        cluster.settings = receiver.SETTINGS
        start_without_node_1(cluster)
        wait_until_finalized(cluster)
        check_lists(cluster)
        check_webhooks(cluster, deliveries, push(cluster))
        check_proofs(cluster)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("release", having("grown"))
@pytest.mark.xdist_group("webhook port")
def test_a_grown_cluster_is_upgraded_and_finalized_without_data_loss(release, tmp_path):
    with receiver.receiving() as deliveries, closing(unpack(release, "grown", tmp_path)) as cluster:
        cluster.settings = receiver.SETTINGS
        expected = cluster.expected["repositories"]
        expected["alice/far"]["refs"] |= cluster.expected["unsent"]
        cluster.up()
        cluster.wait_ready()
        wait_until_home_has(cluster, expected["alice/far"]["refs"])
        if release == LATEST:
            for node in (1, FAR_NODE):
                check_node(cluster, node)
            check_regions(cluster, "before")
            cluster.finalize()

        cluster.cli("down")
        cluster.up()
        cluster.wait_ready()
        for node in (3, FAR_NODE):
            check_node(cluster, node)
        check_regions(cluster, "after")
        check_combined_pushes(cluster)
        write_metadata(cluster, "after")
        check_webhooks(cluster, deliveries, push(cluster))
        check_undelete(cluster)
        check_proofs(cluster)
        cluster.cli("backup", "backup")
        cluster.cli("backup", "verify", "backup")


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_killed_cluster_recovers_and_supports_the_maintenance_commands(release, tmp_path):
    with closing(unpack(release, "killed", tmp_path)) as cluster:
        start_without_node_1(cluster)
        check_lists(cluster)
        cluster.cli("selfcheck")
        cluster.finalize()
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
@pytest.mark.long
@pytest.mark.parametrize("release", WITH_BACKUPS)
@pytest.mark.xdist_group("webhook port")
def test_a_backup_is_restored_into_a_new_cluster(release, tmp_path):
    check_restore(unpack(release, richest(release), tmp_path / "old"), tmp_path / "new")


@pytest.mark.long
@pytest.mark.parametrize("release", having("listed"))
@pytest.mark.xdist_group("webhook port")
def test_the_backup_of_a_list_on_disk_is_restored_into_a_new_cluster(release, tmp_path):
    check_restore(unpack(release, "listed", tmp_path / "old"), tmp_path / "new")


def test_every_recorded_release_is_tested():
    assert {path.name for path in FOLDER.glob("*/")} == set(RELEASES)


def check_restore(old, folder):
    old.expected.pop("nodes", None)
    for each in old.expected["repositories"].values():
        each["refs"] = {
            ref.replace("refs/conflicts/", "refs/recovered/"): oid
            for ref, oid in each["refs"].items()
        }
    folder.mkdir()
    cluster = Installation(
        folder,
        base_port=free_port_range(len(NODES)),
        token=old.token,
        expected=old.expected,
        settings=receiver.SETTINGS,
    )
    with receiver.receiving() as deliveries, closing(cluster):
        cluster.cli("init", "--base-port", str(cluster.base_port))
        for node in NODES:  # only this key can decrypt the chosen secrets of hooks
            shutil.copy(old.home / "node-1" / "hook.key", cluster.home / f"node-{node}")
        cluster.up()
        cluster.cli("backup", "verify", str(old.folder / "backup"))
        cluster.cli("restore", str(old.folder / "backup"))
        check_repositories(cluster, 2)
        check_large_files(cluster, 2)
        check_rights(cluster, 2)
        check_quotas(cluster, 2)
        check_records(cluster, 2)
        check_owners(cluster, 2)
        check_reporters(cluster, 2)
        check_new_reports(cluster)
        check_wiki_follows(cluster)
        check_logins(cluster, 2)
        check_metadata(cluster, 2)
        write_metadata(cluster, "restored")
        check_chosen_secret(cluster, deliveries, push(cluster))


def levels(cluster):
    return {cluster.read(node, "/health")["level"] for node in cluster.nodes}


def wait_until_finalized(cluster):
    """A converted cluster finalizes itself once all its nodes run."""
    wait(lambda: levels(cluster) == {HIGHEST}, TIMEOUT_S, "the cluster is finalized", 0.2)


def check_lists(cluster):
    for node in cluster.nodes:
        names = (each["repo_id"] for each in cluster.read(node, "/repos")["repositories"])
        listed = {name for name in names if not name.startswith("gitquorum/")}
        assert listed == cluster.expected["repositories"].keys()


def start_without_node_1(cluster):
    """Checks that the other two nodes have all data, and then starts node-1.
    Some fixtures' node-3 has missed repositories."""

    def is_ready(node):
        with suppress(OSError):
            return cluster.http(node, "GET", "/readyz?role=write").status == 200

    # The command "start" would wait for each node, which may need the other one.
    for node in Home(cluster.home).load().nodes[1:]:
        processes.start(node, environ={**os.environ, **cluster.settings})
    wait(lambda: is_ready(2) and is_ready(3), TIMEOUT_S, "two nodes are ready", 0.2)
    check_node(cluster, 3)
    cluster.cli("start", "1")
    cluster.wait_ready()
    check_node(cluster, 1)
    check_no_data_was_given_up(cluster)


def start(cluster):
    cluster.cli("up", "--selfcheck")
    cluster.wait_ready()
    for node in cluster.nodes:
        check_node(cluster, node)
    check_no_data_was_given_up(cluster)


def push(cluster):
    work = clone(cluster, 1, "alice/project")
    commit = work.commit()
    work.git("push")
    for node in cluster.nodes:
        listed = work.git("ls-remote", cluster.remote(node, "alice/project"))
        assert refs_of(listed.out)["refs/heads/main"] == commit
    return commit


def check_node(cluster, node):
    check_repositories(cluster, node)
    wait(
        lambda: cluster.read(node, "/health")["history_whole"],
        TIMEOUT_S,
        f"node-{node} has all history",
    )
    for name, expected in cluster.expected["repositories"].items():
        history = [
            {key: value for key, value in each.items() if key != "committed_at"}
            for each in expected["history"]
        ]
        assert restricted(cluster.changes(node, name)[: len(history)], history) == history, (
            node,
            name,
        )
    if cluster.token:
        check_large_files(cluster, node)
        check_rights(cluster, node)
        check_ssh(cluster, node)
        check_records(cluster, node)
        for name, locks in cluster.expected["locks"].items():
            found = cluster.read(node, f"/{name}.git/info/lfs/locks")["locks"]
            assert restricted(found, locks) == locks
    if "trash" in cluster.expected:
        check_names(cluster, node)
        check_quotas(cluster, node)
        check_job_token(cluster, node)
    if "last_use" in cluster.expected:
        check_owners(cluster, node)
        for former, name in cluster.expected["renamed_with_owner"].items():
            assert cluster.read(node, f"/repos/{former}")["repo_id"] == name
        assert (
            cluster.read(node, level_4.LAST_USE)["credentials"][0]["last_used"]
            == cluster.expected["last_use"]
        )
    for former, name in cluster.expected.get("renamed_wikis", {}).items():
        assert cluster.read(node, f"/repos/{former}")["repo_id"] == name
    check_reporters(cluster, node)
    check_metadata(cluster, node)


def check_records(cluster, node):
    access = cluster.expected["access"]
    assert restricted(cluster.records(node), access) == access
    for path, expected in cluster.expected.get("settings", {}).items():
        assert (
            restricted(metadata.portable(cluster.read(node, f"/api/v3{path}")), expected)
            == expected
        ), path


def check_owners(cluster, node):
    """Checks that the rights in parts, the internal repository and the owner's rule apply."""
    tokens = cluster.expected.get("tokens_in_parts")
    if not tokens:
        return
    readers = {"works/site": {"member", "grantee"}, "erika/handbook": {*tokens}}
    for name, allowed in readers.items():
        for holder, token in {**tokens, "guest": ""}.items():
            response = replace(cluster, token=token).served(node, f"/repos/{name}/refs")
            assert (response.status == 200) == (holder in allowed), (name, holder, response.body)
    work = clone(cluster, node, "works/site")
    work.commit()
    assert (
        "ci/build"
        in work.git(
            "push", cluster.remote(node, "works/site", tokens["member"]), "main", ok=False
        ).err
    )


def check_reporters(cluster, node):
    if "reporters" in cluster.expected:
        level_5.check_reporters(cluster, node)


def check_new_reports(cluster):
    """Checks that the old rules and tokens work with new statuses, which replace only their own
    reporters' failures."""
    if "reporters" not in cluster.expected:
        return
    for reporter in ("gus", "ci"):
        level_5.report(cluster, level_5.GATED, "failed", reporter, "success")
    level_5.check_reporters(cluster, 2, ["failed"], {"by-group/failed", "by-token/failed"})


def check_wiki_follows(cluster):
    """Checks that a public wiki is hidden and renamed with its repository."""
    if "renamed_wikis" not in cluster.expected:
        return
    wiki = f"/repos/{level_5.GATED}.wiki"
    guest = replace(cluster, token="")
    assert guest.served(1, wiki).status == 200
    cluster.write(1, "PATCH", f"/api/v3/repos/{level_5.GATED}", {"private": True})
    assert guest.served(1, wiki).status in (401, 404)
    cluster.cli("repo", "rename", level_5.GATED, "lab/final", "--yes")
    assert cluster.read(1, wiki)["repo_id"] == "lab/final.wiki"


def check_logins(cluster, node):
    """Checks that linked logins and CI jobs can still fetch, and that other subjects of their
    issuer cannot."""
    for name, logins in cluster.expected.get("logins", {}).items():
        for claims in (*logins, {"sub": "a stranger"}):
            listed = git(
                "ls-remote",
                cluster.remote(node, name, receiver.login(claims)),
                cwd=cluster.folder,
                ok=False,
            )
            assert (listed.code == 0) == (claims in logins), listed.said


def check_metadata(cluster, node):
    for name, expected in cluster.expected.get("metadata", {}).items():
        metadata.check(cluster, node, name, expected)


def write_metadata(cluster, word):
    """Adds to the old statuses, and edits the old releases.
    Nothing else may change, and later checks expect the result."""
    for name, expected in cluster.expected.get("metadata", {}).items():
        api = f"/api/v3/repos/{name}"

        def write(node, method, path, body=None, headers=None, api=api, name=name):
            return metadata.portable(
                cluster.write(node, method, api + path, body, headers) or None, name
            )

        for commit, statuses in expected["statuses"].items():
            added = write(2, "POST", f"/statuses/{commit}", {"state": "success", "context": word})
            assert all(added["id"] > each["id"] for each in statuses)
            combined = expected["combined"][commit]
            combined["state"] = combined["state"] if statuses else "success"
            combined["total_count"] += 1
            combined["statuses"] = sorted(
                [*combined["statuses"], {"id": added["id"]}], key=itemgetter("id")
            )
            statuses.insert(0, added)

        old = next(each for each in expected["releases"] if each["id"] == expected["latest"])
        gone = old["assets"].pop(0)
        content = f"written {word}".encode()
        write(3, "DELETE", f"/releases/assets/{gone['id']}")
        del expected["assets"][str(gone["id"])]
        added = write(
            1,
            "POST",
            f"/releases/{old['id']}/assets?name={word}.txt",
            content,
            {"Content-Type": "text/plain"},
        )
        old["assets"].append(added)
        expected["assets"][str(added["id"])] = metadata.digest(content)
        old |= {
            "name": word,
            "updated_at": write(2, "PATCH", f"/releases/{old['id']}", {"name": word})["updated_at"],
        }
        draft = write(3, "POST", "/releases", {"tag_name": word, "draft": True})
        assert all(draft["id"] > each["id"] for each in expected["releases"])
        write(1, "DELETE", f"/releases/{draft['id']}")


def check_names(cluster, node):
    assert (
        restricted(cluster.read(node, "/-/trash"), cluster.expected["trash"])
        == cluster.expected["trash"]
    )
    for former, name in cluster.expected["renamed"].items():
        assert (
            clone(cluster, node, former, "--mirror").refs()
            == cluster.expected["repositories"][name]["refs"]
        )


def check_undelete(cluster):
    for name, refs in cluster.expected.get("trashed_refs", {}).items():
        cluster.cli("repo", "undelete", name, "--as", f"{name}-back")
        assert clone(cluster, 2, f"{name}-back", "--mirror").refs() == refs
    for name, expected in cluster.expected.get("trashed_metadata", {}).items():
        metadata.check(cluster, 2, f"{name}-back", expected)
    if refs := cluster.expected.get("trashed_wiki"):
        cluster.cli("repo", "undelete", level_5.TRASHED)
        assert clone(cluster, 2, f"{level_5.TRASHED}.wiki", "--mirror").refs() == refs


def check_quotas(cluster, node):
    for path, limit in cluster.expected.get("quotas", {}).items():
        assert cluster.read(node, path)["quota_bytes"] == limit
    for name in cluster.expected.get("renamed", {}).values():
        work = clone(cluster, node, name)
        work.commit()
        assert "quota exceeded" in work.git("push", ok=False).err


def check_job_token(cluster, node):
    """Checks that the job token can write only bot/*."""
    work = clone(cluster, node, "alice/project")
    url = cluster.remote(node, "alice/project", cluster.expected["job_token"])
    assert "[remote rejected]" in work.git("push", url, "main:other", ok=False).err
    work.git("push", url, "main:bot/x")
    work.git("push", url, ":bot/x")


def check_regions(cluster, branch):
    """Checks that the node list and the outpost's conflict ref are unchanged, and that the outpost
    forwards a new push."""
    check_no_data_was_given_up(cluster)
    listed = cluster.read(2, "/-/nodes")
    expected = cluster.expected["node_list"]
    assert all(listed[key] == expected[key] for key in ("home", "replicas", "read_replicas"))
    kept = [
        {key: each[key] for key in ("node_id", "url", "public_keys", "state", "region")}
        for each in expected["nodes"]
    ]
    assert restricted(listed["nodes"], kept) == kept
    conflicts = cluster.expected["conflicts"]
    assert (
        restricted(cluster.read(2, "/repos/alice/far/conflicts")["conflicts"], conflicts)
        == conflicts
    )
    work = clone(cluster, FAR_NODE, "alice/far")
    refs = cluster.expected["repositories"]["alice/far"]["refs"]
    refs[f"refs/heads/{branch}"] = work.commit()
    assert "taken by the outpost eu" in work.git("push", "origin", f"main:{branch}").err
    wait_until_home_has(cluster, refs)


def check_combined_pushes(cluster):
    """Checks that Alice cannot approve her push, which the outpost has sent home with Bob's."""
    branch = cluster.expected.get("combined_branch")
    if not branch:
        return
    api = "/api/v3/repos/alice/far"
    clone(cluster, 1, "alice/far").git("push", "origin", f"origin/{branch}~2:refs/heads/base")
    cluster.cli("repo", "protect", "alice/far", "base", "--approvals", "1")
    bob = replace(cluster, token=cluster.expected["bob_token"])
    bob.write(1, "POST", f"{api}/pulls", {"title": "Shared", "head": branch, "base": "base"})
    cluster.write(1, "POST", f"{api}/pulls/1/reviews", {"event": "APPROVE"})
    unmet = bob.read(1, f"{api}/pulls/1")["unmet_requirements"]
    assert [each["kind"] for each in unmet] == ["approvals"]


def wait_until_home_has(cluster, refs):
    url = cluster.remote(1, "alice/far")
    wait(
        lambda: refs_of(git("ls-remote", url, cwd=cluster.folder).out) == refs,
        TIMEOUT_S,
        "the outpost's push is home",
        0.2,
    )


def check_webhooks(cluster, deliveries, commit):
    if secret := cluster.expected.get("hook_secret"):
        headers, body = receiver.announcement(deliveries, "events", commit)
        assert Webhook(secret).verify(body, headers)["data"]["repository"] == "alice/project"
    if "hook_formats" in cluster.expected:
        assert json.loads(receiver.announcement(deliveries, "github", commit)[1])["after"] == commit
        assert (
            "alice/project"
            in json.loads(receiver.announcement(deliveries, "slack", commit)[1])["text"]
        )
    if secret := cluster.expected.get("site_secret"):
        # Its creator has lost her role, so the hook has stopped.
        cluster.cli("hook", "adopt", "site")
        work = clone(cluster, 1, "works/site")
        work.commit()
        work.git("push")
        # The first event may sum up what the hook has missed, and then names no commit.
        wait(lambda: "site" in [hook for hook, _, _ in deliveries], TIMEOUT_S, "the hook resumes")
        bypassing = work.commit()
        work.git("push")
        headers, body = receiver.announcement(deliveries, "site", bypassing)
        assert Webhook(secret).verify(body, headers)["data"]["repository"] == "works/site"
    check_chosen_secret(cluster, deliveries, commit)


def check_chosen_secret(cluster, deliveries, commit):
    if secret := cluster.expected.get("chosen_secret"):
        headers, body = receiver.announcement(deliveries, "chosen", commit)
        assert (
            headers["x-hub-signature-256"]
            == f"sha256={hmac.digest(secret.encode(), body, 'sha256').hex()}"
        )
        assert receiver.event_in(headers, body)["after"] == commit
        assert "inactive" not in {hook for hook, _, _ in deliveries}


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
        assert {
            path: hashlib.sha256((work.path / path).read_bytes()).hexdigest() for path in files
        } == files


def check_rights(cluster, node):
    """Checks that Bob's group can write to unprotected branches of alice/project, and that only
    alice/again is public."""
    bob = cluster.expected["bob_token"]
    work = clone(cluster, node, "alice/project")
    for token, readable in ((bob, {"project", "again"}), ("", {"again"})):
        for name in ("project", "again", "busy"):
            listed = work.git("ls-remote", cluster.remote(node, f"alice/{name}", token), ok=False)
            assert (listed.code == 0) == (name in readable)
    work.commit()
    assert (
        "[remote rejected]"
        in work.git("push", cluster.remote(node, "alice/project", bob), "main", ok=False).err
    )


def check_ssh(cluster, node):
    """Checks that Bob's key still works, and that the host keys have not changed."""
    port = tomllib.loads((cluster.home / f"node-{node}" / "node.toml").read_text())["ssh_port"]
    (cluster.folder / "key").touch(0o600)
    (cluster.folder / "key").write_text(cluster.expected["bob_key"])
    (cluster.folder / "hosts").write_text(
        "".join(f"[127.0.0.1]:{port} {key}\n" for key in cluster.expected["host_keys"])
    )
    wait(lambda: cluster.read(node, "/health")["ssh"] == "open", TIMEOUT_S, "the SSH port opens")
    ssh = (
        "ssh -F none -i key -o UserKnownHostsFile=hosts -o StrictHostKeyChecking=yes "
        "-o BatchMode=yes"
    )
    listed = git(
        "ls-remote",
        f"ssh://git@127.0.0.1:{port}/alice/project.git",
        cwd=cluster.folder,
        GIT_SSH_COMMAND=ssh,
    )
    assert refs_of(listed.out) == cluster.expected["repositories"]["alice/project"]["refs"]
