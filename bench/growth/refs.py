"""Measures a small push on the wire, excluding the ref advertisement, as the number of tags in the
repository grows."""

import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from http.client import HTTPConnection
from statistics import median

from api.git.pkt import FLUSH_PKT, pkt
from bench.growth.curve import Curve, Point, say
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.drill.push import CAPABILITIES, ZERO, Fate, meaning
from node.common.ports.objects import EMPTY_PACK
from tests.support.cluster.lab import Lab

TAGS_AT_ONCE = 1000
TIMED_PUSHES = 100
PUSH_TIMEOUT_S = 60.0
FAILURES_MAX = 20
"""The attempts allowed for one push of tags. On a busy machine a vote may arrive too late."""
REST_S = 3.0
"""The pause in which the nodes write the new refs to disk."""


def measure(cluster: Lab, sizes: Sequence[int]) -> Iterator[Point]:
    repository = cluster.create("bench/refs")
    made = 0
    with closing(cluster.client(1, repository)) as client:
        tip = Lane([client], "main").once().new
    for size in sizes:
        for first in range(made, size, TAGS_AT_ONCE):
            _tag(cluster, repository, tip, range(first, min(first + TAGS_AT_ONCE, size)))
        made = size
        time.sleep(REST_S)
        yield {"push_ms": _push_ms(cluster, repository, f"at-{size}")}


def _push_ms(cluster: Lab, repository: str, branch: str) -> float:
    """Returns the median time of sequential small pushes."""
    with closing(cluster.client(1, repository, PUSH_TIMEOUT_S)) as client:
        lane = Lane([client], branch)
        pushed = [lane.once() for _ in range(TIMED_PUSHES)]
    failed = [each for each in pushed if each.fate is not Fate.ACKNOWLEDGED]
    assert not failed, failed[0]
    return 1000 * median(each.took_s for each in pushed)


def _tag(cluster: Lab, repository: str, tip: str, numbers: range) -> None:
    """Pushes tags, with retries.
    A push with an unknown outcome may have committed, so a higher version counts as success."""

    def version() -> int:
        return int(cluster.local(1, f"/repos/{repository}").get("version", 0))

    before = version()
    for _ in range(FAILURES_MAX):
        fate, said = _push_tags(cluster, repository, tip, numbers)
        if fate is Fate.ACKNOWLEDGED or version() > before > 0:
            return
        say(f"  tags are pushed again: {said}")
        time.sleep(REST_S)
    raise AssertionError("the tags are not taken")


def _push_tags(cluster: Lab, repository: str, tip: str, numbers: range) -> tuple[Fate, str]:
    lines = [f"{ZERO} {tip} refs/tags/v{number}" for number in numbers]
    lines[0] += f"\0{CAPABILITIES} atomic"
    body = b"".join(pkt(line.encode()) for line in lines) + FLUSH_PKT + EMPTY_PACK
    with closing(
        HTTPConnection("127.0.0.1", cluster.node(1).port, timeout=PUSH_TIMEOUT_S)
    ) as connection:
        headers = {"Content-Type": "application/x-git-receive-pack-request"}
        connection.request("POST", f"/{repository}.git/git-receive-pack", body, headers)
        return meaning(connection.getresponse().read())


CURVE = Curve("Refs", (100, 10_000, 100_000), {"push_ms": "Push, ms"}, measure)
