"""Measures a small push on the wire, excluding the ref advertisement, as the number of tags in the repository grows."""

import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from http.client import HTTPConnection

from api.git.pkt import FLUSH_PKT, pkt
from bench.growth.curve import FAILURES_MAX, PUSH_TIMEOUT_S, Curve, Figure, Point, push_ms, say
from node.command.drill.load import Lane
from node.command.drill.push import CAPABILITIES, ZERO, Fate, meaning
from node.ports.objects import EMPTY_PACK
from tests.support.cluster.lab import Lab

TAGS_AT_ONCE = 1000
REST_S = 3.0
"""The pause in which the nodes write the new refs to disk."""


def measure(cluster: Lab, sizes: Sequence[int]) -> Iterator[Point]:
    repository, made = cluster.create("bench/refs"), 0
    with closing(cluster.client(1, repository)) as client:
        tip = Lane([client], "main").once().new
    for size in sizes:
        for first in range(made, size, TAGS_AT_ONCE):
            _tag(cluster, repository, tip, range(first, min(first + TAGS_AT_ONCE, size)))
        made = size
        time.sleep(REST_S)
        yield {"push_ms": push_ms(cluster, repository)}


def _tag(cluster: Lab, repository: str, tip: str, numbers: range) -> None:
    """Pushes tags, with retries. A push with an unknown outcome may have committed, so a higher version counts as success."""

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
    with closing(HTTPConnection("127.0.0.1", cluster.node(1).port, timeout=PUSH_TIMEOUT_S)) as connection:
        headers = {"Content-Type": "application/x-git-receive-pack-request"}
        connection.request("POST", f"/{repository}.git/git-receive-pack", body, headers)
        return meaning(connection.getresponse().read())


CURVE = Curve("refs", (100, 1000, 10_000, 100_000), (Figure("push_ms", "push, ms", charted=True),), measure)
