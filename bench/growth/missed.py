"""A node misses more and more pushes: the time from the start of its process until it has applied them all."""

from collections.abc import Iterator, Sequence

from bench.growth.curve import Curve, Figure, Point, fill, level
from bench.lab import Lab, wait

AWAY = 3
TIMEOUT_S = 1800.0


def measure(cluster: Lab, sizes: Sequence[int]) -> Iterator[Point]:
    for size in sizes:
        yield _once(cluster, cluster.create(f"bench/missed-{size}"), size)


def _once(cluster: Lab, repository: str, size: int) -> Point:
    def version(number: int) -> int:
        return int(cluster.local(number, f"/repos/{repository}").get("version", -1))

    cluster.kill(AWAY)
    fill(cluster, repository, size)
    target = version(1)
    assert target > 1, "node-1 does not answer"
    started_at = cluster.start(AWAY)
    level_at = wait(lambda: version(AWAY) >= target, TIMEOUT_S, "it is level")
    cluster.wait_well()
    return {"level_s": level_at - started_at, "changes": target - 1}


CURVE = Curve(
    "pushes that a node has missed",
    (100, 1000, 10_000),
    (Figure("level_s", "until it is level, s", level("level_s", since=1000)), Figure("changes", "in so many changes")),
    measure,
)
