"""Measures the slowdown if nodes queried each other with aiohttp instead of ``broker/http_exchange.py``.

Two clusters differ only in that client, and take turns. Two ratios of aiohttp to the current client are printed: the median
time of an operation, and the CPU time of the client and all three nodes. On a busy machine, only the second is meaningful.

    .venv/bin/python -m bench.peer_client [--rounds 100] [--broker direct] [--json]
"""

import argparse
import os
import random
import resource
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from node.command.local import processes
from tests.support.cluster.harness import Work
from tests.support.cluster.lab import Lab, lab, machine, tell

READS = 20
"""The number of REST reads in one round, on one connection."""

NODE = """
import os, runpy, aiohttp, broker.direct
from broker.http_exchange import Unreachable

class HttpPeer:
    '''The least that aiohttp needs: no limit on the answer, and no TLS.'''
    def __init__(self, url, limit, tls):
        self.url = url
        self.session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=limit), cookie_jar=aiohttp.DummyCookieJar(), timeout=aiohttp.ClientTimeout(),
            skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"))
        self.stop = self.session.close
    async def post(self, path, body, *, answer_bytes_max):
        try:
            async with self.session.post(self.url + path, data=body, headers={"Content-Type": "application/json"}) as answer:
                return answer.status, await answer.read()
        except aiohttp.ClientError as error:
            raise Unreachable(str(error)) from error

assert broker.direct.HttpPeer
if os.environ["PEER_CLIENT"] == "aiohttp":
    broker.direct.HttpPeer = HttpPeer
runpy.run_module("node", run_name="__main__")
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=100)
    parser.add_argument("--broker", default="direct", choices=("direct", "local"))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with ExitStack() as stack:
        clusters = {client: stack.enter_context(lab(options.broker)) for client in ("own", "aiohttp")}
        operations = {client: _prepare(stack, cluster, client, options.rounds) for client, cluster in clusters.items()}
        result = {
            name: _compare(clusters, {client: each[name] for client, each in operations.items()}, options.rounds)
            for name in operations["own"]
        }
    lines = (f"{name}: time {each['time']:.2f}x, processor {each['processor']:.2f}x" for name, each in result.items())
    tell({**result, **machine()}, options.json, "\n".join(lines))


def _prepare(stack: ExitStack, cluster: Lab, client: str, rounds: int) -> dict[str, Callable[[], object]]:
    for number, node in enumerate(cluster.nodes, start=1):
        cluster.kill(number)
        command = [sys.executable, "-P", "-c", NODE, "serve", "--config", str(node.config)]
        processes.start(node, command, {**os.environ, "PEER_CLIENT": client})
    cluster.wait_well()
    name = cluster.create("bench/peers")
    url = f"{cluster.node(1).url}/{name}.git"
    work = Work.init(Path(stack.enter_context(tempfile.TemporaryDirectory())) / "work")
    commits = iter([work.commit() for _ in range(rounds)])
    connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", cluster.node(1).port, timeout=30)))

    def read() -> None:
        for _ in range(READS):
            connection.request("GET", f"/repos/{name}/refs")
            answer = connection.getresponse()
            assert b"refs/heads/main" in answer.read()

    return {
        "git push": lambda: work.git("push", url, f"{next(commits)}:refs/heads/main"),
        "git ls-remote": lambda: work.git("ls-remote", url),
        "git fetch": lambda: work.git("fetch", url, "main"),
        "REST read": read,
    }


def _compare(clusters: dict[str, Lab], operation: dict[str, Callable[[], object]], rounds: int) -> dict[str, float]:
    times: dict[str, list[float]] = {client: [] for client in clusters}
    used_s = {client: -_nodes_s(cluster) for client, cluster in clusters.items()}
    for _ in range(rounds):
        for client in random.sample(list(clusters), len(clusters)):
            began, before_s = time.perf_counter(), _client_s()
            operation[client]()
            times[client].append(time.perf_counter() - began)
            used_s[client] += _client_s() - before_s
    for client, cluster in clusters.items():
        used_s[client] += _nodes_s(cluster)
    return {"time": median(times["aiohttp"]) / median(times["own"]), "processor": used_s["aiohttp"] / used_s["own"]}


def _nodes_s(cluster: Lab) -> float:
    return sum(sum(process.cpu_times()[:4]) for node in cluster.nodes if (process := processes.running(node)))


def _client_s() -> float:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


if __name__ == "__main__":
    main()
