"""``python -m tests.longruns.nemesis.standalone.unknowns --count 100``: every ``unknown`` must be
resolved correctly.

In each round, a node receives pushes to a few repositories. It answers ``unknown``, as its peers
fail in one of these ways:

    frozen     the peers are paused, and receive the node's messages when they resume
    killed     the peers are paused and then killed, so they never see the push
    accepting  the peers die after accepting the first push, before they vote

Then the node is killed and loses its disk. In every second round, another client now pushes too.
Each client polls the status URL of its push on a random node, until the answer is no longer
``unknown``. Later another push advances each repository. All nodes must then give the same answer.
They must have the pushed ref if and only if that answer is ``committed``.
"""

import argparse
import json
import random
import re
import shutil
import signal
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count, cycle

from node.cli.client.rest import get
from node.cli.diagnose.drill.push import ZERO, Fate, Pushed, commit
from tests.support.cluster.lab import Lab, lab
from tests.support.waiting import wait

NODES = (1, 2, 3)
FAULTS = ("killed", "accepting", "frozen")
PATIENCE_S = 60.0


class Rounds:
    """Runs the rounds on one cluster, and counts their results."""

    def __init__(self, cluster: Lab, seed: int) -> None:
        self.counts = Counter[str]()
        self.violations: list[str] = []
        self._cluster = cluster
        self._chance = random.Random(seed)
        self._numbers = count(1)

    def play(self, fault: str, together: int, *, rival: bool) -> None:
        taker, *peers = self._chance.sample(NODES, 3)
        names = [self._cluster.create(f"unknown/r{next(self._numbers)}") for _ in range(together)]
        # After one commit the node owns the round, so it can propose without sending a claim first.
        for name in names:
            self._commit(taker, name)
        unknown = self._push_into_fault(fault, taker, peers, names)
        self._lose_disk(fault, taker, peers)
        self.counts["disks lost"] += 1
        for name, pushed in unknown.items():
            self.counts[f"unknown, peers {fault}"] += 1
            if rival:
                self._commit(peers[0], name)
            self._judge(name, pushed)

    def _push(self, node: int, name: str) -> Pushed:
        number = next(self._numbers)
        with closing(self._cluster.client(node, name, PATIENCE_S)) as client:
            return client.push(f"refs/heads/b{number}", ZERO, *commit(ZERO, str(number)))

    def _commit(self, node: int, name: str) -> None:
        wait(
            lambda: self._push(node, name).fate is Fate.ACKNOWLEDGED,
            PATIENCE_S,
            f"a push to {name}",
            0.2,
        )

    def _push_into_fault(
        self, fault: str, taker: int, peers: list[int], names: list[str]
    ) -> dict[str, Pushed]:
        cluster = self._cluster
        for peer in peers:
            if fault == "accepting":
                cluster.kill(peer)
                cluster.start(peer, "after-accept")
                cluster.wait_well()
            else:
                cluster.signal(peer, signal.SIGSTOP)
        with ThreadPoolExecutor(len(names)) as pool:
            pushes = dict(
                zip(names, pool.map(lambda name: self._push(taker, name), names), strict=True)
            )
        return {name: pushed for name, pushed in pushes.items() if pushed.fate is Fate.UNKNOWN}

    def _lose_disk(self, fault: str, taker: int, peers: list[int]) -> None:
        cluster = self._cluster
        cluster.kill(taker)
        shutil.rmtree(cluster.node(taker).config.with_name("data"))
        for peer in peers:
            if fault == "frozen":
                cluster.signal(peer, signal.SIGCONT)
                continue
            if cluster.alive(peer):
                cluster.kill(peer)
            cluster.start(peer)
        cluster.start(taker)
        cluster.wait_well()

    def _judge(self, name: str, pushed: Pushed) -> None:
        found = re.search(r"/transactions/\S+", pushed.reason)
        assert found, pushed.reason
        node = self._chance.choice(NODES)
        address = found[0]
        self.counts["not known by its id alone"] += (
            get(self._cluster.node(node).url, address.partition("?")[0]).status == 404
        )
        outcome, how = self._ask(node, address)
        self.counts[outcome] += 1
        self.counts[f"told by {how}"] += 1
        self._commit(self._chance.choice(NODES), name)
        for other in NODES:
            refs = get(self._cluster.node(other).url, f"/repos/{name}/refs").body["refs"]
            there = any((ref["name"], ref["oid"]) == (pushed.ref, pushed.new) for ref in refs)
            later, _ = self._ask(other, address)
            if {outcome, later} != {"committed" if there else "aborted"}:
                self.violations.append(
                    f"{address}: node-{node} said {outcome}; node-{other} says {later}, "
                    f"has the ref: {there}"
                )

    def _ask(self, node: int, address: str) -> tuple[str, str]:
        """Polls the status of a push. Returns the outcome, and how the node determined it."""
        told: list[tuple[str, str]] = []

        def answered() -> bool:
            answer = get(self._cluster.node(node).url, address)
            if answer.status == 404:
                told.append(("not known", "nothing"))
            elif answer.ok and answer.body["outcome"] != "unknown":
                settled = "blocking set" in answer.body["settled_by"]
                fallback = "settling" if settled else "history"
                told.append(
                    (answer.body["outcome"], "a record" if answer.body["node_id"] else fallback)
                )
            return bool(told)

        wait(answered, PATIENCE_S, f"node-{node} answers {address}", 0.2)
        return told[0]


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=100, help="unknown outcomes, at least")
    parser.add_argument("--together", type=int, default=4, help="pushes in each round")
    parser.add_argument("--broker", default="direct", choices=("direct", "local"))
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with lab(options.broker) as cluster:
        rounds = Rounds(cluster, options.seed)
        unknowns = 0
        # A round may produce no unknown outcome.
        for number, fault in zip(range(options.count + 10), cycle(FAULTS)):
            rounds.play(fault, options.together, rival=number % 2 == 1)
            unknowns = sum(
                rounds.counts[outcome] for outcome in ("committed", "aborted", "not known")
            )
            sys.stderr.write(f"round {number + 1}, peers {fault}: {unknowns} unknown so far\n")
            if unknowns >= options.count and rounds.counts["not known by its id alone"]:
                break
    result = {
        "unknown": unknowns,
        "not known": 0,
        **dict(sorted(rounds.counts.items())),
        "violations": rounds.violations,
    }
    sys.stdout.write(json.dumps(result, indent=2) + "\n")
    return int(bool(rounds.violations) or unknowns < options.count)


if __name__ == "__main__":
    sys.exit(main())
