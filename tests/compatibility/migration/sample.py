"""Provides a sample data directory from release c5eb477. Its node was killed while the outcome of a
push was unknown.

To record it again: python -m tests.compatibility.migration.sample OLD/.venv/bin/gitquorum
"""

import os
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from node.protocol.model.quorum import VoterSet
from node.storage.journal.journal import SqliteJournal
from tests.support.cluster.harness import Cluster, Work, free_port_range, run
from tests.support.waiting import wait

ARCHIVE = Path(__file__).with_name("format-4.tar.xz")
BUSY = "Alice/Busy"
DOUBT = "alice/doubt"
AGAIN = "alice/again"
JOURNAL = ".journal/journal.sqlite"
VOTERS = VoterSet.of(["node-1"])


def unpack(folder):
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "-xmf", ARCHIVE, "--no-same-owner", "-C", folder], check=True)
    return folder / "data"


def open_journal(data):
    return SqliteJournal.open(data, node="node-1", cluster="gitquorum")


def select(database, query):
    with closing(sqlite3.connect(f"{database.as_uri()}?mode=ro", uri=True)) as db:
        return db.execute(query).fetchall()


def preserved(database):
    """Returns everything that the migration must not change."""
    tables = (
        "accepted",
        "refs",
        "history",
        "history_txns",
        "history_keys",
        "inline_packs",
        "pack_uses",
        "transactions",
    )
    queries = (
        *(f"* FROM {table}" for table in tables),
        "node, cluster, journal, incarnation FROM identity",
        "state, founders, writes FROM life",
        (
            "repository, promised_round, version, digest, in_doubt, sequence, present, name, head, "
            "synced, sum FROM registers"
        ),
    )
    return {query: select(database, f"SELECT {query}") for query in queries}


class OldCluster(Cluster):
    """A cluster that runs ``program`` without inheriting any ``GITQUORUM_`` environment
    variables."""

    program = ()

    def cli(self, *arguments, ok=True, timeout_s=300.0, env=None):
        kept = {
            name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")
        }
        return run(
            [*self.program, "-C", str(self.home), *arguments],
            kept | (env or {}),
            self.folder,
            timeout_s,
            ok,
        )

    def _wish(self):
        return "--broker", self.broker


def record(cluster):
    cluster.cli("up", "--nodes", "1", "--base-port", str(cluster.base_port), "--broker", "direct")
    work = Work.init(cluster.folder / "work")
    for name, deleted in (
        (AGAIN, True),
        ("gitquorum/access", True),
        (AGAIN, False),
        (BUSY, False),
        (DOUBT, False),
    ):
        cluster.cli("repo", "create", name)
        for _ in range(2):
            work.commit()
            work.git("push", cluster.url(1, name), "main")
        if deleted:
            cluster.cli("repo", "delete", name, "--yes")
    cluster.kill(1)
    cluster.cli("start", "1", env={"GITQUORUM_FAULT_POINTS": '["before-decision"]'})
    wait(lambda: cluster.get(1, "/readyz?role=write").ok, 60, "the node can write")
    work.commit()
    work.git("push", cluster.url(1, DOUBT), "main", ok=False)
    assert cluster.fired(1, "before-decision") == 1
    subprocess.run(
        ["tar", "-cJf", ARCHIVE, "-C", cluster.home / "node-1", "data", "node.toml"], check=True
    )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        old = OldCluster(Path(temporary), "direct", base_port=free_port_range(1))
        old.program = (os.path.abspath(sys.argv[1]),)
        try:
            record(old)
        finally:
            old.cli("down")
