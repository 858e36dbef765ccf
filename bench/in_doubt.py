"""How long a push stays in doubt when its coordinator is killed, as another node sees it.

The coordinator is killed in three ways, in turn (the first two are in node/common/fault_points.py):

    before-decision      a quorum has voted yes, but nothing is decided: both peers hold the change
                         and wait
    before-commit-sent   the decision is durable at the coordinator, but no peer has received it
    at-random            SIGKILL at a random moment of a push, while other pushes go through another
                         node

The time runs from when the client's connection breaks until ``GET /transactions/{id}`` on another
node reports committed or aborted. The client never receives the ID, so the ID is read from that
node's history. With at-random, some pushes never reach a voter; those are timed until no version is
left at which they could commit (``node/cli/diagnose/drill/doubts.py``). In the first two ways
nothing else is pushed, and the peers settle the change by themselves (R1). A fault that did not
fire fails the run.

    .venv/bin/python -m bench.in_doubt [--kills 100] [--broker direct] [--minutes 30] [--json]
"""

import argparse
import random
import time
from collections.abc import Iterator

from node.cli.deploy.local import processes
from node.cli.diagnose.drill.doubts import CERTAIN, Doubts
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.drill.push import ZERO, Client, Fate, Pushed, commit
from tests.support.cluster.harness import DEADLINE_S
from tests.support.cluster.lab import Lab, lab, machine, spread, tell
from tests.support.waiting import wait

WAYS = ("before-decision", "before-commit-sent", "at-random")
COORDINATOR = 1
SETTLED_TIMEOUT_S = 30.0


def main() -> int:
    options = _options()
    times: dict[str, list[float]] = {way: [] for way in WAYS}
    outcomes: dict[str, int] = {}
    undoubted = 0
    stop_at = time.monotonic() + options.minutes * 60
    chance = random.Random()
    with lab(options.broker) as cluster:
        # Each kill has its own repository, so no other node owns a round to which the coordinator
        # could hand the push.
        repositories = [
            cluster.create(f"bench/in-doubt-{number}") for number in range(options.kills)
        ]
        # After a kill, the coordinator could commit a creation again, and that would trigger the
        # fault instead of the push.
        processes.stop([cluster.node(COORDINATOR)], SETTLED_TIMEOUT_S)
        for number, repository in enumerate(repositories):
            if time.monotonic() > stop_at:
                break
            way = WAYS[number % len(WAYS)]
            if cluster.alive(COORDINATOR):
                cluster.kill(COORDINATOR)
            cluster.start(COORDINATOR, "" if way == "at-random" else way)
            cluster.wait_well()
            if way == "at-random":
                found = list(_at_random(cluster, repository, number, chance))
                undoubted += not found
            else:
                found = [_at_fault(cluster, repository, number, way)]
            for outcome, seconds in found:
                times[way].append(seconds)
                outcomes[outcome] = outcomes.get(outcome, 0) + 1
    everything = [seconds for some in times.values() for seconds in some]
    result: dict[str, object] = {
        "broker": options.broker,
        "kills": len(everything) + undoubted,
        "in_doubt": len(everything),
        "nothing_in_doubt": undoubted,
        "outcomes": outcomes,
        "deadline_s": DEADLINE_S,
        "seconds": spread(everything),
        "by_way": {
            way: {"count": len(some), **spread(some)} for way, some in times.items() if some
        },
        "all": [round(seconds, 3) for seconds in sorted(everything)],
        "within_two_deadlines": sum(seconds <= 2 * DEADLINE_S for seconds in everything),
        **machine(),
    }
    seen = spread(everything)
    tell(
        result,
        options.json,
        f"in doubt after {result['kills']} kills of the coordinator: p50 {seen['p50']} s, "
        f"p99 {seen['p99']} s, worst {seen['max']} s; "
        f"two deadlines are {2 * DEADLINE_S} s ({outcomes})",
    )
    return 0


def _at_fault(cluster: Lab, repository: str, number: int, way: str) -> tuple[str, float]:
    """Makes one push that triggers the coordinator's fault point."""
    before = cluster.fired(COORDINATOR)
    oid, pack = commit(ZERO, f"{way} {number} {time.time_ns()}\n")
    client = cluster.client(COORDINATOR, repository)
    done = client.push(f"refs/heads/fault-{number}", ZERO, oid, pack)
    client.close()
    assert done.fate is Fate.UNKNOWN, done
    watched = _watch(cluster, repository, done)
    assert cluster.fired(COORDINATOR) == before + 1, f"{way} did not fire"
    return watched


def _watch(cluster: Lab, repository: str, done: Pushed) -> tuple[str, float]:
    other = 2 + (hash(done.new) & 1)
    seen = int(cluster.local(other, f"/repos/{repository}")["version"]) - 1
    txn = ""
    give_up_at = time.monotonic() + SETTLED_TIMEOUT_S
    while time.monotonic() < give_up_at:
        if not txn:
            page = cluster.local(
                other, f"/repos/{repository}/history?since={max(seen, 0)}&limit=200"
            )
            for change in page.get("changes", []):
                for request in change["requests"]:
                    if any(update["new"] == done.new for update in request["updates"]):
                        txn = request["transaction_id"]
        outcome = cluster.local(other, f"/transactions/{txn}").get("outcome") if txn else None
        if txn and outcome in CERTAIN:
            return str(outcome), time.monotonic() - done.ended_at
        time.sleep(0.02)
    raise AssertionError(f"not settled after {SETTLED_TIMEOUT_S} s: {done}")


def _at_random(
    cluster: Lab, repository: str, number: int, chance: random.Random
) -> Iterator[tuple[str, float]]:
    """Kills the coordinator during pushes.
    Yields the outcome and time of the push left in doubt, if there is one."""
    places = {node: cluster.target(node) for node in (1, 2, 3)}
    doubts = Doubts([places[2], places[3]], repository, places[COORDINATOR].id)

    def told(pushed: Pushed) -> None:
        if pushed.fate is Fate.UNKNOWN:
            doubts.add(pushed)

    def lane(node: int) -> Lane:
        client = Client(places[node].id, places[node].url, repository, 10.0)
        return Lane([client], f"random-{number}-{node}", 0.0 if node == COORDINATOR else 0.05, told)

    lanes = [lane(COORDINATOR), lane(2)]
    for thread in (*lanes, doubts):
        thread.start()
    wait(lambda: all(each.acknowledged() for each in lanes), 20, "pushes get through")
    time.sleep(0.2 + chance.random() * 0.3)
    cluster.kill(COORDINATOR)
    lanes[0].end()
    wait(lambda: not lanes[0].is_alive(), 20, "the last push ends")
    wait(
        lambda: all(doubt.settled_at for doubt in doubts.all()), SETTLED_TIMEOUT_S, "settled", 0.02
    )
    lanes[1].stop()
    found = doubts.close(False)
    for doubt in found:
        assert doubt.seconds is not None
        yield doubt.outcome, doubt.seconds


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description="How long a push stays in doubt when its coordinator is killed."
    )
    parser.add_argument("--kills", type=int, default=102)
    parser.add_argument("--minutes", type=float, default=60, help="no kill begins later than this")
    parser.add_argument("--broker", default="direct")
    parser.add_argument("--json", action="store_true")
    return parser.parse_args()


if __name__ == "__main__":
    raise SystemExit(main())
