"""Uploads large files while nodes are killed. Status 200 means that a quorum has the file, so it
survives a lost disk.

    python -m tests.longruns.nemesis.standalone.uploads [--uploads 200] [--mb 50] \\
        [--kill-every 8] [--seed 1] [--bucket]

Each upload of a large file is followed by a burst of small ones, which reach one node together.

Every third kill also erases the node's disk, after waiting until all nodes have all files (L6). In
the end every node must serve every acknowledged file. If ``GITQUORUM_LFS_STORE`` and the other
bucket variables are set, the files go to that bucket. ``--bucket`` starts an in-memory bucket. That
bucket is killed, slowed down, filled up and corrupted, one fault at a time.
"""

import argparse
import json
import os
import random
import shutil
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from hashlib import sha256
from itertools import cycle, repeat

from node.cli.client.rest import Connection, NodeSilent
from node.protocol.model.lfs import LargeFile
from node.service.lfs.small_uploads import SMALL_BYTES_MAX
from tests.support.cluster.lab import Lab, lab
from tests.support.fakes.s3 import Bucket, bucket
from tests.support.values.lfs import file_of
from tests.support.waiting import wait

NAME = "ada/films"
NODES = (1, 2, 3)
CLIENTS = 3
BURST = 8
TRIES = 60
BUCKET_FAULTS = ("killed", "slow", "full", "damages")
EXTRA_UPLOADS_MAX = 500
"""Kills follow the clock, so a fast machine may finish early.
It then goes on uploading until every fault has fired."""


class Run:
    def __init__(self, cluster: Lab, seed: int, mb: float) -> None:
        self.cluster = cluster
        self.seed = seed
        self.mb = mb
        self.acknowledged: list[LargeFile] = []
        self.counts: Counter[str] = Counter()
        self.wrong: list[str] = []
        self._disks = threading.Lock()
        """A lock that prevents a disk from being destroyed while the disks are being checked after
        an upload."""

    def upload(self, number: int) -> None:
        rng = random.Random(f"{self.seed} {number}")
        content = rng.randbytes(1000) * int(1000 * rng.uniform(min(1, self.mb), self.mb))
        nodes = rng.choices(NODES, k=TRIES)
        self._put(content, nodes)
        small = [rng.randbytes(rng.randint(1, SMALL_BYTES_MAX)) for _ in range(BURST)]
        with ThreadPoolExecutor(BURST) as pool:
            list(pool.map(self._put, small, repeat(rng.choices(NODES, k=TRIES))))

    def _put(self, content: bytes, nodes: list[int]) -> None:
        """Tries one node after another until one responds with 200, as git-lfs does."""
        file = file_of(content)
        for node in nodes:
            wipes = self.counts["disks lost"]
            status = 0
            path = f"/{NAME}.git/info/lfs/objects/{file.sha256}"
            with (
                closing(Connection(self.cluster.node(node).url, 40)) as to,
                suppress(NodeSilent),
                to.request("PUT", path, {}, content) as put,
            ):
                status = put.status
            self.counts[f"answered {status or 'nothing'}"] += 1
            if status == 200:
                return self._check_disks(file, wipes)
            time.sleep(0.5)
        self.wrong.append(f"upload {file.sha256} never came through")

    def _check_disks(self, file: LargeFile, wipes: int) -> None:
        with self._disks:
            self.acknowledged.append(file)
            paths = (
                self.cluster.node(node).data / ".lfs" / file.sha256[:2] / file.sha256
                for node in NODES
            )
            copies = sum(path.exists() and path.stat().st_size == file.size_bytes for path in paths)
            accounted_for = copies + self.counts["disks lost"] - wipes
            if accounted_for < 2 and not os.environ.get("GITQUORUM_LFS_STORE"):
                self.wrong.append(f"{file.sha256} was acknowledged with {copies} copies")

    def kill(self, enough: threading.Event, every_s: float) -> None:
        rng = random.Random(self.seed)
        while not enough.wait(every_s * rng.uniform(0.5, 1.5)):
            wipes = (self.counts["kills"] + 1) % 3 == 0
            if wipes:
                self.settle()
            node = rng.choice(NODES)
            self.cluster.kill(node)
            self.counts["kills"] += 1
            if wipes:
                with self._disks:
                    shutil.rmtree(self.cluster.node(node).data)
                    self.counts["disks lost"] += 1
            time.sleep(rng.uniform(0, every_s / 2))
            self.cluster.start(node)
            self.cluster.wait_well(300)

    def hurt(self, server: Bucket, enough: threading.Event, every_s: float) -> None:
        """Keeps a fault until it has fired once, because all clients may be pausing."""
        upcoming = cycle(("", *BUCKET_FAULTS))
        fault = server.fault = next(upcoming)
        while not enough.wait(every_s / 8 if fault else every_s):
            if fault:
                self.counts[f"bucket {fault}"] = server.fired[fault]
            if not fault or server.fired[fault]:
                fault = server.fault = next(upcoming)
        server.fault = ""

    def settle(self) -> None:
        for node in NODES:
            wait(
                lambda node=node: self.cluster.local(node, "/health").get("lfs_missing") == 0,
                600,
                "it has all files",
            )  # type: ignore[misc]

    def download_all(self, node: int) -> None:
        for file in self.acknowledged:
            path = f"/{NAME}.git/info/lfs/objects/{file.sha256}"
            with (
                closing(Connection(self.cluster.node(node).url, 40)) as connection,
                connection.request("GET", path, {}) as answer,
            ):
                if sha256(answer.read()).hexdigest() != file.sha256:
                    self.wrong.append(f"node-{node} does not serve {file.sha256}: {answer.status}")
            self.counts["downloads"] += 1


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.longruns.nemesis.standalone.uploads", description=__doc__
    )
    parser.add_argument("--uploads", type=int, default=200)
    parser.add_argument("--mb", type=float, default=50, help="of the largest file")
    parser.add_argument("--kill-every", type=float, default=8, metavar="SECONDS")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--bucket", action="store_true", help="keep the files in a bucket with faults"
    )
    options = parser.parse_args()
    wanted = [
        "kills",
        "disks lost",
        *(f"bucket {fault}" for fault in BUCKET_FAULTS if options.bucket),
    ]
    with ExitStack() as stack:
        server = stack.enter_context(bucket()) if options.bucket else None
        if server:
            os.environ.update(
                {f"GITQUORUM_{name.upper()}": value for name, value in server.settings.items()}
            )
        cluster = stack.enter_context(lab())
        clients = stack.enter_context(ThreadPoolExecutor(CLIENTS + 2))
        cluster.create(NAME)
        run = Run(cluster, options.seed, options.mb)
        enough = threading.Event()
        faults = [clients.submit(run.kill, enough, options.kill_every)]
        faults += [clients.submit(run.hurt, server, enough, options.kill_every)] if server else []
        try:
            list(clients.map(run.upload, range(options.uploads)))
            for number in range(options.uploads, options.uploads + EXTRA_UPLOADS_MAX):
                if all(run.counts[fault] for fault in wanted) or faults[0].done():
                    break
                run.upload(number)
        finally:
            enough.set()
        for each in faults:
            each.result()
        list(clients.map(run.download_all, NODES))
        run.settle()
    run.wrong += [
        f"no {fault}: upload more, or kill more often" for fault in wanted if not run.counts[fault]
    ]
    sizes = {
        "acknowledged": len(run.acknowledged),
        "small": sum(file.size_bytes <= SMALL_BYTES_MAX for file in run.acknowledged),
        "mb": sum(file.size_bytes for file in run.acknowledged) // 10**6,
    }
    sys.stdout.write(json.dumps({**sizes, **run.counts, "wrong": run.wrong}, indent=2) + "\n")
    return bool(run.wrong)


if __name__ == "__main__":
    sys.exit(main())
