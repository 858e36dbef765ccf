"""Has a release write the data fixtures. A feature is used if the release has its command."""

import hashlib
import json
import lzma
import os
import random
import re
import tarfile

from tests.cluster.harness import Work, free_port_range, git, refs_of, run, wait
from tests.compatibility import receiver
from tests.compatibility.fixtures import NODES, TIMEOUT_S

ARCHIVE_BYTES_MAX = 500_000
MISSED_CHANGES = 270
"""A node that has missed more than 256 asks for a snapshot."""


def record(cluster, target):
    accounts = cluster.cli("user", "--help", ok=False).code == 0
    cluster.base_port = free_port_range(len(NODES))
    cluster.cli("up", "--broker", "direct", "--base-port", str(cluster.base_port), *(["--admin", "alice"] if accounts else []))
    if accounts:
        _make_token_permanent(cluster)
    cluster.wait_ready()
    cluster.expected |= {"base_port": cluster.base_port, "token": cluster.token}
    work = _repositories(cluster)
    if accounts:
        _accounts(cluster)
        _large_files(cluster)
        _swept(cluster, work)
        cluster.cli("backup", "backup")
    _describe(cluster)
    for node in NODES:
        for name in cluster.expected["repositories"]:
            cluster.read(node, f"/repos/{name}")
    cluster.cli("down")
    _archive(cluster, target / "clean.tar.xz", "backup")

    cluster.cli("up")
    cluster.wait_ready()
    _leave_node_behind(cluster, work)
    _kill_in_a_push(cluster, work)
    _archive(cluster, target / "killed.tar.xz")


def _make_token_permanent(cluster):
    cluster.cli("token", "revoke", "--all", "--user", "alice", "--yes")
    cluster.token = cluster.cli("token", "create", "first", "--user", "alice", "--may", "all", "--days", "0").out.strip()
    credentials = cluster.home / "git-credentials"
    credentials.write_text(re.sub(r"gqt_[^@]+", cluster.token, credentials.read_text()))


def _create(cluster, name, **more):
    response = cluster.http(1, "POST", "/repos", {"repo_id": name, **more})
    assert response.status == 201, response


def _delete(cluster, name):
    response = cluster.http(2, "DELETE", f"/repos/{name}")
    assert response.status == 200, response


def _repositories(cluster):
    for name in ("alice/project", "alice/again", "alice/gone", "alice/busy"):
        _create(cluster, name)
    _create(cluster, "alice/Empty", head="refs/heads/trunk")
    work = Work.init(cluster.folder / "work")
    work.commit("first")
    for name in ("alice/project", "alice/again", "alice/gone", "alice/busy"):
        work.git("push", cluster.remote(1, name), "main", "main:old")
    work.git("tag", "-a", "-m", "The first release", "v1")
    work.git("notes", "add", "-m", "A note")
    work.commit("too large to travel in a message", size=130_000)
    work.git("push", cluster.remote(2, "alice/project"), "main", "main:topic/größe", "v1", "refs/notes/commits", ":old")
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
    run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "laptop", "-f", "laptop"], os.environ, cluster.folder)
    cluster.cli("user", "add", "bob")
    cluster.cli("token", "revoke", "--all", "--user", "bob", "--yes")  # the first one would expire
    for line in (
        "group add acme",
        "group set acme bob write",
        "repo grant alice/project acme write",
        "repo protect alice/project main --push alice",
        "repo edit alice/again --public --about Recreated",
        "key add laptop.pub --user bob",
    ):
        cluster.cli(*line.split())
    hook = cluster.cli("hook", "add", "ci", f"{receiver.ORIGIN}/events", "--repos", "alice/*", "--json").json()
    cluster.expected |= {
        "bob_token": cluster.cli("token", "create", "work", "--user", "bob", "--days", "0").out.strip(),
        "bob_key": (cluster.folder / "laptop").read_text(),
        "host_keys": re.findall(r"\S+ AAAA\S+", cluster.cli("ssh", "known-hosts").out),
        "hook_secret": hook["secret"],
    }


def _large_files(cluster):
    _create(cluster, "alice/art")
    work, content = Work.init(cluster.folder / "art"), random.randbytes(3000)
    (work.path / "logo.bin").write_bytes(content)
    work.git("remote", "add", "origin", cluster.remote(1, "alice/art"))
    for line in ("lfs install --local", "lfs track *.bin", "add .", "commit -m logo", "push origin main", "lfs lock logo.bin"):
        work.git(*line.split())
    cluster.cli("repo", "fork", "alice/art", "bob/art")
    files = {"logo.bin": hashlib.sha256(content).hexdigest()}
    cluster.expected["large_files"] = {"alice/art": files, "bob/art": files}
    cluster.expected["locks"] = {"alice/art": work.git("lfs", "locks", "--json").json()}


def _swept(cluster, work):
    _create(cluster, "alice/swept")
    work.git("push", cluster.remote(1, "alice/swept"), "main~:refs/heads/main", "refs/notes/commits")
    work.git("push", cluster.remote(1, "alice/swept"), ":refs/notes/commits")
    cluster.cli("repo", "sweep", "alice/swept", "--now", "--yes")


def _leave_node_behind(cluster, work):
    cluster.kill(3)
    for number in range(MISSED_CHANGES):
        work.git("push", cluster.remote(1, "alice/busy"), ":refs/tags/nightly" if number % 2 else "main~:refs/tags/nightly")
    _create(cluster, "alice/late")
    work.git("push", cluster.remote(2, "alice/late"), "main~:refs/heads/main")


def _kill_in_a_push(cluster, work):
    """node-1 dies when it has decided. node-2 has voted, and cannot learn the outcome alone."""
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
    if cluster.token:
        cluster.expected["access"] = cluster.read(1, "/access")["records"]


def _archive(cluster, path, *more):
    def portable(member):
        """Leaves out the files with absolute paths or process ids."""
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return None if re.search(r"node-\d/(log|process\.json|data/\.quarantine/.*/alternates)$", member.name) else member

    (cluster.folder / "expected.json").write_text(json.dumps(cluster.expected, indent=1))
    with tarfile.open(path, "w:xz", preset=8) as archive:
        for name in (".gitquorum", "expected.json", *more):
            if (cluster.folder / name).exists():
                archive.add(cluster.folder / name, name, filter=portable)
    assert path.stat().st_size < ARCHIVE_BYTES_MAX, f"{path} is too large"
    assert bytes(cluster.folder) not in lzma.decompress(path.read_bytes()), f"{path} names a folder of this machine"
