"""Makes the data of ``deferred.tar.xz``: acknowledged pushes that are durable only in the journals.

A kill leaves unsynced files in place, and a power failure may not. The archive therefore also has
one repository's folders as they were last synced.
"""

import shutil
import sqlite3
import tempfile
import time
from contextlib import closing
from pathlib import Path

from tests.compatibility.fixtures import NODES
from tests.support.cluster.harness import Work

KEPT = "alice/kept"
LOST = "alice/lost"
REPOSITORIES = (KEPT, LOST)
SYNCED = "synced"
PUSHES = (
    ("main~2:refs/heads/main", "v1"),
    ("main~:refs/heads/main", ":old"),
    ("main", "main:topic"),
)
PAUSE_S = 3
"""A sync that is not deferred begins after one second."""


def push_and_kill(cluster):
    work = Work.init(cluster.folder / "work")
    work.commit("synced")
    for name in REPOSITORIES:
        cluster.cli("repo", "create", name)
        work.git("push", cluster.remote(1, name), "main", "main:old")
    cluster.cli("down")
    for node in NODES:
        assert not unsynced_packs(cluster, node, LOST)
        shutil.copytree(cluster.folder_of(node, LOST), cluster.folder / SYNCED / str(node))
    cluster.cli("up")
    cluster.wait_ready()

    work.git("tag", "-a", "-m", "The first release", "v1")
    for _ in PUSHES:
        work.commit("deferred")
    work.git("branch", "topic")
    cluster.expected["refs"] = work.refs()
    for refspecs in PUSHES:
        # If a node synced meanwhile, the next vote would record that in its journal.
        time.sleep(PAUSE_S)
        for name in REPOSITORIES:
            work.git("push", cluster.remote(1, name), *refspecs)
    cluster.kill(*NODES)
    check_deferred(cluster)


def check_deferred(cluster):
    """Checks that no node has synced any of the pushes."""
    for node in NODES:
        for name in REPOSITORIES:
            assert unsynced_packs(cluster, node, name) == len(PUSHES), (node, name)


def unsynced_packs(cluster, node, name):
    """Counts the packs that a stopped node's journal keeps for versions that are not synced."""
    query = """
        SELECT count(DISTINCT sha256) FROM inline_packs JOIN pack_uses USING (sha256) JOIN \
registers USING (repository)
        WHERE repository = ? AND pack_uses.version > synced
    """
    with tempfile.TemporaryDirectory() as folder:  # opening the original would checkpoint its log
        copy = shutil.copytree(cluster.home / f"node-{node}/data/.journal", Path(folder, "journal"))
        with closing(sqlite3.connect(copy / "journal.sqlite")) as journal:
            return journal.execute(query, (name,)).fetchone()[0]


def lose_unsynced_files(cluster):
    """Returns the folders of ``LOST`` to their last sync, on every node."""
    for node in NODES:
        shutil.rmtree(cluster.folder_of(node, LOST))
        shutil.copytree(cluster.folder / SYNCED / str(node), cluster.folder_of(node, LOST))
