"""Tests strong reads on real nodes during a coordinator takeover, on a lagging node, and under a
partition (R5)."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from node.cli.client.rest import request
from tests.cluster import over
from tests.support.cluster.harness import PATIENCE_S, Cluster, Work, timed
from tests.support.waiting import wait
from tests.support.wire import Reply, call

pytestmark = pytest.mark.cluster

MAIN = "refs/heads/main"
LOCAL = {"X-Gitquorum-Consistency": "local"}


def get(cluster: Cluster, node: int, path: str, *headers: dict[str, str]) -> Reply:
    return call(
        cluster.url(node),
        "GET",
        path,
        headers={name: value for each in headers for name, value in each.items()},
    )


def refs(reply: Reply) -> dict[str, str]:
    assert reply.status == 200, reply
    return {ref["name"]: ref["oid"] for ref in reply.json["refs"]}


def main(cluster: Cluster, node: int, name: str) -> str | None:
    """Returns the branch's tip from a strong read, or ``None`` if there is no majority.
    Any other error fails the test."""
    answer = get(cluster, node, f"/repos/{name}/refs")
    if answer.status == 503:
        assert answer.json["type"] == "/problems/read-unavailable", answer
        return None
    assert answer.headers["x-gitquorum-consistency"] == "linearizable"
    return refs(answer).get(MAIN)


def served(cluster: Cluster, node: int, name: str, timeout_s: float = PATIENCE_S) -> str:
    """Retries a strong read until it is served.
    A read is refused if the peers stall for a second."""
    return wait(lambda: main(cluster, node, name), timeout_s, f"node-{node} serves a strong read")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("cluster", "fault"),
    [("rabbitmq", "before-decision"), ("direct", "before-commit-sent")],
    indirect=["cluster"],
)
def test_strong_reads_are_monotonic_during_a_takeover(
    cluster: Cluster, work: Work, fault: str
) -> None:
    """The coordinator dies after collecting a quorum of votes. During the takeover, a read may
    return either the old value or the new value. Once any node has returned the new value, no node
    may return the old value."""
    name = cluster.create()
    first = work.commit()
    work.git("push", cluster.url(2, name), f"HEAD:{MAIN}")
    cluster.agree(name)
    cluster.arm(fault, 1)
    doubtful = work.commit()
    # Read the old value before the push. Later reads may block until the takeover ends, and see
    # only the new value.
    seen = [served(cluster, 2, name)]
    assert seen == [first]
    with ThreadPoolExecutor(1) as pool:
        pushing = pool.submit(work.git, "push", cluster.url(1, name), f"HEAD:{MAIN}", ok=False)
        give_up_at = time.monotonic() + PATIENCE_S
        while doubtful not in seen or not pushing.done():
            assert time.monotonic() < give_up_at, "nobody finished the change"
            seen += [shown for node in (2, 3) if (shown := main(cluster, node, name)) is not None]
            time.sleep(0.01)
        assert pushing.result().code != 0
    assert cluster.fired(1, fault) == 1, "the fault did not fire"
    cluster.start(1)
    assert seen == sorted(seen, key=[first, doubtful].index), "a read went back"
    assert {served(cluster, node, name) for node in (1, 2, 3)} == {doubtful}


def test_strong_reads_on_a_resumed_node_include_all_missed_pushes(
    cluster: Cluster, work: Work
) -> None:
    """The node is frozen during five pushes, and receives the reads at the moment it resumes."""
    name = cluster.create()
    work.commit()
    work.git("push", cluster.url(1, name), f"HEAD:{MAIN}")
    version = cluster.agree(name)
    rounds = behind = 0
    while not behind and rounds < 5:
        rounds += 1
        cluster.pause(3)
        for _ in range(5):
            new = work.commit()
            assert "committed on 2/3" in work.git("push", cluster.url(1, name), f"HEAD:{MAIN}").err
        version += 5
        with ThreadPoolExecutor(3) as pool:
            path = f"/repos/{name}/refs"
            asked = [
                pool.submit(get, cluster, 3, path, *headers)
                for headers in ((LOCAL,), (), (LOCAL, {"X-Gitquorum-Min-Version": str(version)}))
            ]
            wait(
                lambda: cluster.unread_connections(3) == 3,
                PATIENCE_S,
                "the reads wait at the frozen node",
            )
            cluster.resume(3)
            local, strong, mine = (each.result() for each in asked)
            # The resumed node briefly suspects all peers, because its heartbeats timed out.
            while strong.status == 503:
                assert strong.json["type"] == "/problems/read-unavailable", strong
                time.sleep(0.05)
                strong = get(cluster, 3, path)
        behind += int(local.headers["x-gitquorum-version"]) < version
        assert refs(strong) == refs(mine) == {MAIN: new}
        assert (
            strong.headers["x-gitquorum-version"]
            == mine.headers["x-gitquorum-version"]
            == str(version)
        )
        marks = [each.headers["x-gitquorum-consistency"] for each in (local, strong, mine)]
        assert marks == ["local", "linearizable", "local"]
        cluster.wait_ready()
    print(f"\n{cluster.broker}: a local read was behind in {behind} of {rounds} rounds")  # noqa: T201
    assert behind, "node-3 was never behind"


@contextmanager
def cut_off(cluster: Cluster, node: int) -> Iterator[None]:
    """Isolates a node from its peers in both directions. Clients can still reach it."""
    begun = request(
        cluster.url(node), "PUT", "/drill/isolation", body={"seconds": 60.0}, timeout_s=30
    )
    assert begun.ok, begun
    try:
        yield
    finally:
        assert request(cluster.url(node), "DELETE", "/drill/isolation", timeout_s=30).ok


@pytest.mark.slow
@over("rabbitmq")
def test_a_partitioned_node_refuses_strong_reads_but_serves_local_reads(
    cluster: Cluster, work: Work
) -> None:
    """Checks git and REST, both before and after the isolated node suspects its peers."""
    name = cluster.create()
    first = work.commit()
    work.git("push", cluster.url(1, name), f"HEAD:{MAIN}")
    cluster.start_with({"GITQUORUM_DRILLS": "true"}, 3)
    # Check after the restart: the node may have died before writing its commit (J1).
    version = cluster.agree(name)
    git_local = ("-c", "http.extraHeader=X-Gitquorum-Consistency: local")
    with cut_off(cluster, 3):
        second = work.commit()
        assert "committed on 2/3" in work.git("push", cluster.url(1, name), f"HEAD:{MAIN}").err
        for _ in range(3):
            with timed() as seconds:
                refused = get(cluster, 3, f"/repos/{name}/refs")
                assert seconds() < 6, "a stated bound"
            assert refused.status == 503, refused
            assert refused.json["type"] == "/problems/read-unavailable", refused
            assert int(refused.headers["retry-after"]) > 0
            assert refused.headers["x-gitquorum-version"] == str(version), "what it could show"
            stale = get(cluster, 3, f"/repos/{name}/refs", LOCAL)
            assert refs(stale) == {MAIN: first}
            assert stale.headers["x-gitquorum-consistency"] == "local"
            assert stale.headers["x-gitquorum-version"] == str(version)
            assert served(cluster, 1, name, 10) == served(cluster, 2, name, 10) == second, (
                "the majority reads on"
            )
            time.sleep(0.5)
        assert work.git("ls-remote", cluster.url(3, name), ok=False).code != 0
        assert first in work.git(*git_local, "ls-remote", cluster.url(3, name)).out
        ahead = get(
            cluster, 3, f"/repos/{name}", LOCAL, {"X-Gitquorum-Min-Version": str(version + 1)}
        )
        assert ahead.status == 503, ahead
        assert ahead.json["type"] == "/problems/version-not-reached", ahead
        assert "retry-after" in ahead.headers
    assert served(cluster, 3, name) == second, "the first one that is served is right"
