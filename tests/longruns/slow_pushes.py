"""``python -m tests.longruns.slow_pushes --pushes 20``: checks that ``tx show`` names the voter
that slows a push, and why.

slow disk   the kernel delays each fsync of node-3 by 50 ms
slow line   a proxy between node-1 and node-2 takes 25 ms each way
full disk   node-3 has less free space than its ``free_bytes_min``
"""

import argparse
import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager

from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.common import timeline
from tests.support.cluster.distance import Distance
from tests.support.cluster.lab import Lab, lab
from tests.support.waiting import wait

DELAY_S = 0.05


def restart(cluster: Lab, number: int, before: Sequence[str] = (), **environ: str) -> None:
    """Restarts a node. ``before`` is a command prefix that wraps the node's process."""
    node = cluster.node(number)
    cluster.kill(number)
    processes.start(node, [*before, *processes.node_command(node)], {**os.environ, **environ})
    cluster.wait_well()


@contextmanager
def slow_disk(cluster: Lab) -> Iterator[None]:
    restart(cluster, 3, (sys.executable, "-m", "tests.support.cluster.slow_disk", str(DELAY_S)))
    yield
    restart(cluster, 3)


@contextmanager
def slow_line(cluster: Lab) -> Iterator[None]:
    """Delays the traffic between node-1 and node-2. Works only without a broker."""
    before = {number: cluster.node(number).config.read_text() for number in (1, 2)}
    with closing(Distance()) as distance:
        distance.round_trip_s = DELAY_S
        for number, peer in ((1, cluster.node(2)), (2, cluster.node(1))):
            cluster.node(number).config.write_text(
                before[number].replace(peer.url, f"http://127.0.0.1:{distance.to(peer.port)}")
            )
            restart(cluster, number)
        yield
        for number, text in before.items():
            cluster.node(number).config.write_text(text)
            restart(cluster, number)


@contextmanager
def full_disk(cluster: Lab) -> Iterator[None]:
    node = cluster.node(3)
    cluster.kill(3)
    processes.start(node, environ={**os.environ, "GITQUORUM_FREE_BYTES_MIN": str(2**60)})
    wait(lambda: cluster.local(3, "/health").get("ready"), 60, "node-3 serves")
    wait(
        lambda: {peer["state"] for peer in cluster.local(1, "/health")["peers"]} == {"alive"},
        60,
        "node-1 sees node-3",
    )
    yield
    restart(cluster, 3)


TROUBLES: Mapping[str, tuple[Callable[[Lab], AbstractContextManager[None]], str]] = {
    "slow disk": (slow_disk, "for node-3: its disk took"),
    "slow line": (slow_line, "for node-2: the round trip to node-2 took"),
    "full disk": (full_disk, "node-3 refused it: disk full"),
}
"""For each problem, a context manager that causes it, and the expected words in the output of
``tx show``."""


def told(cluster: Lab, pushes: int, words: str, name: str) -> dict[str, object]:
    """Pushes, and counts how many diagnoses contain ``words``.
    Also returns any diagnosis that starts with other text."""
    txns = []
    cluster.create(name)
    # A slow node-3 may still be writing the creation, and would rightly be reported as catching up.
    request(cluster.node(3).url, "GET", f"/repos/{name}")
    with closing(cluster.client(1, name)) as client:
        for number in range(pushes):
            pushed = client.push(f"refs/heads/b{number}", ZERO, *commit(ZERO, str(number)))
            assert pushed.fate is Fate.ACKNOWLEDGED, pushed
            txns.append(pushed.txn)
    causes = [timeline.causes(cluster.local(2, f"/transactions/{txn}")) for txn in txns]
    others = [sentences for sentences in causes if not sentences or words not in sentences[0]]
    named = sum(any(words in sentence for sentence in sentences) for sentences in causes)
    return {"pushes": pushes, "named": named, "named first": pushes - len(others), "others": others}


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--pushes", type=int, default=20)
    pushes = parser.parse_args().pushes
    result = {}
    with lab() as cluster:
        for name, (trouble, words) in TROUBLES.items():
            with trouble(cluster):
                result[name] = told(cluster, pushes, words, name.replace(" ", "/"))
    sys.stdout.write(json.dumps(result, indent=2) + "\n")
    return int(any(each["named"] != pushes for each in result.values()))


if __name__ == "__main__":
    sys.exit(main())
