"""Measures the costs and savings of a second region, 80 ms and 100 Mbit/s from home. Exits 1 if a figure misses its limit.

Comparisons run in interleaved rounds, and a ratio is the median of the rounds' ratios.

    .venv/bin/python -m bench.regions [PART…] [--rounds 30] [--broker direct] [--json]
"""

import argparse
import asyncio
import json
import os
import random
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from statistics import median

from bench.cases import Server, Work, push_by_git, push_on_the_wire
from bench.compare import measure
from node.command.client import LOCAL, request
from node.command.local import link, processes, regions
from node.command.local.home import ClusterNode
from tests.support.cluster.lab import machine, spread
from tests.support.cluster.remote import Branch, Remote
from tests.support.cluster.stock_git import git
from tests.support.regions.deployment import FAR, Deployment, deployment
from tests.support.regions.git_session import GitSession
from tests.support.regions.ledger import Ledger
from tests.support.regions.result import Result
from tests.support.waiting import wait

ROUND_TRIP_MS = 80
CLONE_RATIO_MAX, NEARBY_RATIO_MAX, LAG_S_MAX, NODE_MIB_MAX = 0.5, 1.2, 1.0, 200
BOUNDED = {"X-Gitquorum-Consistency": "bounded=10"}
POLL_S = 0.01
SETTLE_S = 0.5
"""The pause that lets the previous asynchronous push reach home, so that it does not slow the next measurement."""
IDLE_S = 30.0
"""The pause before each measurement on an idle cluster, which sends fewer heartbeats."""
BRANCHES = 50
MEET_TIMEOUT_S = 1200.0
PUSHES = {"on the wire": push_on_the_wire, "by git": partial(push_by_git, size_bytes=40)}

Options = argparse.Namespace


def main() -> int:
    options, results = _options(), {}
    with deployment(options.broker, f"{ROUND_TRIP_MS}ms") as cluster:
        for name in options.parts:
            results[name] = PARTS[name](cluster, options)
            (sys.stderr if options.json else sys.stdout).write(results[name].text(name))
            sys.stdout.flush()
        cluster.keep = "backlog" in results and bool(results["backlog"].bad)
    if options.json:
        sys.stdout.write(json.dumps({name: vars(each) for name, each in results.items()} | machine(), indent=2) + "\n")
    return int(any(each.bad for each in results.values()))


def clone(cluster: Deployment, options: Options) -> Result:
    """A clone in Europe: from home across the link, and from the read replica."""
    name = cluster.repository("clone")
    next(push_by_git(_server(cluster, cluster.at_home[0], name), options.megabytes * 10**6))()
    replica = cluster.read_replica(name)
    _wait_current(cluster, replica, name)

    def clones(url: str, headers: Mapping[str, str]) -> Iterator[Work]:
        remote, into = Remote(f"{url}/{name}.git", cluster.headers | headers), cluster.folder / "clone"
        while True:
            shutil.rmtree(into, ignore_errors=True)
            yield partial(
                git, cluster.folder, cluster.folder, *remote.git_options, "clone", "-q", "--bare", remote.url, "clone"
            )

    works = {
        "from home": clones(regions.url_from(cluster.cluster, FAR, cluster.at_home[0]), {}),
        "from the read replica": clones(replica.url, {}),
        "from the read replica, bounded": clones(replica.url, BOUNDED),
    }
    return _compare(works, max(1, options.rounds // 6), {"from the read replica": CLONE_RATIO_MAX})


def lag(cluster: Deployment, options: Options) -> Result:
    """Times a small push from its acknowledgement until the read replica has it. ``local`` reads do not trigger a fetch."""
    name = cluster.repository("lag")
    replica, branch = cluster.read_replica(name), Branch(_remote(cluster, cluster.at_home[0], name))

    def sample(pause_s: float) -> float:
        time.sleep(pause_s)
        branch.next_push()()
        began = time.monotonic()
        return _wait_current(cluster, replica, name) - began

    sample(0.0)
    busy = spread([sample(random.uniform(0.0, 0.5)) for _ in range(10 * options.rounds)])
    idle = [round(sample(IDLE_S + random.uniform(0.0, 5.0)), 3) for _ in range(options.rounds // 10)]
    result = Result({"pushes": 10 * options.rounds, "seconds": busy, f"seconds, after {IDLE_S:g} s without a push": idle})
    result.require(busy["p99"] <= LAG_S_MAX, f"p99 is above {LAG_S_MAX:g} s")
    return result


def fetch(cluster: Deployment, options: Options) -> Result:
    """``git fetch`` of one new commit, by a client beside the node."""
    name = cluster.repository("fetch")
    replica, branch = cluster.read_replica(name), Branch(_remote(cluster, cluster.at_home[0], name))

    def fetches(node: ClusterNode, headers: Mapping[str, str]) -> Iterator[Work]:
        remote = Remote(f"{node.url}/{name}.git", cluster.headers | headers)
        run = partial(git, cluster.folder, Path(tempfile.mkdtemp(dir=cluster.folder)), *remote.git_options)
        run("init", "--quiet", "--bare")
        while True:
            run("fetch", "--quiet", remote.url, "refs/heads/*:refs/heads/*")
            branch.next_push()()
            _wait_current(cluster, replica, name)
            yield partial(run, "fetch", "--quiet", remote.url, "refs/heads/*:refs/heads/*")

    works = {
        "at home": fetches(cluster.at_home[0], {}),
        "in Europe, bounded": fetches(replica, BOUNDED),
        "in Europe, linearizable": fetches(replica, {}),
    }
    return _compare(works, options.rounds, {"in Europe, bounded": NEARBY_RATIO_MAX})


def push(cluster: Deployment, options: Options) -> Result:
    """A small push, by a client beside the node: at home, in Europe with an outpost, and in Europe without one."""
    result = Result({})
    for label, case in PUSHES.items():
        works = {
            "at home": case(_server(cluster, cluster.at_home[0], cluster.repository("push"))),
            "in Europe, asynchronous": case(_server(cluster, cluster.far[0], cluster.outpost("push", "always"))),
            "in Europe, to home": case(_server(cluster, cluster.far[0], cluster.repository("push"))),
        }
        settled = {name: _after(partial(time.sleep, SETTLE_S), each) for name, each in works.items()}
        result.include(label, _compare(settled, options.rounds, {"in Europe, asynchronous": NEARBY_RATIO_MAX}))
    return result


def distance(cluster: Deployment, options: Options) -> Result:
    """Times an asynchronous push, with and without latency to the home region."""

    def set_round_trip(round_trip_ms: int) -> None:
        link.configure(cluster.home, round_trip_ms, None)
        time.sleep(SETTLE_S)

    result = Result({})
    for label, case in PUSHES.items():
        pushes = case(_server(cluster, cluster.far[0], cluster.outpost("distance", "always")))
        works = {f"{ms} ms": _after(partial(set_round_trip, ms), pushes) for ms in (0, ROUND_TRIP_MS)}
        result.include(label, _compare(works, options.rounds, {f"{ROUND_TRIP_MS} ms": NEARBY_RATIO_MAX}))
    set_round_trip(ROUND_TRIP_MS)
    return result


def backlog(cluster: Deployment, options: Options) -> Result:
    """Pushes to the outpost during a partition. Home receives 10 % as many pushes, which go to 20 % of the same branches."""
    ledger = Ledger(cluster.outpost("backlog", "always"), cluster.headers)
    for node in cluster.nodes:
        _proc(node, "clear_refs").write_text("5")  # resets the peak; see proc(5)
    with cluster.cut():
        began = time.monotonic()
        asyncio.run(_push_at_both_ends(cluster, ledger, options.pushes))
        restored_at = time.monotonic()
    bad = asyncio.run(ledger.unmet(cluster.at_home[0].url, cluster.far[0].url, MEET_TIMEOUT_S))
    peaks = {node.id: _peak_mib(node) for node in cluster.nodes}
    seconds = {"cut, s": round(restored_at - began, 1), "until both ends have met, s": round(time.monotonic() - restored_at, 1)}
    result = Result({"pushes": dict(ledger.counts), **seconds, "peak memory, MiB": peaks}, bad)
    result.require(ledger.counts["outpost"] >= options.pushes, "the outpost has not taken all pushes")
    result.require(max(peaks.values()) < NODE_MIB_MAX, f"a node needed {NODE_MIB_MAX} MiB or more")
    return result


async def _push_at_both_ends(cluster: Deployment, ledger: Ledger, count: int) -> None:
    async def write(session: GitSession, nodes: list[ClusterNode], branch: int, pushes: int) -> None:
        for _ in range(pushes):
            for _ in range(10):
                if await ledger.extend(session, random.choice(nodes).url, f"refs/heads/b{branch:02}") in ("home", "outpost"):
                    break
                await asyncio.sleep(1.0)
            else:
                return

    each = -(-count // BRANCHES)
    async with GitSession(cluster.headers) as session:
        await asyncio.gather(
            *(write(session, cluster.far, branch, each) for branch in range(BRANCHES)),
            *(write(session, cluster.at_home, branch, -(-each // 2)) for branch in range(BRANCHES // 5)),
        )


def _compare(works: Mapping[str, Iterator[Work]], rounds: int, limits: Mapping[str, float]) -> Result:
    """The first of ``works`` is the baseline for the ratios."""
    times, result = measure(works, rounds), Result({})
    base = next(iter(times.values()))
    for name, seconds in times.items():
        ratio = median(own / other for own, other in zip(seconds, base, strict=True))
        result.figures[name] = {"ms": round(1000 * median(seconds), 1), "ratio": round(ratio, 2)}
        if name in limits:
            result.require(ratio <= limits[name], f"{name}: the ratio is above {limits[name]:g}")
    return result


def _after(prepare: Callable[[], None], works: Iterator[Work]) -> Iterator[Work]:
    for work in works:
        prepare()
        yield work


def _remote(cluster: Deployment, node: ClusterNode, name: str) -> Remote:
    return Remote(f"{node.url}/{name}.git", cluster.headers)


def _server(cluster: Deployment, node: ClusterNode, name: str) -> Server:
    return Server(lambda _: _remote(cluster, node, name).url, cluster.headers, cluster.folder)


def _wait_current(cluster: Deployment, replica: ClusterNode, name: str) -> float:
    """Returns the moment at which the read replica has home's version."""

    def version(node: ClusterNode) -> int:
        return int(request(node.url, "GET", f"/repos/{name}/refs?limit=1", headers=cluster.headers | LOCAL).body["version"])

    wanted = version(cluster.at_home[0])
    wait(lambda: version(replica) >= wanted, 120.0, f"{replica.id} has version {wanted} of {name}", POLL_S)
    return time.monotonic()


def _proc(node: ClusterNode, name: str) -> Path:
    process = processes.running(node)
    assert process is not None, f"{node.id} has ended"
    return Path(f"/proc/{process.pid}/{name}")


def _peak_mib(node: ClusterNode) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+) kB", _proc(node, "status").read_text())[0]) // 1024


PARTS = {part.__name__: part for part in (clone, lag, fetch, push, distance, backlog)}


def _options() -> Options:
    parser = argparse.ArgumentParser(prog="python -m bench.regions", description="What a second region costs and saves.")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (all)")
    parser.add_argument("--rounds", type=int, default=30, help="clone takes a sixth of them, and lag ten times as many (30)")
    parser.add_argument("--megabytes", type=int, default=50, help="of the clone (50)")
    parser.add_argument("--pushes", type=int, default=10_000, help="of the backlog (10000)")
    parser.add_argument("--broker", default="local", choices=("local", "direct"))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}; there are: {', '.join(PARTS)}")
    if min(options.rounds, options.megabytes, options.pushes) < 1:
        parser.error("--rounds, --megabytes and --pushes are 1 or more")
    if (load := os.getloadavg()[0]) > (os.cpu_count() or 1) / 2:
        sys.stderr.write(f"this machine is busy (load {load:.1f}); the figures will say little\n")
    options.parts = options.parts or list(PARTS)
    return options


if __name__ == "__main__":
    sys.exit(main())
