"""The steps that change the nodes while clients push, and the check that nothing was lost.
Their CPU time includes that of the pushes."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.fleet import contents
from bench.fleet.clients import pushing
from bench.fleet.cluster import NODES_MAX, PATIENCE_S
from bench.fleet.fleet import Figures, Fleet
from tests.support.waiting import wait

DRAINED = 1
WIPED = 2
KILLED = 3
ADDED = NODES_MAX
COPIES = 3


@contextmanager
def amid_pushes(fleet: Fleet, row: str) -> Iterator[Figures]:
    """Measures the block while clients push, and notes how their pushes ended."""
    with pushing(fleet.cluster.api(), fleet.ledger) as pushes, fleet.measuring(row) as figures:
        yield figures
    fleet.note(f"{row}, pushes", pushes)


def kill(fleet: Fleet) -> None:
    with amid_pushes(fleet, "kill"):
        fleet.cluster.kill(KILLED)
        time.sleep(fleet.effort.idle_s)
        fleet.cluster.start(KILLED)


def wipe(fleet: Fleet) -> None:
    lab = fleet.cluster.lab
    data = lab.node(WIPED).data
    lost = fleet.folder / "wiped"
    shutil.rmtree(lost, ignore_errors=True)

    def has_rejoined() -> bool:
        health = lab.local(WIPED, "/health")
        return health.get("standing") == "member" and not health["waits_for"]

    copies = _copies(fleet)[WIPED]
    with amid_pushes(fleet, "wipe") as figures:
        fleet.cluster.kill(WIPED)
        data.rename(lost)  # Deleting it would count for the node's time.
        fleet.cluster.start(WIPED)
        wait(has_rejoined, PATIENCE_S, "the node has all its repositories", 0.5)
        figures["count"] = copies
    shutil.rmtree(lost)


def add(fleet: Fleet) -> None:
    before = _copies(fleet, at_once=fleet.is_resumed).get(ADDED, 0)
    with amid_pushes(fleet, "add") as figures:
        fleet.cluster.command("up", "--broker", "direct", "--nodes", str(ADDED))
        fleet.cluster.command("node", "list", "--watch")
        after = _copies(fleet)[ADDED]
        figures["count"] = after - before
    assert after, "the new node has taken no repository"


def drain(fleet: Fleet) -> None:
    copies = _copies(fleet, at_once=fleet.is_resumed)[DRAINED]
    with amid_pushes(fleet, "drain") as figures:
        fleet.cluster.command("node", "drain", str(DRAINED), "--watch")
        figures["count"] = copies
    assert not _copies(fleet)[DRAINED], "the drained node still votes"


def check(fleet: Fleet) -> None:
    """Checks all acknowledged pushes, and the number of copies."""
    with fleet.measuring("check") as figures:
        count = contents.check(fleet.cluster.api(), fleet.ledger, fleet.folder)
        copies = _copies(fleet)
        assert sum(copies.values()) >= COPIES * count, copies
        fleet.cluster.command("doctor")
        figures["count"] = count


def verify(fleet: Fleet) -> None:
    """Checks the bytes of each copy."""
    with fleet.measuring("verify after the faults") as figures:
        fleet.cluster.command("verify")
        figures["count"] = len(fleet.ledger.read())


def _copies(fleet: Fleet, *, at_once: bool = False) -> dict[int, int]:
    """Returns how many repositories each node votes on, normally once nothing is left to move."""
    waits = () if at_once else ("--watch",)
    listed = fleet.cluster.command("node", "list", "--json", *waits).json()
    return {
        int(node["node_id"].removeprefix("node-")): node["repositories"] or 0
        for node in listed["nodes"]
    }
