"""``python -m bench.placement``: counts the requests that each node gets from other nodes, idle and
with one push a second, on 6 and 30 nodes. It then kills a node of the largest cluster, and waits
until its copies are replaced.

Prints one JSON line per result, and exits with 1 if the rate of the average or the busiest node
more than doubles. All nodes share this machine's processors, so work on one node also slows the
others.
"""

import argparse
import json
import os
import re
import signal
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from itertools import cycle, islice, repeat
from statistics import mean
from typing import Any

from node.cli.client.rest import Connection, NodeSilent, get, request
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.drill.push import ZERO, Fate, Pushed, commit
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, peak_mib
from tests.support.waiting import wait

Results = Iterator[dict[str, object]]

PATIENCE_S = 600.0
CALM_S = 12
"""The time after which heartbeats have adapted to a change of the load."""
GROWTH_MAX = 2.0
REPLACE_AFTER_S = 10
REPLACED_S = 300
UP_S = 180.0
"""How long six nodes may take to start. ``up`` allows a larger cluster proportionally more time."""
REPOSITORIES = 31
"""A prime number, so that a repository's pushes go through different nodes."""
ACKNOWLEDGED_SHARE = 0.8


def traffic(options: argparse.Namespace) -> Results:
    """Uses tokens, so that nodes confirm their access records, and no broker, so that votes are
    counted as requests too. Consecutive pushes go to different repositories, through all nodes in
    turn."""
    sizes = sorted(options.nodes)
    rates = {}
    misses = list[str]()
    os.environ["GITQUORUM_REPLACE_AFTER_S"] = str(REPLACE_AFTER_S)
    try:
        for count in sizes:
            began_at = time.monotonic()
            with (
                lab(nodes=count, access="tokens", patience_s=UP_S) as cluster,
                keeping_logs(cluster),
            ):
                yield {"nodes": count, "up_s": round(time.monotonic() - began_at)}
                names = [f"bench/r{number}" for number in range(REPOSITORIES)]
                for name in names:
                    wait(partial(is_created, cluster, name), PATIENCE_S, f"{name} is created", 1.0)
                settle(cluster)
                ways = zip(cycle(range(1, count + 1)), cycle(names))
                for load in ("idle", "pushes"):
                    seconds = repeat(None) if load == "idle" else ways
                    each_second(cluster, islice(seconds, CALM_S))
                    rates[count, load] = request_rates(
                        cluster, list(islice(seconds, options.seconds))
                    )
                    yield {"nodes": count, "load": load, **rates[count, load]}
                if rates[count, "pushes"]["acknowledged_per_s"] < ACKNOWLEDGED_SHARE:
                    misses.append(f"{count} nodes did not acknowledge one push a second")
                if count != sizes[-1]:
                    continue
                if count != sizes[0]:
                    growth = {
                        f"{load}_{which}": round(
                            rates[count, load][which] / rates[sizes[0], load][which], 2
                        )
                        for load in ("idle", "pushes")
                        for which in ("mean_per_s", "busiest_per_s")
                    }
                    yield {"nodes": f"{count} divided by {sizes[0]}", **growth}
                    if max(growth.values()) > GROWTH_MAX:
                        misses.append(
                            f"the requests per node grew by more than a factor of {GROWTH_MAX:g}"
                        )
                for result in replacement(cluster, names, ways):
                    yield {"nodes": count, **result}
                if misses:
                    sys.exit("; ".join(misses))
    finally:
        del os.environ["GITQUORUM_REPLACE_AFTER_S"]


def is_created(cluster: Lab, name: str) -> bool:
    """Tries to create the repository.
    Status 409 means that an earlier attempt with an unknown outcome has succeeded."""
    with suppress(NodeSilent):
        return request(cluster.node(1).url, "POST", "/repos", body={"repo_id": name}).status in (
            201,
            409,
        )
    return False


def each_second(cluster: Lab, ways: Iterable[tuple[int, str] | None]) -> list[Pushed]:
    """Spends one second on each item, and pushes through that node to that repository unless the
    item is ``None``."""
    pushes = []
    began_at = time.monotonic()
    for second, way in enumerate(ways, 1):
        if way:
            pushes.append(try_push(cluster, *way))
        time.sleep(max(0.0, began_at + second - time.monotonic()))
    return pushes


def request_rates(cluster: Lab, ways: Sequence[tuple[int, str] | None]) -> dict[str, float]:
    """Counts every request that a node serves, whatever its route, except for this benchmark's own
    pushes."""
    numbers = range(1, len(cluster.nodes) + 1)

    def sample(number: int) -> tuple[float, float, float]:
        process = processes.running(cluster.node(number))
        assert process is not None
        cpu_s = sum(process.cpu_times()[:4])  # includes the child processes that have ended
        return time.monotonic(), total(metrics(cluster.node(number)), "requests_total"), cpu_s

    before = [sample(number) for number in numbers]
    acknowledged = sum(pushed.fate is Fate.ACKNOWLEDGED for pushed in each_second(cluster, ways))
    after = [sample(number) for number in numbers]
    own = Counter(way[0] for way in ways if way)
    used = [
        [new - old for old, new in zip(*pair, strict=True)]
        for pair in zip(before, after, strict=True)
    ]
    rates = [
        (requests - own[number]) / seconds for number, (seconds, requests, _) in enumerate(used, 1)
    ]
    cores = sum(cpu_s / seconds for seconds, _, cpu_s in used)
    return {
        "mean_per_s": round(mean(rates), 2),
        "busiest_per_s": round(max(rates), 2),
        "cores_of_all_nodes": round(cores, 2),
        "acknowledged_per_s": round(acknowledged / used[0][0], 2),
    }


def replacement(cluster: Lab, names: Sequence[str], ways: Iterator[tuple[int, str]]) -> Results:
    """Kills the node with the most copies, and keeps pushing until other nodes have taken over its
    copies. A push that meets the kill may fail, but most pushes must be acknowledged, and no
    acknowledged push may be lost."""
    before = {name: voters_of(cluster, name) for name in names}
    ((victim, copies),) = Counter(
        number for voters in before.values() for number in voters if number != 1
    ).most_common(1)
    affected = [name for name in names if victim in before[name]]
    through = (number for number, _ in ways if number != victim)
    killed_at = cluster.kill(victim)
    waiting = set(affected)
    pushes: list[tuple[str, Pushed]] = []
    for name in cycle(affected):
        pushed = try_push(cluster, next(through), name)
        pushes.append((name, pushed))
        voters = voters_of(cluster, name)
        if (
            pushed.fate is Fate.ACKNOWLEDGED
            and victim not in voters
            and len(voters) == len(before[name])
        ):
            waiting.discard(name)
        if not waiting or time.monotonic() - killed_at > REPLACED_S:
            break
        time.sleep(0.5)
    acknowledged = [(name, pushed) for name, pushed in pushes if pushed.fate is Fate.ACKNOWLEDGED]
    yield {
        "killed": f"node-{victim}",
        "copies": copies,
        "copies_replaced": copies - len(waiting),
        "replaced_s": round(time.monotonic() - killed_at),
        "replace_after_s": REPLACE_AFTER_S,
        "pushes": Counter(pushed.fate.value for _, pushed in pushes),
        "slowest_ms": round(1000 * max(pushed.took_s for _, pushed in pushes)),
    }
    assert not waiting, f"node-{victim} still votes on {sorted(waiting)}, or their pushes fail"
    for name in affected:
        wanted = {pushed.new for each, pushed in acknowledged if each == name}
        for number in voters_of(cluster, name):
            refs = patiently(cluster.node(number).url, f"/repos/{name}/refs?limit=1000")["refs"]
            assert wanted <= {ref["oid"] for ref in refs}, (
                f"node-{number} lacks an acknowledged push to {name}"
            )
    yield {"acknowledged": len(acknowledged), "lost": 0}
    assert len(acknowledged) >= ACKNOWLEDGED_SHARE * len(pushes), (
        "too many pushes failed after the kill"
    )


def patiently(url: str, path: str) -> dict[str, Any]:
    """Repeats a GET until it succeeds, because thirty nodes on one machine can be too busy to
    answer."""

    def body() -> Any:
        with suppress(NodeSilent):
            answer = get(url, path)
            return answer.body if answer.ok else None
        return None

    return wait(body, UP_S, f"{url}{path} answers", 0.5)


def create(cluster: Lab, count: int) -> list[str]:
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(cluster.create, (f"bench/r{number}" for number in range(count))))


def push(cluster: Lab, number: int, name: str) -> Pushed:
    """Pushes a new branch, and fails unless the push is acknowledged."""
    pushed = try_push(cluster, number, name)
    assert pushed.fate is Fate.ACKNOWLEDGED, pushed
    return pushed


def try_push(cluster: Lab, number: int, name: str) -> Pushed:
    """Pushes a new branch. Prints the reason if the push is not acknowledged."""
    word = os.urandom(8).hex()
    with closing(cluster.client(number, name)) as client:
        pushed = client.push(f"refs/heads/{word}", ZERO, *commit(ZERO, word))
    if pushed.fate is not Fate.ACKNOWLEDGED:
        sys.stderr.write(
            f"push to {name} through node-{number}: {pushed.fate.value}: {pushed.reason}\n"
        )
    return pushed


def paced(cluster: Lab, number: int, name: str) -> Pushed:
    time.sleep(0.05)
    return push(cluster, number, name)


def settle(cluster: Lab) -> None:
    wait(
        lambda: patiently(cluster.node(1).url, "/-/nodes")["settled"],
        PATIENCE_S,
        "nothing is left to move",
        1.0,
    )


def voters_of(cluster: Lab, name: str) -> list[int]:
    return [
        number_of(node)
        for node in patiently(cluster.node(1).url, f"/repos/{name}/voters")["voters"]
    ]


def number_of(node: str) -> int:
    return int(node.removeprefix("node-"))


def metrics(node: ClusterNode) -> str:
    with (
        closing(Connection(f"http://127.0.0.1:{node.metrics_port}", 10)) as port,
        port.request("GET", "/metrics", {}) as got,
    ):
        return got.read().decode()


def total(text: str, start: str) -> int:
    """Returns the sum of the series whose name and labels begin with ``start``."""
    return round(
        sum(map(float, re.findall(rf"^gitquorum_{re.escape(start)}.* (\S+)$", text, re.MULTILINE)))
    )


def node_mib(cluster: Lab, number: int) -> int:
    process = processes.running(cluster.node(number))
    assert process is not None
    return peak_mib(process.pid)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, nargs="+", default=(6, 30), help="the cluster sizes")
    parser.add_argument("--seconds", type=int, default=20, help="the length of each measurement")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["GITQUORUM_JOIN_PACKS"] = "0"  # repacks would be counted as the pushes' messages
    for result in traffic(options):
        sys.stdout.write(json.dumps({**result, **machine()}) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
