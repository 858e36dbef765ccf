"""Measures the costs and savings of a second region, 80 ms and 100 Mbit/s from home. Exits 1 if a
figure misses its limit.

Comparisons run in interleaved rounds, and a ratio is the median of the rounds' ratios.

    .venv/bin/python -m bench.regions [PART…] [--rounds 12] [--broker direct] [--json]
"""

import argparse
import json
import os
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from statistics import median

from bench.rounds import Work, measure, push_by_git
from node.cli.client.rest import LOCAL, request
from node.cli.deploy.local import regions
from node.cli.deploy.local.home import ClusterNode
from tests.support.cluster.lab import machine, spread
from tests.support.cluster.remote import Branch, Remote
from tests.support.cluster.stock_git import git
from tests.support.regions.deployment import FAR, Deployment, deployment
from tests.support.regions.result import Result
from tests.support.waiting import wait

ROUND_TRIP_MS = 80
CLONE_RATIO_MAX = 0.5
NEARBY_RATIO_MAX = 1.2
LAG_S_MAX = 1.0
BOUNDED = {"X-Gitquorum-Consistency": "bounded=10"}
POLL_S = 0.01
SETTLE_S = 0.5
"""The pause that lets the previous asynchronous push reach home, so that it does not slow the next
measurement."""

Options = argparse.Namespace


def main() -> int:
    options = _options()
    results = {}
    with deployment(options.broker, f"{ROUND_TRIP_MS}ms") as cluster:
        for name in options.parts:
            results[name] = PARTS[name](cluster, options)
            (sys.stderr if options.json else sys.stdout).write(results[name].text(name))
            sys.stdout.flush()
    if options.json:
        sys.stdout.write(
            json.dumps({name: vars(each) for name, each in results.items()} | machine(), indent=2)
            + "\n"
        )
    return int(any(each.bad for each in results.values()))


def clone(cluster: Deployment, options: Options) -> Result:
    """A clone in Europe: from home across the link, and from the read replica."""
    name = cluster.repository("clone")
    next(
        push_by_git(
            _remote(cluster, cluster.at_home[0], name), cluster.folder, options.megabytes * 10**6
        )
    )()
    replica = cluster.read_replica(name)
    _wait_current(cluster, replica, name)

    def clones(url: str) -> Iterator[Work]:
        remote = Remote(f"{url}/{name}.git", cluster.headers)
        into = cluster.folder / "clone"
        while True:
            shutil.rmtree(into, ignore_errors=True)
            yield partial(
                git,
                cluster.folder,
                cluster.folder,
                *remote.git_options,
                "clone",
                "-q",
                "--bare",
                remote.url,
                "clone",
            )

    works = {
        "from home": clones(regions.url_from(cluster.cluster, FAR, cluster.at_home[0])),
        "from the read replica": clones(replica.url),
    }
    return _compare(works, max(1, options.rounds // 6), {"from the read replica": CLONE_RATIO_MAX})


def lag(cluster: Deployment, options: Options) -> Result:
    """Times a small push from its acknowledgement until the read replica has it.
    ``local`` reads do not trigger a fetch."""
    name = cluster.repository("lag")
    replica = cluster.read_replica(name)
    branch = Branch(_remote(cluster, cluster.at_home[0], name))

    def sample(pause_s: float) -> float:
        time.sleep(pause_s)
        branch.next_push()()
        began = time.monotonic()
        return _wait_current(cluster, replica, name) - began

    sample(0.0)
    seconds = spread([sample(random.uniform(0.0, 0.5)) for _ in range(3 * options.rounds)])
    result = Result({"pushes": 3 * options.rounds, "seconds": seconds})
    result.require(seconds["p99"] <= LAG_S_MAX, f"p99 is above {LAG_S_MAX:g} s")
    return result


def fetch(cluster: Deployment, options: Options) -> Result:
    """``git fetch`` of one new commit, by a client beside the node."""
    name = cluster.repository("fetch")
    replica = cluster.read_replica(name)
    branch = Branch(_remote(cluster, cluster.at_home[0], name))

    def fetches(node: ClusterNode, headers: Mapping[str, str]) -> Iterator[Work]:
        remote = Remote(f"{node.url}/{name}.git", cluster.headers | headers)
        run = partial(
            git, cluster.folder, Path(tempfile.mkdtemp(dir=cluster.folder)), *remote.git_options
        )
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
    """A small push, by a client beside the node: at home, in Europe with an outpost, and in Europe
    without one."""

    def pushes(node: ClusterNode, name: str) -> Iterator[Work]:
        for work in push_by_git(_remote(cluster, node, name), cluster.folder, 40):
            time.sleep(SETTLE_S)
            yield work

    works = {
        "at home": pushes(cluster.at_home[0], cluster.repository("push")),
        "in Europe, to an outpost": pushes(cluster.far[0], cluster.outpost("push", "always")),
        "in Europe, to home": pushes(cluster.far[0], cluster.repository("push")),
    }
    return _compare(works, options.rounds, {"in Europe, to an outpost": NEARBY_RATIO_MAX})


def _compare(
    works: Mapping[str, Iterator[Work]], rounds: int, limits: Mapping[str, float]
) -> Result:
    """The first of ``works`` is the baseline for the ratios."""
    times = measure(works, rounds)
    result = Result({})
    base = next(iter(times.values()))
    for name, seconds in times.items():
        ratio = median(own / other for own, other in zip(seconds, base, strict=True))
        result.figures[name] = {"ms": round(1000 * median(seconds), 1), "ratio": round(ratio, 2)}
        if name in limits:
            result.require(ratio <= limits[name], f"{name}: the ratio is above {limits[name]:g}")
    return result


def _remote(cluster: Deployment, node: ClusterNode, name: str) -> Remote:
    return Remote(f"{node.url}/{name}.git", cluster.headers)


def _wait_current(cluster: Deployment, replica: ClusterNode, name: str) -> float:
    """Returns the moment at which the read replica has home's version."""

    def version(node: ClusterNode) -> int:
        return int(
            request(
                node.url, "GET", f"/repos/{name}/refs?limit=1", headers=cluster.headers | LOCAL
            ).body["version"]
        )

    wanted = version(cluster.at_home[0])
    wait(
        lambda: version(replica) >= wanted,
        120.0,
        f"{replica.id} has version {wanted} of {name}",
        POLL_S,
    )
    return time.monotonic()


PARTS = {part.__name__: part for part in (clone, lag, fetch, push)}


def _options() -> Options:
    parser = argparse.ArgumentParser(
        prog="python -m bench.regions", description="What a second region costs and saves."
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (all)")
    parser.add_argument(
        "--rounds",
        type=int,
        default=12,
        help="clone takes a sixth of them, and lag three times as many (12)",
    )
    parser.add_argument("--megabytes", type=int, default=50, help="of the clone (50)")
    parser.add_argument("--broker", default="local", choices=("local", "direct"))
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    unknown = set(options.parts) - set(PARTS)
    if unknown:
        parser.error(f"no such part: {', '.join(sorted(unknown))}; there are: {', '.join(PARTS)}")
    if min(options.rounds, options.megabytes) < 1:
        parser.error("--rounds and --megabytes are 1 or more")
    load = os.getloadavg()[0]
    if load > (os.cpu_count() or 1) / 2:
        sys.stderr.write(f"this machine is busy (load {load:.1f}); the figures will say little\n")
    options.parts = options.parts or list(PARTS)
    return options


if __name__ == "__main__":
    sys.exit(main())
