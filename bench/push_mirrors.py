"""Measures push mirrors on three nodes: their lag, and what dead targets and idle mirrors cost.

python -m bench.push_mirrors [lag] [dead] [idle] [--pushes 40] [--rounds 4] [--mirrors 1000]

lag:  The time from a push's acknowledgement until a second cluster shows the ref. The pushes come
      at random times, and a repository gets none while its mirror pauses after an update.
dead: The latency of pushes and of their webhook events, with and without mirrors of the same
      repositories. Their target accepts requests and never answers, and they fill every node's
      slots. Rounds with and without them alternate.
idle: The requests that arrive at the target of current mirrors, and the nodes' CPU time with and
      without them. This target only lists the refs, which are already equal.

Pushes are small, and are sent without running git.
"""

import argparse
import json
import os
import random
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from api.git.pkt import FLUSH_PKT, pkt
from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.diagnose.drill.push import ZERO, commit
from node.records.access.hooks.hooks import HOOKS_MAX
from node.service.delivery.backlog import PAUSE_S
from node.service.delivery.sender import MIRRORS_AT_ONCE, ROUND_S
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, tell
from tests.support.cluster.people import Person, edit
from tests.support.cluster.remote import Remote
from tests.support.fakes.canned_server import Answer, Asked, Server, answering
from tests.support.fakes.hooks import HttpReceiver, Posted
from tests.support.waiting import wait

PARTS = ("lag", "dead", "idle")
MAIN = "refs/heads/main"
MIRRORS = "/-/push-mirrors"
PATIENCE_S = 120.0
POLL_S = 0.02
LAG_REPOSITORIES = 5
DEAD_REPOSITORIES = 24
SWEEPS = 2
"""The number of pushes to each repository in one round."""
ADMINS = 6
"""An account can add only one mirror at a time."""
SETTLE_S = 3.0


class Source:
    """The cluster that has the mirrors."""

    def __init__(self, cluster: Lab) -> None:
        self.cluster = cluster
        self.admins = [
            Person.add(cluster, f"admin-{number}", admin=True) for number in range(ADMINS)
        ]
        self._tips: dict[str, str] = {}

    def call(self, method: str, path: str, body: dict[str, Any] | None = None, by: int = 0) -> Any:
        url = self.cluster.node(1).url
        answer = request(url, method, path, body=body, headers=self._headers(by), timeout_s=60)
        assert answer.status in (200, 201), answer
        return answer.body

    def create(self, owner: str, count: int) -> list[str]:
        edit(self.cluster, {owner: {"kind": "group"}})
        return [self.cluster.create(f"{owner}/r{number}") for number in range(count)]

    def add_mirror(self, name: str, origin: str, repos: str, by: int = 0) -> None:
        url = f"{origin}/{{owner}}/{{name}}.git"
        self.call("POST", MIRRORS, {"name": name, "url": url, "repos": [repos], "token": "any"}, by)

    def states(self) -> list[str]:
        page = self.call("GET", MIRRORS)
        found = page["mirrors"]
        while page["next"]:
            page = self.call("GET", f"{MIRRORS}?cursor={page['next']}")
            found += page["mirrors"]
        return [each["state"] for each in found]

    def await_current(self, count: int) -> None:
        wait(lambda: self.states() == ["current"] * count, PATIENCE_S, "all are current", 1)

    def push(self, name: str, made: tuple[str, bytes] | None = None) -> tuple[str, float]:
        """Pushes one commit through a random node. Returns it, and the seconds of the push."""
        old = self._tips.get(name, ZERO)
        new, pack = made or commit(old, os.urandom(20).hex())
        remote = Remote(f"{random.choice(self.cluster.nodes).url}/{name}.git", self._headers(0))
        began_at = time.perf_counter()
        remote.push([MAIN], old, new, pack)
        self._tips[name] = new
        return new, time.perf_counter() - began_at

    def cpu_percent(self, duration_s: float) -> float:
        """Waits, and returns a node's mean use of one core during that time."""
        nodes = [processes.running(node) for node in self.cluster.nodes]

        def used_s() -> float:
            return sum(sum(node.cpu_times()[:4]) for node in nodes)

        before_s = used_s()
        time.sleep(duration_s)
        return round(100 * (used_s() - before_s) / duration_s / len(nodes), 2)

    def _headers(self, by: int) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.admins[by].token}"}


def lag(source: Source, target: Lab, pushes: int) -> dict[str, Any]:
    names = source.create("lag", LAG_REPOSITORIES)
    for name in names:
        target.create(name)
        source.push(name)
    source.add_mirror("lag", target.node(1).url, "lag/*")
    source.await_current(1)

    def has_arrived(name: str, tip: str) -> bool:
        return any(ref["oid"] == tip for ref in target.local(1, f"/repos/{name}/refs")["refs"])

    lags = []
    rests_until = dict.fromkeys(names, time.perf_counter() + PAUSE_S)
    for number in range(pushes):
        name = names[number % len(names)]
        time.sleep(max(0, rests_until[name] - time.perf_counter()) + random.uniform(0, ROUND_S))
        tip, _ = source.push(name)
        acknowledged_at = time.perf_counter()
        wait(partial(has_arrived, name, tip), PATIENCE_S, "the ref has arrived", POLL_S)
        lags.append(time.perf_counter() - acknowledged_at)
        rests_until[name] = time.perf_counter() + PAUSE_S
    source.call("DELETE", f"{MIRRORS}/lag")
    return _summary(lags)


def dead(source: Source, target: Server, receiver: HttpReceiver, rounds: int) -> dict[str, Any]:
    names = source.create("dead", DEAD_REPOSITORIES)
    arrived_at: dict[str, float] = {}

    def note(posted: Posted) -> tuple[int, dict[str, str]]:
        for ref in posted.data["refs"]:
            arrived_at.setdefault(ref["after"], time.perf_counter())
        return 200, {}

    def sweep() -> list[tuple[float, float]]:
        """Pushes to each repository. Returns the seconds of each push, and of its event."""
        pushed = []
        for name in names:
            time.sleep(random.uniform(0.05, 0.1))
            pushed.append((*source.push(name), time.perf_counter()))
        wait(lambda: all(tip in arrived_at for tip, _, _ in pushed), PATIENCE_S, "all events")
        return [(push_s, arrived_at[tip] - at) for tip, push_s, at in pushed]

    receiver.answer = note
    source.call("POST", "/hooks", {"name": "ci", "url": receiver.url, "repos": ["dead/*"]})
    sweep()
    samples: dict[bool, list[tuple[float, float]]] = {False: [], True: []}
    for _ in range(rounds):
        for has_mirrors in random.sample(list(samples), 2):
            with ExitStack() as stack:
                if has_mirrors:
                    stack.enter_context(_hanging_mirrors(source, target))
                time.sleep(PAUSE_S)
                for _ in range(SWEEPS):
                    samples[has_mirrors] += sweep()
    source.call("DELETE", "/hooks/ci")

    result: dict[str, Any] = {"hanging": MIRRORS_AT_ONCE * len(source.cluster.nodes)}
    for column, what in enumerate(("push", "webhook")):
        without, with_ = (_summary([each[column] for each in found]) for found in samples.values())
        ratios = {key: round(with_[key] / without[key], 2) for key in ("median_ms", "p90_ms")}
        result[what] = {"without": without, "with": with_, "ratio": ratios}
    return result


@contextmanager
def _hanging_mirrors(source: Source, target: Server) -> Iterator[None]:
    """Fills the slots of all nodes. Fails if an update ends before the block does."""
    slots = MIRRORS_AT_ONCE * len(source.cluster.nodes)
    released = threading.Event()

    def hang(_: Asked) -> Answer:
        released.wait(PATIENCE_S)
        return 503, b"", {}

    target.asked.clear()
    target.otherwise = hang
    names = [f"dead-{number}" for number in range(MIRRORS_AT_ONCE)]
    try:
        for name in names:
            source.add_mirror(name, f"{target.url}/{name}", "dead/*")
        wait(lambda: len(target.asked) >= slots, PATIENCE_S, "all slots are filled")
        yield
        assert len(target.asked) == slots, "the updates have timed out during the round"
        for name in names:
            source.call("DELETE", f"{MIRRORS}/{name}")
    finally:
        released.set()


def idle(source: Source, target: Server, mirrors: int, duration_s: float) -> dict[str, Any]:
    names = source.create("idle", -(-mirrors // HOOKS_MAX))
    made = commit(ZERO, "the same everywhere")
    for name in names:
        source.push(name, made)
    header = pkt(b"# service=git-receive-pack\n") + FLUSH_PKT
    listing = header + pkt(f"{made[0]} {MAIN}\0report-status\n".encode()) + FLUSH_PKT
    target.otherwise = lambda _: (200, listing, {})
    time.sleep(SETTLE_S)
    without = source.cpu_percent(duration_s / 3)

    def add_share(by: int) -> None:
        for number in range(by, mirrors, ADMINS):
            name = f"idle-{number}"
            source.add_mirror(name, f"{target.url}/{name}", names[number % len(names)], by)

    target.asked.clear()
    with ThreadPoolExecutor(ADMINS) as pool:
        list(pool.map(add_share, range(ADMINS)))
    source.await_current(mirrors)
    time.sleep(SETTLE_S)
    before = len(target.asked)
    assert len({each.path for each in target.asked}) == mirrors, "a mirror has never asked"
    with_ = source.cpu_percent(duration_s)
    return {
        "mirrors": mirrors,
        "repositories": len(names),
        "seconds": duration_s,
        "requests": len(target.asked) - before,
        "cpu_percent": {"without": without, "with": with_},
    }


def _summary(seconds: Sequence[float]) -> dict[str, float]:
    return {
        "samples": len(seconds),
        "median_ms": round(1000 * statistics.median(seconds), 1),
        "p90_ms": round(1000 * statistics.quantiles(seconds, n=10, method="inclusive")[-1], 1),
    }


def _text(results: dict[str, Any]) -> Iterator[str]:
    def times(each: dict[str, float]) -> str:
        return f"median {each['median_ms']:,.1f} ms, 90th percentile {each['p90_ms']:,.1f} ms"

    if found := results.get("lag"):
        yield f"Lag of {found['samples']} pushes: {times(found)}"
    if found := results.get("dead"):
        count = found["push"]["with"]["samples"]
        yield f"{count} pushes each, without mirrors and with {found['hanging']} hanging updates:"
        for what in ("push", "webhook"):
            each = found[what]
            yield f"  {what:8} without: {times(each['without'])}"
            yield f"  {'':8} with:    {times(each['with'])}"
            yield f"  {'':8} ratios:  {each['ratio']['median_ms']}, {each['ratio']['p90_ms']}"
    if found := results.get("idle"):
        cpu = found["cpu_percent"]
        yield (
            f"{found['mirrors']:,} idle mirrors of {found['repositories']} repositories caused "
            f"{found['requests']} requests in {found['seconds']:g} s. A node used {cpu['with']} % "
            f"of a core with them, and {cpu['without']} % without"
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m bench.push_mirrors",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)} (all)")
    parser.add_argument("--pushes", type=int, default=40, help="lag: the number of samples")
    parser.add_argument("--rounds", type=int, default=4, help="dead: the pairs of rounds")
    parser.add_argument("--mirrors", type=int, default=1000, help="idle: the number of mirrors")
    parser.add_argument("--seconds", type=float, default=60, help="idle: how long they are watched")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}; there are: {', '.join(PARTS)}")
    if min(options.pushes - 1, options.rounds, options.mirrors, options.seconds) <= 0:
        parser.error("all sizes have to be positive, and --pushes at least 2")

    with lab(nodes=1) as other, answering(Server()) as canned, HttpReceiver() as receiver:
        os.environ["GITQUORUM_MIRROR_TARGETS"] = json.dumps([other.node(1).url, canned.url])
        os.environ["GITQUORUM_HOOK_TARGETS"] = json.dumps([receiver.url])
        with lab(access="tokens") as cluster, keeping_logs(cluster):
            source = Source(cluster)
            parts: dict[str, Callable[[], dict[str, Any]]] = {
                "lag": partial(lag, source, other, options.pushes),
                "dead": partial(dead, source, canned, receiver, options.rounds),
                "idle": partial(idle, source, canned, options.mirrors, options.seconds),
            }
            results = {name: parts[name]() for name in PARTS if name in (options.parts or PARTS)}
    tell({**results, **machine()}, options.json, "\n".join(_text(results)))


if __name__ == "__main__":
    main()
