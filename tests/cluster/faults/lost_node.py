"""Permanently kills one of six real nodes under load. The cluster must replace the lost replicas automatically.

python -m tests.cluster.faults.lost_node [--repositories 60]
"""

import argparse
import os
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import cycle
from pathlib import Path
from urllib.request import Request, urlopen

from tests.support.cluster.harness import Cluster, Work, free_port_range, git
from tests.support.values.git import LARGE_BYTES
from tests.support.values.lfs import file_of
from tests.support.waiting import wait

NODES, VICTIM = range(1, 7), 2
SURVIVORS = [node for node in NODES if node != VICTIM]
REPLACE_AFTER_S, PATIENCE_S = 10, 300
SETTINGS = {"GITQUORUM_REPLICAS": "3", "GITQUORUM_REPLACE_AFTER_S": str(REPLACE_AFTER_S), "GITQUORUM_PREPARE_TIMEOUT_S": "10"}


class Repository:
    """A repository with a large pack, small packs and a large file."""

    def __init__(self, cluster, node):
        self.cluster, self.name = cluster, cluster.create(node)
        self.work = Work.init(cluster.folder / self.name.replace("/", "-"))
        assert not self.push(node, LARGE_BYTES)
        self.file = file_of(content := os.urandom(100_000)).sha256
        urlopen(
            Request(f"{cluster.url(node, self.name)}/info/lfs/objects/{self.file}", content, method="PUT"), timeout=60
        ).close()

    def push(self, node, size=200):
        """Pushes a commit. Returns git's error output if the push failed."""
        self.work.commit(size=size)
        ran = self.work.git("push", self.cluster.url(node, self.name), "HEAD:refs/heads/main", ok=False)
        return ran.err if ran.code else ""

    def holders(self, nodes):
        return [node for node in nodes if self.cluster.folder_of(node, self.name).is_dir()]

    def check(self):
        holders = self.holders(SURVIVORS)
        assert len(holders) == 3, (self.name, holders)
        for node in holders:
            assert self.cluster.ls_remote(node, self.name)["refs/heads/main"] == self.work.tip()
            folder = self.cluster.bare(node, self.name)
            git("fsck", "--strict", self.work.tip(), cwd=folder)
            assert file_of((folder.parents[1] / ".lfs" / self.file[:2] / self.file).read_bytes()).sha256 == self.file


def push_until(stop, repositories):
    failures, nodes = Counter(), cycle(SURVIVORS)
    for repository in cycle(repositories):
        if stop.wait(0.1):
            break
        failures[repository.push(next(nodes))] += 1
    return failures


def replaced(cluster):
    report = cluster.cli("node", "list", "--json").json()
    gone = [node["node_id"] for node in report["nodes"] if node["state"] == "gone"]
    return gone == [f"node-{VICTIM}"] and report["settled"] and not report["under_replicated"]


def prove(folder, count):
    with closing(Cluster(folder, "direct", base_port=free_port_range(len(NODES)), settings=SETTINGS)) as cluster:
        cluster.cli("up", "--nodes", "6", "--broker", "direct", "--base-port", str(cluster.base_port), timeout_s=PATIENCE_S)
        repositories = [Repository(cluster, NODES[number % 6]) for number in range(count)]
        wait(lambda: all(len(each.holders(NODES)) == 3 for each in repositories), PATIENCE_S, "each has three copies", 0.5)
        lost, stop = sum(bool(each.holders([VICTIM])) for each in repositories), threading.Event()
        assert lost, "the victim stores nothing: use more repositories"
        cluster.kill(VICTIM)
        killed_at = time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            pushes = pool.submit(push_until, stop, repositories)
            try:
                wait(lambda: replaced(cluster), PATIENCE_S, "the copies are made again", 2)
                took_s = time.monotonic() - killed_at
            finally:
                stop.set()
        assert set(pushes.result()) == {""}, pushes.result()
        for repository in repositories:
            repository.check()
        assert not [node for node in NODES if "Traceback" in cluster.log(node)]
        return (
            f"{lost} of {count} repositories had three copies again {took_s:.0f} s after the kill "
            f"(replace_after_s = {REPLACE_AFTER_S}). All {pushes.result().total()} pushes meanwhile succeeded."
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repositories", type=int, default=60)
    with tempfile.TemporaryDirectory() as scratch:
        sys.stdout.write(prove(Path(scratch), parser.parse_args().repositories) + "\n")
