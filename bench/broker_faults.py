"""Measures how clients are affected by a broker that is killed, frozen or under a memory alarm.

Two clients at each node push throughout. A round lasts from before the fault until every node's
prepare messages show in the management UI again. The pause is the longest time that one client went
without an acknowledged push. Every fifth freeze lasts until the nodes have dropped their
connections. The exit status is 1 if a push was refused or lost.

    .venv/bin/python -m bench.broker_faults [--rounds 10] [--faults kill freeze alarm] [--json]
"""

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from typing import Any

import psutil

from broker.topology import INSPECT_QUEUE, OPERATOR, VHOST
from node.cli.deploy.local import brokers, docker
from node.cli.deploy.local.rabbitmq import PrivateRabbitmq
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.drill.push import Fate
from tests.support.cluster.brokers import rabbitmqctl
from tests.support.cluster.lab import Lab, lab, machine, spread, tell
from tests.support.cluster.management import Management
from tests.support.waiting import wait

NODES = (1, 2, 3)
HOLD_S = 1.5
"""This exceeds the goal of 1 s, so that a node cannot meet the goal by just waiting for the
broker."""
PATIENCE_S = 120.0


def main() -> int:
    options = _options()
    result: dict[str, Any] = {"rounds": options.rounds}
    lines = []
    with lab(options.broker, image=options.image) as cluster:
        for fault in options.faults:
            rounds = [run_round(cluster, fault, number) for number in range(1, options.rounds + 1)]
            counts = {
                name: sum(each[name] for each in rounds)
                for name in ("pushes", "during_fault", "refused", "lost")
            }
            times = {
                name: spread([each[name] for each in rounds]) for name in ("pause_s", "back_s")
            }
            result[fault] = counts | times
            lines.append(
                f"{fault} x {options.rounds}: {counts['pushes']} pushes, {counts['refused']} "
                f"refused, {counts['lost']} lost; longest pause {times['pause_s']['max']} s; "
                f"in the management UI again within {times['back_s']['max']} s"
            )
            sys.stderr.write(f"{fault}: done\n")
    tell(result | machine(), options.json, "\n".join(lines))
    return int(any(result[fault]["refused"] or result[fault]["lost"] for fault in options.faults))


def run_round(cluster: Lab, fault: str, number: int) -> dict[str, float]:
    repositories = {node: cluster.create(f"bench/{fault}-{number}-{node}") for node in NODES}
    lanes = {
        Lane([cluster.client(node, name)], branch, 0.05): name
        for node, name in repositories.items()
        for branch in "ab"
    }

    def wait_for_pushes(since: float) -> None:
        wait(
            lambda: all(lane.acknowledged(since) for lane in lanes),
            PATIENCE_S,
            "every client has pushed",
        )

    for lane in lanes:
        lane.start()
    try:
        wait_for_pushes(0.0)
        with FAULTS[fault](cluster, number):
            began_at = time.monotonic()
            time.sleep(HOLD_S)
            wait_for_pushes(began_at)
            during = sum(len(lane.acknowledged(began_at)) for lane in lanes)
        ended_at = time.monotonic()
        # A broker that wakes up delivers old messages, so only later versions count.
        versions = {
            name: cluster.local(node, f"/repos/{name}")["version"] + 1
            for node, name in repositories.items()
        }
        wait(
            lambda: _shown(cluster, versions),
            PATIENCE_S,
            "new messages show in the management UI",
            0.5,
        )
        back_at = time.monotonic()
    finally:
        for lane in lanes:
            lane.stop()
    cluster.wait_well()
    pushed = [each for lane in lanes for each in lane.pushed]
    return {
        "pushes": len(pushed),
        "during_fault": during,
        "refused": sum(each.fate is not Fate.ACKNOWLEDGED for each in pushed),
        "lost": sum(cluster.lost(2, name, lane.pushed) for lane, name in lanes.items()),
        "pause_s": max(
            b.ended_at - a.ended_at for lane in lanes for a, b in pairwise(lane.acknowledged())
        ),
        "back_s": back_at - ended_at,
    }


def _shown(cluster: Lab, versions: dict[str, int]) -> bool:
    """Whether the management UI shows, for each repository, a prepare that is newer than its entry
    in ``versions``."""
    password = brokers.passwords(cluster.home, cluster.cluster)[OPERATOR]
    management = Management(str(cluster.cluster.broker.management_url), OPERATOR, password)
    wanted = {"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto", "truncate": 1}
    try:
        messages = management.api(f"queues/{VHOST}/{INSPECT_QUEUE}/get", "POST", wanted)
    except OSError:
        return False
    seen = [
        each["properties"]["headers"]
        for each in messages
        if each["routing_key"].endswith(".prepare")
    ]
    return all(
        any(each["repository"] == name and each["version"] > old for each in seen)
        for name, old in versions.items()
    )


def _wait_reported(cluster: Lab, cause: str = "", nodes: int = len(NODES)) -> None:
    def reported() -> bool:
        seen = [cluster.local(node, "/health")["broker"] for node in NODES]
        return sum(each["state"] == "down" and cause in each["detail"] for each in seen) >= nodes

    wait(reported, PATIENCE_S, f"{nodes} nodes report the broker", 0.2)


@contextmanager
def _killed(cluster: Lab, number: int) -> Iterator[None]:
    cluster.broker.kill()
    yield
    _wait_reported(cluster)
    cluster.broker.start()


@contextmanager
def _frozen(cluster: Lab, number: int) -> Iterator[None]:
    endpoints = PrivateRabbitmq(cluster.home.broker_folder).endpoints()
    assert endpoints is not None
    process = psutil.Process(endpoints.pid)
    process.suspend()
    try:
        yield
        assert process.status() == psutil.STATUS_STOPPED
        if number % 5 == 1:
            _wait_reported(cluster)
    finally:
        process.resume()


@contextmanager
def _alarmed(cluster: Lab, number: int) -> Iterator[None]:
    rabbitmqctl(cluster.home.broker_folder, "set_vm_memory_high_watermark", "0.000001")
    try:
        yield
        # RabbitMQ blocks a connection only when it publishes. A node publishes nothing if all its
        # peers were blocked first.
        _wait_reported(cluster, "low on memory", len(NODES) - 1)
    finally:
        rabbitmqctl(cluster.home.broker_folder, "set_vm_memory_high_watermark", "0.2")


FAULTS = {"kill": _killed, "freeze": _frozen, "alarm": _alarmed}


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=10, help="of each fault")
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--broker", default="local", choices=("local", "docker"))
    parser.add_argument("--image", default=docker.IMAGE, help="RabbitMQ's, with --broker docker")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.broker == "docker" and options.faults != ["kill"]:
        parser.error("--broker docker supports only --faults kill")
    return options


if __name__ == "__main__":
    raise SystemExit(main())
