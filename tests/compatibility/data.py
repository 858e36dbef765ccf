"""Runs a release to generate the data fixtures, using every feature of that release."""

import hashlib
import json
import lzma
import os
import random
import re
import tarfile
import time

from tests.compatibility import (
    checkout,
    deferred,
    level_3,
    level_4,
    level_5,
    level_6,
    level_7,
    level_8,
    level_9,
    other_hosts,
    past_clock,
    receiver,
)
from tests.compatibility.fixtures import (
    FAR_NODE,
    GROWN_BASE_PORT,
    NODES,
    RELEASES,
    TIMEOUT_S,
    extract,
    unpack,
)
from tests.support.cluster.harness import Work, free_port_range, git, refs_of, run
from tests.support.fakes.mail import MailSink
from tests.support.waiting import wait

ARCHIVE_BYTES_MAX = 1_000_000
LARGE_BYTES = 118_000
"""A file of this size makes a pack of more than 64 KiB, which a page of history does not
include."""
SMALL_BYTES = 200
"""Replaces ``LARGE_BYTES`` in the fixtures that are not about packs."""
MISSED_CHANGES = 270
"""A node that has missed more than 256 changes requests a snapshot."""
TRASH_DAYS = 3650
"""The maximum retention period.
Deleted repositories in the fixtures are erased when this period ends."""
AGE_S = 365 * 86_400
"""A fixture that expires is recorded so long ago.
A test that runs it on the real clock then fails at once, and not some days later."""


def record(cluster, target):
    work = _found(cluster, free_port_range(len(NODES)), len(NODES))
    cluster.cli("backup", "backup")
    _describe(cluster)
    _stop(cluster)
    _archive(cluster, target / "clean.tar.xz", "backup")

    cluster.cli("up")
    cluster.wait_ready()
    _leave_node_behind(cluster, work)
    _kill_in_a_push(cluster, work)
    _archive(cluster, target / "killed.tar.xz")


def record_grown(cluster, target):
    work = _found(cluster, GROWN_BASE_PORT, 1)
    _grow(cluster, work)
    _outpost(cluster, work)
    _combined_pushes(cluster, work)
    cluster.cli("backup", "backup")
    _describe(cluster)
    _stop(cluster)
    cluster.expected["unsent"] = {
        "refs/heads/unsent": _push_while_home_is_down(cluster, work, "unsent")
    }
    _archive(cluster, target / "grown.tar.xz", "backup")


def record_deferred(cluster, target):
    _start_empty(cluster)
    deferred.push_and_kill(cluster)
    _archive(cluster, target / "deferred.tar.xz", deferred.SYNCED)


def record_mirrored(cluster, target):
    cluster.settings = other_hosts.SETTINGS
    with other_hosts.bucket(cluster.folder):
        _start_empty(cluster)
        level_6.fill(cluster)
        _describe(cluster)
        _stop(cluster)
    _archive(cluster, target / "mirrored.tar.xz", "backup", *other_hosts.ARCHIVED)


def record_restored(cluster, target):
    cluster.settings = other_hosts.SETTINGS
    original = extract(target.name, "mirrored", cluster.folder)
    cluster.token = original["token"]
    cluster.base_port = free_port_range(len(NODES))
    cluster.expected |= original | {"base_port": cluster.base_port}
    level_6.replace_with_empty_cluster(cluster)
    with other_hosts.bucket(cluster.folder):
        cluster.cli("restore", other_hosts.BACKUPS, *other_hosts.BUCKET_OPTIONS)
        _describe(cluster)
        assert cluster.expected["restoration"]["awaits_takeover"]
        _stop(cluster)
    _archive(cluster, target / "restored.tar.xz", *other_hosts.ARCHIVED)


def record_archived(cluster, target):
    restored = unpack(target.name, "restored", cluster.folder)
    cluster.settings = level_7.SETTINGS
    cluster.token = restored.token
    cluster.base_port = restored.base_port
    cluster.expected |= restored.expected | {"base_port": cluster.base_port}
    with other_hosts.git_host(cluster.folder), other_hosts.bucket(cluster.folder):
        level_7.restore_again(cluster)
        level_7.fill(cluster)
        # ``token revoke --all`` sends this too, but it would also revoke the fixture's tokens.
        cluster.write(1, "PUT", "/-/restoration", {"credentials_revoked": True})
        _describe(cluster)
        _stop(cluster)
    _archive(cluster, target / "archived.tar.xz", *other_hosts.ARCHIVED)


def record_reviewed(cluster, target):
    cluster.settings = receiver.SETTINGS | {"GITQUORUM_REPLACED_PACKS_KEEP_S": "1"}
    _start_empty(cluster)
    level_8.fill(cluster)
    cluster.expected["deleted"] = []
    _describe(cluster)
    _stop(cluster)
    _archive(cluster, target / "reviewed.tar.xz", "backup")


def record_queued(cluster, target):
    with MailSink() as sink:
        clock = past_clock.starting_at(time.time() - AGE_S, cluster.folder)
        cluster.settings = receiver.SETTINGS | sink.environment | clock
        _start_empty(cluster)
        level_9.fill(cluster, sink)
        _describe(cluster)
        _stop(cluster)
    cluster.expected["stopped_at_s"] = int(time.time() - AGE_S)
    _archive(cluster, target / "queued.tar.xz", "backup")


def record_unfinalized(cluster, target):
    python = cluster.python
    previous = RELEASES[RELEASES.index(target.name) - 1]
    cluster.python = str(checkout.extract(previous, cluster.folder / previous) / ".venv/bin/python")
    _start_empty(cluster)
    _repositories(cluster, SMALL_BYTES)
    cluster.cli("down")
    cluster.python = python
    cluster.up()
    cluster.wait_ready()
    _accounts(cluster)
    _large_files(cluster)
    _describe(cluster)
    assert cluster.cli("upgrade", "status", "--json").json()["state"] != "finalized"
    _stop(cluster)
    _archive(cluster, target / "unfinalized.tar.xz")


def _start_empty(cluster):
    cluster.base_port = free_port_range(len(NODES))
    cluster.cli(
        "up", "--broker", "direct", "--base-port", str(cluster.base_port), "--admin", "alice"
    )
    _make_token_permanent(cluster)
    cluster.wait_ready()
    cluster.expected |= {"base_port": cluster.base_port, "token": cluster.token}


def _found(cluster, base_port, founders):
    """Starts a cluster, grows it to at least three nodes, and fills it with data."""
    cluster.base_port = base_port
    admin = ("--admin", "alice")
    cluster.cli(
        "up", "--nodes", str(founders), "--broker", "direct", "--base-port", str(base_port), *admin
    )
    _make_token_permanent(cluster)
    if founders < len(NODES):
        _create(cluster, "alice/early")
        early = Work.init(cluster.folder / "early")
        early.commit("pushed before the cluster grew")
        early.git("push", cluster.remote(1, "alice/early"), "main")
        cluster.cli("up", "--nodes", str(len(NODES)))
        cluster.cli("node", "list", "--watch")
    cluster.wait_ready()
    cluster.expected |= {"base_port": base_port, "token": cluster.token}
    work = _repositories(cluster)
    _accounts(cluster)
    _large_files(cluster)
    _swept(cluster, work)
    _level_2(cluster, work)
    level_3.fill(cluster)
    level_4.fill(cluster)
    level_5.fill(cluster)
    return work


def _stop(cluster):
    for node in cluster.nodes:
        for name in cluster.expected["repositories"]:
            cluster.read(node, f"/repos/{name}")
    cluster.cli("down")


def _make_token_permanent(cluster):
    cluster.cli("token", "revoke", "--all", "--user", "alice", "--yes")
    cluster.token = cluster.cli(
        "token", "create", "first", "--user", "alice", "--may", "all", "--days", "0"
    ).out.strip()
    credentials = cluster.home / "git-credentials"
    credentials.write_text(re.sub(r"gqt_[^@]+", cluster.token, credentials.read_text()))


def _create(cluster, name, **more):
    response = cluster.http(1, "POST", "/repos", {"repo_id": name, **more})
    assert response.status == 201, response


def _delete(cluster, name):
    response = cluster.http(2, "DELETE", f"/repos/{name}?permanent=true")
    assert response.status == 200, response


def _repositories(cluster, large_bytes=LARGE_BYTES):
    for name in ("alice/project", "alice/again", "alice/gone", "alice/busy"):
        _create(cluster, name)
    _create(cluster, "alice/Empty", head="refs/heads/trunk")
    work = Work.init(cluster.folder / "work")
    work.commit("first")
    for name in ("alice/project", "alice/again", "alice/gone", "alice/busy"):
        work.git("push", cluster.remote(1, name), "main", "main:old")
    work.git("tag", "-a", "-m", "The first release", "v1")
    work.git("notes", "add", "-m", "A note")
    work.commit("too large to travel with the history", size=large_bytes)
    work.git(
        "push",
        cluster.remote(2, "alice/project"),
        "main",
        "main:topic/größe",
        "v1",
        "refs/notes/commits",
        ":old",
    )
    work.git("push", "--force", cluster.remote(3, "alice/project"), "main~:topic/größe")
    _delete(cluster, "alice/gone")
    _delete(cluster, "alice/again")
    _create(cluster, "alice/again")
    other = Work.init(cluster.folder / "other")
    other.commit("unrelated to the deleted repository")
    other.git("push", cluster.remote(3, "alice/again"), "main")
    cluster.expected["deleted"] = ["alice/gone"]
    return work


def _accounts(cluster):
    run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "laptop", "-f", "laptop"],
        os.environ,
        cluster.folder,
    )
    cluster.cli("user", "add", "bob")
    # Bob's initial token would expire.
    cluster.cli("token", "revoke", "--all", "--user", "bob", "--yes")
    for line in (
        "group add acme",
        "group set acme bob write",
        "repo grant alice/project acme write",
        "repo protect alice/project main --push alice",
        "repo edit alice/again --public --about Recreated",
        "key add laptop.pub --user bob",
    ):
        cluster.cli(*line.split())
    hook = cluster.cli(
        "hook", "add", "ci", f"{receiver.ORIGIN}/events", "--repos", "alice/*", "--json"
    ).json()
    cluster.expected |= {
        "bob_token": cluster.cli(
            "token", "create", "work", "--user", "bob", "--days", "0"
        ).out.strip(),
        "bob_key": (cluster.folder / "laptop").read_text(),
        "host_keys": re.findall(r"\S+ AAAA\S+", cluster.cli("ssh", "known-hosts").out),
        "hook_secret": hook["secret"],
    }


def _large_files(cluster):
    _create(cluster, "alice/art")
    work = Work.init(cluster.folder / "art")
    content = random.randbytes(3000)
    (work.path / "logo.bin").write_bytes(content)
    work.git("remote", "add", "origin", cluster.remote(1, "alice/art"))
    for line in (
        "lfs install --local",
        "lfs track *.bin",
        "add .",
        "commit -m logo",
        "push origin main",
        "lfs lock logo.bin",
    ):
        work.git(*line.split())
    cluster.cli("repo", "fork", "alice/art", "bob/art")
    files = {"logo.bin": hashlib.sha256(content).hexdigest()}
    cluster.expected["large_files"] = {"alice/art": files, "bob/art": files}
    cluster.expected["locks"] = {"alice/art": work.git("lfs", "locks", "--json").json()}


def _swept(cluster, work):
    _create(cluster, "alice/swept")
    work.git(
        "push", cluster.remote(1, "alice/swept"), "main~:refs/heads/main", "refs/notes/commits"
    )
    work.git("push", cluster.remote(1, "alice/swept"), ":refs/notes/commits")
    cluster.cli("repo", "sweep", "alice/swept", "--now", "--yes")


def _level_2(cluster, work):
    """Adds level 2 data: a transfer, trash, a reused name, quotas, a ref-restricted token, and
    webhooks in other formats."""
    for name in ("alice/former", "alice/trashed", "alice/.github"):
        _create(cluster, name)
        work.git("push", cluster.remote(1, name), "main~:refs/heads/main", "main~:refs/bugs/1")
    trashed = refs_of(work.git("ls-remote", cluster.remote(1, "alice/trashed")).out)
    for line in (
        f"repo trash --days {TRASH_DAYS}",
        "repo rename alice/former acme/renamed",
        "repo delete alice/trashed --yes",
        "repo create alice/trashed",
        "quota set acme 50GiB",
        "quota set acme/renamed 1",
        f"hook add github {receiver.ORIGIN}/github --repos alice/project --format github",
        f"hook add slack {receiver.ORIGIN}/slack --repos alice/project --format slack",
    ):
        cluster.cli(*line.split())
    job = cluster.cli(
        "token", "create", "job", "--repo", "alice/project", "--refs", "bot/*", "--days", "0"
    )
    cluster.expected |= {
        "renamed": {"alice/former": "acme/renamed"},
        "trash": cluster.read(1, "/-/trash"),
        "trashed_refs": {"alice/trashed": trashed},
        "quotas": {"/-/quotas/acme": 50 * 2**30, "/repos/acme/renamed/quota": 1},
        "job_token": job.out.strip(),
        "hook_formats": ["github", "slack"],
    }


def _grow(cluster, work):
    """Adds and removes node-4, so that part of the history can be verified only with that node's
    retired key."""
    cluster.cli("up", "--nodes", str(FAR_NODE))
    for line in ("home us", f"update node-{FAR_NODE} --region eu", "list --watch"):
        cluster.cli("node", *line.split())
    names = (
        "alice/project",
        "alice/busy",
        "alice/again",
        "alice/early",
        "alice/.github",
        "alice/swept",
    )
    voted = next(
        name for name in names if "node-4" in cluster.read(1, f"/repos/{name}/voters")["voters"]
    )
    work.git("push", cluster.remote(4, voted), "main~:refs/heads/through-node-4")
    for line in ("drain node-4 --watch", "remove node-4 --yes", "list --watch"):
        cluster.cli("node", *line.split())
    cluster.cli("down")
    config = cluster.home / f"node-{FAR_NODE}" / "node.toml"
    config.write_text(f"access_max_age_s = 86400\n{config.read_text()}")
    cluster.expected["nodes"] = [*NODES, FAR_NODE]
    cluster.cli("up")
    cluster.wait_ready()


def _outpost(cluster, work):
    """Adds an outpost to alice/far, and creates a conflict ref in that repository."""
    _create(cluster, "alice/far")
    work.git("push", cluster.remote(1, "alice/far"), "main~:refs/heads/main")
    cluster.cli("repo", "edit", "alice/far", "--outpost", "eu", "--writes", "always")
    wait(
        lambda: (
            "X-Gitquorum-Outpost" in cluster.http(FAR_NODE, "GET", "/repos/alice/far/refs").headers
        ),
        TIMEOUT_S,
        "an outpost",
    )
    cluster.cli("down")
    _push_while_home_is_down(cluster, work, "main")
    for node in NODES:
        cluster.cli("start", str(node))
    wait(lambda: cluster.read(1, "/health")["write_ready"], TIMEOUT_S, "a quorum")
    work.git("checkout", "--detach", "main~")
    work.commit("pushed at home")
    work.git("push", cluster.remote(1, "alice/far"), "HEAD:refs/heads/main")
    cluster.cli("up")
    cluster.wait_ready()
    wait(
        lambda: cluster.read(1, "/repos/alice/far/conflicts")["conflicts"], TIMEOUT_S, "a conflict"
    )
    cluster.expected["conflicts"] = cluster.read(1, "/repos/alice/far/conflicts")["conflicts"]


def _combined_pushes(cluster, work):
    """Lets the outpost send the pushes of two accounts home as one."""
    cluster.cli("repo", "grant", "alice/far", "bob", "write")
    cluster.read(FAR_NODE, "/repos/alice/far/access")
    cluster.cli("down")
    first = _push_while_home_is_down(cluster, work, "shared")
    commit = _push_while_home_is_down(cluster, work, "shared", first, cluster.expected["bob_token"])
    cluster.cli("up")
    cluster.wait_ready()
    home = cluster.remote(1, "alice/far")
    wait(lambda: commit in work.git("ls-remote", home).out, TIMEOUT_S, "the pushes are home", 1)
    cluster.expected["combined_branch"] = "shared"


def _push_while_home_is_down(cluster, work, branch, parent="main~", token=None):
    cluster.cli("start", str(FAR_NODE))
    work.git("checkout", "--detach", parent)
    commit = work.commit("pushed to the outpost")
    url = cluster.remote(FAR_NODE, "alice/far", token)

    def try_push():
        ran = work.git("push", url, f"HEAD:refs/heads/{branch}", ok=False)
        return not ran.code and ran

    pushed = wait(try_push, 60, "a push", 1)
    assert "taken by the outpost eu" in pushed.err
    cluster.cli("down")
    return commit


def _leave_node_behind(cluster, work):
    cluster.kill(3)
    for number in range(MISSED_CHANGES):
        work.git(
            "push",
            cluster.remote(1, "alice/busy"),
            ":refs/tags/nightly" if number % 2 else "main~:refs/tags/nightly",
        )
    _create(cluster, "alice/late")
    work.git("push", cluster.remote(2, "alice/late"), "main~:refs/heads/main")
    if "metadata" in cluster.expected:
        level_3.add_missed_writes(cluster)


def _kill_in_a_push(cluster, work):
    """Kills node-1 right after it decides the outcome of a push. node-2 has voted, but cannot
    determine the outcome alone."""
    cluster.kill(1)
    cluster.cli("start", "1", env={"GITQUORUM_FAULT_POINTS": '["before-commit-sent"]'})
    for node in (1, 2):
        wait(lambda node=node: cluster.read(node, "/health")["write_ready"], TIMEOUT_S, "a quorum")
    work.commit("acknowledged just before the crash")
    work.git("push", cluster.remote(2, "alice/project"), "main")
    _describe(cluster)
    decided = work.commit("in doubt")
    assert not cluster.fired(1, "before-commit-sent")
    assert work.git("push", cluster.remote(1, "alice/project"), "main", ok=False).code
    assert cluster.fired(1, "before-commit-sent")
    cluster.kill(2)
    cluster.expected["repositories"]["alice/project"]["refs"]["refs/heads/main"] = decided


def _describe(cluster):
    names = [each["repo_id"] for each in cluster.read(1, "/repos")["repositories"]]
    cluster.expected["repositories"] = {
        name: {
            "head": cluster.read(1, f"/repos/{name}")["head"],
            "refs": refs_of(git("ls-remote", cluster.remote(1, name), cwd=cluster.folder).out),
            "history": cluster.changes(1, name),
        }
        for name in names
        if not name.startswith("gitquorum/")
    }
    cluster.expected["access"] = cluster.records(1)
    if "metadata" in cluster.expected:
        level_3.describe(cluster)
    if "jobs" in cluster.expected:
        level_6.describe(cluster)
    if "nodes" in cluster.expected:
        cluster.expected["node_list"] = cluster.read(1, "/-/nodes")


def _archive(cluster, path, *more):
    def portable(member):
        """Excludes files that contain absolute paths or process IDs."""
        member.uid = 0
        member.gid = 0
        member.uname = ""
        member.gname = ""
        return (
            None
            if re.search(
                r"node-\d/(log|process\.json|data/\.quarantine/.*/alternates)$", member.name
            )
            else member
        )

    (cluster.folder / "expected.json").write_text(json.dumps(cluster.expected, indent=1))
    with tarfile.open(path, "w:xz", preset=8 | lzma.PRESET_EXTREME) as archive:
        for name in (".gitquorum", "expected.json", *more):
            if (cluster.folder / name).exists():
                archive.add(cluster.folder / name, name, filter=portable)
    assert path.stat().st_size < ARCHIVE_BYTES_MAX, f"{path} is too large"
    assert bytes(cluster.folder) not in lzma.decompress(path.read_bytes()), (
        f"{path} names a folder of this machine"
    )
