"""Creates a cluster with release c5eb477, upgrades the cluster, and checks that nothing is lost.

    python -m tests.compatibility.migration.live OLD/.venv/bin/gitquorum [--broker local]

Before the upgrade, one node is 300 versions behind, a large push is in doubt, and all nodes are killed.
"""

# ruff: noqa: T201
import argparse
import json
import os
import shutil
import sqlite3
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from tests.support.cluster.harness import NODES, Cluster, Work, free_port_range, run
from tests.support.waiting import wait

BUSY, DOUBT, AGAIN = "Alice/Busy", "alice/doubt", "alice/again"
KEPT = (BUSY, DOUBT, AGAIN, "admin/tools", "repos/x", "gitquorum/notes")
DELETED = ("alice/gone", "gitquorum/access")
NEW = (sys.executable, "-P", "-m", "node")


class Upgraded(Cluster):
    """A cluster that runs ``program`` without inheriting any ``GITQUORUM_`` environment variables."""

    program = NEW

    def cli(self, *arguments, ok=True, timeout_s=300.0, env=None):
        kept = {name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")}
        return run([*self.program, "-C", str(self.home), *arguments], kept | (env or {}), self.folder, timeout_s, ok)

    def _wish(self):
        return "--broker", self.broker

    def rows(self, node):
        journal = self.home / f"node-{node}/data/.journal/journal.sqlite"
        with closing(sqlite3.connect(f"{journal.as_uri()}?mode=ro", uri=True)) as db:
            return set(db.execute("SELECT repository, version, digest FROM history WHERE certificate IS NOT NULL"))


def write_old_data(cluster, work):
    cluster.cli("up", "--base-port", str(cluster.base_port), "--broker", cluster.broker)
    work.commit()
    work.git("tag", "-a", "-m", "one", "v1")
    for name in (*KEPT, *DELETED):
        assert cluster.post(1, "/repos", {"repo_id": name}).ok
        work.git("push", cluster.url(1, name), "main", "v1")
    for name in DELETED:
        cluster.cli("repo", "delete", name, "--yes")
        cluster.agree_on_absence(name)
    cluster.kill(3)
    cluster.cli("repo", "delete", AGAIN, "--yes")
    assert cluster.post(1, "/repos", {"repo_id": AGAIN}).ok
    work.commit(size=400_000)
    work.git("push", cluster.url(1, AGAIN), "main")
    for number in range(300):
        if number % 10 == 0:
            work.commit()
        work.git("push", cluster.url(1, BUSY), f"main:refs/heads/b{number}")
    refs = {name: cluster.ls_remote(1, name) for name in KEPT}
    cluster.kill(1)
    cluster.cli("start", "1", env={"GITQUORUM_FAULT_POINTS": json.dumps(["before-decision"])})
    wait(lambda: cluster.get(1, "/readyz?role=write").ok, 60, "node-1 can write")
    assert work.git("push", cluster.url(1, DOUBT), "main", ok=False).code != 0
    assert cluster.fired(1, "before-decision") == 1
    cluster.kill(2)
    refs[DOUBT] |= {ref: work.tip() for ref in refs[DOUBT] if ref in ("HEAD", "refs/heads/main")}  # a majority voted yes
    return refs


def check(cluster, refs, history):
    for name in KEPT:
        cluster.agree(name, timeout_s=120)
        for node in NODES:
            assert cluster.ls_remote(node, name) == refs[name], (name, node)
            with tempfile.TemporaryDirectory() as folder:
                cluster.clone(node, name, Path(folder, "clone"), "--filter=blob:none").git("fsck")
    for name in DELETED:
        cluster.agree_on_absence(name)
    for node in NODES:
        wait(lambda node=node: history <= cluster.rows(node), 120, f"node-{node} has all history and certificates")
        cluster.cli("audit", "--node", str(node))
    print(cluster.cli("verify").said)


def upgrade(cluster, old):
    work = Work.init(cluster.folder / "work")
    cluster.program = ("env", "-u", "PYTHONPATH", old)
    refs = write_old_data(cluster, work)
    history = cluster.rows(1)
    cluster.program = NEW
    cluster.cli("down")
    print(cluster.cli("up", "--selfcheck").said)
    check(cluster, refs, history)
    for node in NODES:
        health = cluster.get(node, "/health").body
        assert (health["incarnation"], health["problem"], health["last_repair"]) == (1, "", ""), health
    cluster.kill(2)
    shutil.rmtree(cluster.home / "node-2/data")
    cluster.up()
    check(cluster, refs, history)
    print(cluster.cli("backup", str(cluster.folder / "backup")).said)
    print(cluster.cli("backup", "verify", str(cluster.folder / "backup")).said)
    work.commit()
    for name in KEPT:
        work.git("push", cluster.url(3, name), "main")
    cluster.cli("down")
    for config in cluster.home.glob("node-*/node.toml"):
        config.write_text(config.read_text().replace('access = "open"', 'access = "tokens"'))
    cluster.up()
    assert cluster.get(1, f"/repos/{BUSY}").status == 401
    for name in KEPT:
        cluster.cli("repo", "show", name)
    cluster.cli("audit")
    print(cluster.cli("access", "log").said)
    print(f"{len(history)} certified changes and the refs of {len(KEPT)} repositories are on all nodes")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old")
    parser.add_argument("--broker", default="direct")
    options = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="gitquorum-migration-"))
    print(f"working in {folder}, which is kept after a failure")
    cluster = Upgraded(folder, options.broker, base_port=free_port_range(3))
    try:
        upgrade(cluster, os.path.abspath(options.old))
    finally:
        cluster.cli("down")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
