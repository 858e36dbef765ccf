"""Measures memory under sustained load. Periodically prints the memory of each node, and the total for its git processes.

Every second it makes pushes across a hundred repositories, a creation, a deletion and a clone, through all nodes in turn. Every
ten seconds git pushes 1 MB. Exits 1 if a node needs more than ``LIMIT_MIB``. No request may fail.

    .venv/bin/python -m bench.soak [--minutes 60] [--pushes 15] [--broker local]
"""

import argparse
import os
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from itertools import count
from pathlib import Path

import psutil

from bench.cases import Server, Work, push_by_git
from bench.compare import server_of
from node.command.client import request
from tests.support.cluster.lab import Lab, lab
from tests.support.cluster.remote import Branch
from tests.support.cluster.stock_git import git

LIMIT_MIB = 150
REPOSITORIES = 100
LINES = 12
POLL_S = 0.25


def main() -> int:
    options = _options()
    with lab(options.broker, access="tokens") as cluster, tempfile.TemporaryDirectory() as folder:
        nodes = [process for process in psutil.Process().children() if "serve" in process.cmdline()]
        assert len(nodes) == len(cluster.nodes)
        load = seconds(cluster, server_of(cluster, Path(folder)), options.pushes)
        done, most = 0, 0.0
        with ThreadPoolExecutor(8) as pool:
            for line in range(1, LINES + 1):
                until = time.monotonic() + 60 * options.minutes / LINES
                peaks = [(0.0, 0.0)] * len(nodes)
                while (began := time.monotonic()) < until:
                    works = [pool.submit(work) for work in next(load)]
                    while time.monotonic() < began + 1 or not all(work.done() for work in works):
                        now = map(_mib, nodes)
                        peaks = [(max(own, a), max(gits, b)) for (own, gits), (a, b) in zip(peaks, now, strict=True)]
                        time.sleep(POLL_S)
                    done += len([work.result() for work in works])
                most = max(most, *(own for own, _ in peaks))
                held = "  ".join(f"{own:5.1f} + {gits:4.1f}" for own, gits in peaks)
                sys.stdout.write(f"{line * options.minutes / LINES:5.1f} min  {done:7,} requests  MiB, node + gits: {held}\n")
                sys.stdout.flush()
    return int(most > LIMIT_MIB)


def seconds(cluster: Lab, server: Server, pushes: int) -> Iterator[list[Work]]:
    """The work of each second."""
    urls, remotes = [node.url for node in cluster.nodes], []
    for number in range(REPOSITORIES):
        remote = server.repository()
        remotes.append(replace(remote, url=remote.url.replace(urls[0], urls[number % len(urls)])))
    branches, large = [Branch(remote) for remote in remotes], push_by_git(server, 10**6)

    def come_and_go(url: str) -> None:
        name = f"bench/{os.urandom(6).hex()}"
        assert request(url, "POST", "/repos", body={"repo_id": name}, headers=server.headers, timeout_s=30).ok
        assert request(url, "DELETE", f"/repos/{name}", headers=server.headers, timeout_s=30).ok

    def clone() -> None:
        remote = random.choice(remotes)
        git(server.folder, server.folder, *remote.git_options, "clone", "--quiet", "--bare", remote.url, "copy")
        shutil.rmtree(server.folder / "copy")

    for second in count():
        small = [branch.next_push() for branch in random.sample(branches, pushes)]
        yield [*small, clone, lambda: come_and_go(random.choice(urls)), *([] if second % 10 else [next(large)])]


def _mib(node: psutil.Process) -> tuple[float, float]:
    """Returns the resident memory of the node and its git processes. Until it calls exec, a child shares the node's memory."""
    gits = 0
    for child in node.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            gits += child.memory_info().rss if child.name().startswith("git") else 0
    return node.memory_info().rss / 2**20, gits / 2**20


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.soak", description="Memory of the nodes under lasting load.")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--pushes", type=int, default=15, choices=range(1, REPOSITORIES + 1), metavar="N", help="a second")
    parser.add_argument("--broker", default="local")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
