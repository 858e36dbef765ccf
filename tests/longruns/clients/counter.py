"""``python -m tests.longruns.clients.counter --kills 20``: writers increment a counter in a file
while nodes are killed.

Half of the writers use GitHub's PUT. The others use the native call, and retry with the same key
until they know the outcome.
"""

import argparse
import random
import sys
import tempfile
import threading
import time
from base64 import b64decode
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from pathlib import Path

import urllib3

from tests.support.cluster.harness import NODES, PATIENCE_S, Cluster
from tests.support.github import file, files
from tests.support.waiting import wait

WRITES_BETWEEN = 3
"""The number of writes that must be acknowledged before each kill, and again while the node is
down."""


class Writers:
    def __init__(self, cluster, name, http):
        self.cluster = cluster
        self.name = name
        self.http = http
        self.stop = threading.Event()
        self.acknowledged = []
        self.unknown = []
        self.statuses = []

    def send(self, method, path, body=None, headers=None):
        """Sends a request to a random node.
        The status is 0 if the request was not sent, and 1 if there was no response."""
        try:
            answer = self.http.request(
                method, self.cluster.url(random.choice(NODES)) + path, json=body, headers=headers
            )
            status = answer.status
            shown = answer.json()
        except urllib3.exceptions.HTTPError as error:
            status = int(not isinstance(error, urllib3.exceptions.NewConnectionError))
            shown = None
        assert status in (0, 1, 200, 201, 202, 409, 503, 504), shown
        self.statuses.append(status)
        time.sleep(0 if status in (200, 201) else random.uniform(0, 0.2))
        return status, shown

    def work(self, writer):
        repo = f"/api/v3/repos/{self.name}"
        for attempt in count():
            if self.stop.is_set():
                return
            status, ref = self.send("GET", f"{repo}/git/ref/heads/main")
            if status != 200:
                continue
            status, old = self.send("GET", f"{repo}/contents/n?ref={ref['object']['sha']}")
            if status != 200:
                continue
            value = str(int(b64decode(old["content"])) + 1)
            label = f"{writer}-{attempt}"
            if writer % 2:
                status, _ = self.send(
                    "PUT", f"{repo}/contents/n", file(value, sha=old["sha"], message=label)
                )
            else:
                status = self.commit(
                    files({"n": value}, expected_head=ref["object"]["sha"], message=label)
                )
            if status in (200, 201):
                self.acknowledged.append(label)
            elif status in (1, 504):
                self.unknown.append(label)

    def commit(self, body):
        def settled():
            status, _ = self.send(
                "POST", f"/repos/{self.name}/commits", body, {"Idempotency-Key": body["message"]}
            )
            return status in (201, 409) and status

        return wait(settled, PATIENCE_S, "a commit has an outcome")

    def progress(self):
        goal = len(self.acknowledged) + WRITES_BETWEEN
        wait(lambda: len(self.acknowledged) >= goal, PATIENCE_S, "writes are committed")


def run(cluster, folder, kills, count=32):
    name = cluster.create()
    assert cluster.post(1, f"/repos/{name}/commits", files({"n": "0"})).status == 201
    with (
        urllib3.PoolManager(maxsize=count, retries=False, timeout=30) as http,
        ThreadPoolExecutor(count) as pool,
    ):
        writers = Writers(cluster, name, http)
        running = [pool.submit(writers.work, number) for number in range(count)]
        try:
            for kill in range(kills):
                writers.progress()
                node = NODES[kill % len(NODES)]
                cluster.kill(node)
                writers.progress()
                cluster.start(node)
        finally:
            writers.stop.set()
            for each in running:
                each.result()
    cluster.wait_ready()
    clone = cluster.clone(1, name, folder / "counter")
    clone.git("fsck", "--strict")
    committed = clone.git("log", "--format=%s").out.split()[:-1]
    assert int((clone.path / "n").read_text()) == len(committed) == len(set(committed))
    assert set(committed) - set(writers.unknown) == set(writers.acknowledged)
    assert {0, 409} <= set(writers.statuses), (
        "no writer met a dead node, or none met another writer"
    )
    return {
        "value": len(committed),
        "acknowledged": len(writers.acknowledged),
        "unanswered PUTs": len(writers.unknown),
        "statuses": dict(Counter(writers.statuses)),
    }


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=20)
    kills = parser.parse_args().kills
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Cluster(Path(folder), "direct")) as cluster,
    ):
        cluster.up()
        sys.stdout.write(f"{run(cluster, Path(folder), kills)}\n")
