"""Measures edits and decisions with long lists of members and grants, and bursts of requests for
job tokens. Fails if a figure exceeds 1.5 times that of the shortest list, or if a request for a
token is refused.

One cluster has a group and a repository of each size, which are measured in interleaved rounds. An
edit changes one role. A read is the first request of a member after the edits, so its decision
finds nothing cached. In a burst, all requests are sent at once with one token of the repository's
admin, spread over the nodes.
"""

import argparse
import statistics
import sys
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Barrier
from typing import Any

from node.cli.client.records import portions
from node.cli.client.rest import request
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, tell
from tests.support.waiting import wait

TIMEOUT_S = 120.0
RATIO_MAX = 1.5
MEMBER = "person-0"


def _patch(cluster: Lab, patch: Mapping[str, Any]) -> None:
    answer = request(cluster.node(1).url, "PATCH", "/access", body=patch, timeout_s=TIMEOUT_S)
    assert answer.status == 200, answer
    assert answer.body["changed"], answer


def _is_written(cluster: Lab, patch: Mapping[str, Any]) -> bool:
    """A large write may miss its deadline on a busy machine.
    The caller repeats it then, as an operator would an import."""
    path = "/access?reuse_name=true"
    answer = request(cluster.node(1).url, "PATCH", path, body=patch, timeout_s=TIMEOUT_S)
    assert answer.status in (200, 202, 503), answer
    if answer.status != 200:
        sys.stderr.write(f"repeating a step of the set-up: {answer.reason}\n")
    return answer.status == 200


def _seed(cluster: Lab, sizes: list[int]) -> dict[str, str]:
    """Returns the headers of an account that is a member of all groups, and an admin of the
    repositories that they own."""
    people = [f"person-{number}" for number in range(max(sizes))]
    patch: dict[str, Any] = {name: {"kind": "user"} for name in people}
    for size in sizes:
        cluster.create(f"group-{size}/web")
        roles = dict.fromkeys(people[:size], "read")
        patch |= {
            f"group-{size}": {"kind": "group", "members": roles | {MEMBER: "admin"}},
            f"group-{size}/web": {"grants": roles},
        }
    for portion in portions(patch, {}):
        wait(partial(_is_written, cluster, portion), TIMEOUT_S, "the records are written", 1.0)
    made = request(
        cluster.node(1).url, "POST", "/tokens", body={"for": MEMBER, "name": "ci", "may": "all"}
    )
    return {"Authorization": f"Bearer {made.require('no token')['token']}"}


def _round(
    cluster: Lab, size: int, number: int, rounds: int, member: Mapping[str, str]
) -> dict[str, float]:
    group = f"group-{size}"
    change = {f"person-{1 + number * (size - 1) // rounds}": "write"}
    times = [time.monotonic()]
    for patch in ({group: {"members": change}}, {f"{group}/web": {"grants": change}}):
        _patch(cluster, patch)
        times.append(time.monotonic())
    request(cluster.node(1).url, "GET", f"/repos/{group}/web", headers=member).require(
        "the member cannot read"
    )
    times.append(time.monotonic())
    return {
        name: 1000 * (times[n + 1] - times[n])
        for n, name in enumerate(("member_ms", "grant_ms", "read_ms"))
    }


def _burst(
    cluster: Lab, repository: str, names: range, member: Mapping[str, str]
) -> tuple[list[int], float]:
    """Returns the status of each request, and the time until all were answered."""
    start = Barrier(len(names) + 1)

    def create(number: int) -> int:
        url = cluster.nodes[number % len(cluster.nodes)].url
        body = {"for": repository, "name": f"job-{number}", "minutes": 60}
        start.wait()
        return request(
            url, "POST", "/tokens", body=body, headers=member, timeout_s=TIMEOUT_S
        ).status

    with ThreadPoolExecutor(len(names)) as pool:
        statuses = pool.map(create, names)
        start.wait()
        began_at = time.monotonic()
        return list(statuses), time.monotonic() - began_at


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=[500, 50_000])
    parser.add_argument(
        "--rounds", type=int, default=50, help="must be less than the smallest size"
    )
    parser.add_argument("--parallel", type=int, default=500, help="requests for tokens in a burst")
    parser.add_argument("--bursts", type=int, default=20)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    sizes = sorted(options.sizes)
    parallel = options.parallel
    with lab(access="tokens") as cluster, keeping_logs(cluster):
        began_at = time.monotonic()
        member = _seed(cluster, sizes)
        seed_s = time.monotonic() - began_at
        rounds = [
            {size: _round(cluster, size, number, options.rounds, member) for size in sizes}
            for number in range(options.rounds)
        ]
        repository = f"group-{sizes[0]}/web"
        bursts = [
            _burst(cluster, repository, range(n * parallel, (n + 1) * parallel), member)
            for n in range(options.bursts)
        ]
    medians = {
        size: {
            name: round(statistics.median(each[size][name] for each in rounds), 1)
            for name in rounds[0][size]
        }
        for size in sizes
    }
    statuses = Counter(status for each, _ in bursts for status in each)
    figures = {
        "sizes": medians,
        "statuses": dict(statuses),
        "burst_s": [round(seconds, 1) for _, seconds in bursts],
    }
    figures |= {"seed_s": round(seed_s, 1), **machine()}
    tell(figures, options.json, "\n".join(f"{name} {value}" for name, value in figures.items()))
    if statuses.keys() - {201}:
        sys.exit("not every request for a token succeeded")
    missed = {
        name
        for each in medians.values()
        for name in each
        if each[name] > RATIO_MAX * medians[sizes[0]][name]
    }
    if missed:
        sys.exit(
            f"more than {RATIO_MAX} times the figure of the shortest list: "
            f"{', '.join(sorted(missed))}"
        )


if __name__ == "__main__":
    main()
