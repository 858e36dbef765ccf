"""Measures how long a node takes from its start until it has caught up, as the number of missed pushes grows.

Then the node starts with an empty disk. This is compared with ``cp -a`` and ``sync`` of a peer's data. Pushes run meanwhile.
"""

import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from secrets import token_hex

from bench.growth.curve import PUSH_TIMEOUT_S, Curve, Figure, Point, fill
from node.command.drill.load import Lane
from node.command.local.up import why_not_ready
from tests.support.cluster.lab import Lab
from tests.support.waiting import wait

AWAY = 3
TIMEOUT_S = 1800.0
PAUSE_S = 0.05
"""The pause between the pushes that run during catch-up."""


def measure(cluster: Lab, sizes: Sequence[int]) -> Iterator[Point]:
    for size in sizes:
        repository = cluster.create(f"bench/missed-{size}")
        cluster.kill(AWAY)
        fill(cluster, repository, size)
        changes, level_s = _version(cluster, 1, repository) - 1, _back_s(cluster, repository)
        cluster.kill(AWAY)
        data = cluster.node(AWAY).data
        data.rename(f"{data}-lost-{size}")  # a leftover git process may still write while the folder is removed
        yield {"level_s": level_s, "changes": changes, "empty_s": _back_s(cluster, repository), "copy_s": _copy_s(cluster)}


def _version(cluster: Lab, number: int, repository: str) -> int:
    return int(cluster.local(number, f"/repos/{repository}").get("version", -1))


def _back_s(cluster: Lab, repository: str) -> float:
    """Starts the node, and returns the seconds until it accepts writes and has caught up with node-1."""

    def current() -> bool:
        target = _version(cluster, 1, repository)
        return why_not_ready(cluster.node(AWAY)) is None and 1 < target <= _version(cluster, AWAY, repository)

    with closing(cluster.client(1, repository, PUSH_TIMEOUT_S)) as client:
        lane = Lane([client], f"meanwhile-{token_hex(4)}", PAUSE_S)
        lane.start()
        try:
            started_at = cluster.start(AWAY)
            wait(current, TIMEOUT_S, "it is level")
            took_s = time.monotonic() - started_at
        finally:
            pushed = lane.stop()
    assert pushed == lane.acknowledged(), "a push was refused meanwhile"
    cluster.wait_well()
    return took_s


def _copy_s(cluster: Lab) -> float:
    data = cluster.node(1).data
    copy, began = Path(f"{data}-copy"), time.monotonic()
    subprocess.run(["cp", "-a", data, copy], check=False, capture_output=True)  # replaced packs may vanish meanwhile
    subprocess.run(["sync", "--file-system", copy], check=True)
    took_s = time.monotonic() - began
    shutil.rmtree(copy)
    return took_s


CURVE = Curve(
    "missed pushes",
    (100, 1000, 10_000),
    (
        Figure("level_s", "catch-up, s", charted=True),
        Figure("changes", "changes"),
        Figure("empty_s", "from an empty disk, s", charted=True),
        Figure("copy_s", "plain copy, s"),
    ),
    measure,
)
