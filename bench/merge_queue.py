"""Measures the merge queue on three nodes: ``python -m bench.merge_queue``. It exits with 1 if a
goal is missed.

    land    Ten approved pull requests, which are behind a strict branch, are told to merge when
            ready. CI learns of candidates from a webhook, and builds them side by side.
    cost    The CPU time of one landing, for the nodes and their workers, with 10 entries in the
            queue and with 100.
    idle    The nodes' CPU time with many repositories and no entries. It needs --before, a checkout
            without the queue. The two programs take turns on the same data.
"""

import argparse
import json
import os
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench.long_list import add_repositories, placed_on, while_stopped
from bench.pulls.figures import Figure, ratio
from bench.pulls.nodes import await_idle, node_processes, total_cpu_s
from bench.pulls.seeds import AUTHOR, REVIEWER
from bench.pulls.servers import Repository, Source, on_nodes
from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.diagnose.drill.push import ZERO, commit
from node.protocol.model.ids import NodeId
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, tell
from tests.support.fakes.hooks import HttpReceiver
from tests.support.values.access import user
from tests.support.waiting import wait

PULLS = 10
BUILD_S = 2.0
LANDED_S_MAX = 20
LONG_QUEUE = 100
LANDINGS = 7
"""The cost is the median of so many, because the nodes' timers fall into some of them."""
COST_RATIO_MAX = 1.5
MORE_CPU_MAX = 0.5
"""In percent of one core, for each node."""
PATIENCE_S = 120.0

_ENABLE = """mutation($id: ID!) {
  enablePullRequestAutoMerge(input: {pullRequestId: $id, mergeMethod: SQUASH}) { clientMutationId }
}"""
_RULE = {
    "required_pull_request_reviews": {"required_approving_review_count": 1},
    "required_status_checks": {"strict": True, "contexts": ["ci"]},
    "enforce_admins": True,
    "restrictions": None,
}


def land() -> list[Figure]:
    with tempfile.TemporaryDirectory() as folder, HttpReceiver() as receiver:
        os.environ["GITQUORUM_HOOK_TARGETS"] = json.dumps([receiver.url])
        with lab(access="tokens") as cluster, keeping_logs(cluster):
            repository = _with_ready_pulls(cluster, Source(Path(folder), PULLS))
            hook = {"url": receiver.url, "content_type": "json"}
            repository.call("POST", "hooks", {"config": hook, "events": ["push"]})
            await_idle(cluster)
            asked_at = _ask_for_merges(cluster, repository)
            built = _build_until_landed(repository, receiver)
            seconds = time.monotonic() - asked_at
            landed = {
                each["merge_commit_sha"] for each in repository.call("GET", "pulls?state=all")
            }
    assert len(landed) == PULLS, landed
    assert landed <= set(built), "main has moved to a commit that has not passed"
    return [
        Figure(f"builds for {PULLS} pull requests", len(built), PULLS, ""),
        Figure("seconds from the last request", seconds, LANDED_S_MAX, f"builds of {BUILD_S:g} s"),
    ]


def _with_ready_pulls(cluster: Lab, source: Source) -> Repository:
    accounts = {AUTHOR: user(AUTHOR, admin=True), REVIEWER: user(REVIEWER)}
    assert request(cluster.node(1).url, "PATCH", "/access", body=accounts).ok
    repository = on_nodes(cluster, "queue")
    repository.push(source, "main", *source.branches)
    repository.call("PUT", f"collaborators/{REVIEWER}", {"permission": "push"})
    repository.call("PUT", "branches/main/protection", _RULE)
    for branch, head in source.tips.items():
        repository.approve(repository.open(branch), head)
        _report(repository, head)
    return repository


def _ask_for_merges(cluster: Lab, repository: Repository) -> float:
    """Returns the time at which the last request was sent."""
    sent_at = 0.0
    for pull in repository.call("GET", "pulls?direction=asc"):
        node = cluster.nodes[pull["number"] % len(cluster.nodes)]
        body = {"query": _ENABLE, "variables": {"id": pull["node_id"]}}
        headers = {"Authorization": f"token {AUTHOR}-all"}
        sent_at = time.monotonic()
        answer = request(node.url, "POST", "/api/graphql", body=body, headers=headers)
        assert answer.ok, answer
        assert "errors" not in answer.body, answer
    return sent_at


def _build_until_landed(repository: Repository, receiver: HttpReceiver) -> Sequence[str]:
    """Returns the commits that were built. One event may stand for several moves of ``main``."""

    def build(oid: str) -> None:
        time.sleep(BUILD_S)
        _report(repository, oid)

    builds: dict[str, Future[None]] = {}
    open_count = PULLS
    handled = 0
    ends_at = time.monotonic() + PATIENCE_S
    with ThreadPoolExecutor(4 * PULLS) as pool:
        while open_count:
            assert time.monotonic() < ends_at, f"{open_count} pull requests have not landed"
            time.sleep(0.02)
            for posted in receiver.posted[handled:]:
                handled += 1
                push = json.loads(posted.body)
                if push.get("ref") == "refs/heads/main":
                    open_count = len(repository.call("GET", "pulls"))
                elif push.get("deleted") is False and push["after"] not in builds:
                    builds[push["after"]] = pool.submit(build, push["after"])
    for each in builds.values():
        each.result()
    return list(builds)


def _report(repository: Repository, oid: str) -> None:
    repository.call("POST", f"statuses/{oid}", {"context": "ci", "state": "success"})


def cost() -> list[Figure]:
    """The queue is filled up again after each landing."""
    with (
        tempfile.TemporaryDirectory() as folder,
        lab(access="tokens") as cluster,
        keeping_logs(cluster),
    ):
        repository = _with_ready_pulls(cluster, Source(Path(folder), LONG_QUEUE + 2 * LANDINGS))
        asked = 0
        landed = 0
        medians_ms = []
        for length in (PULLS, LONG_QUEUE):
            samples_ms = []
            for _ in range(LANDINGS):
                while asked - landed < length:
                    asked += 1
                    _enqueue(repository, asked)
                landed += 1
                samples_ms.append(_landing_ms(cluster, repository, landed))
            medians_ms.append(statistics.median(samples_ms))
    short_ms, long_ms = medians_ms
    what = f"CPU of a landing, {LONG_QUEUE} entries to {PULLS}"
    return [ratio(what, long_ms, short_ms, COST_RATIO_MAX)]


def _enqueue(repository: Repository, number: int) -> None:
    repository.call("PUT", f"pulls/{number}/auto_merge", {"merge_method": "squash"})
    wait(lambda: repository.call("GET", f"pulls/{number}")["merge_queue_entry"], PATIENCE_S)


def _landing_ms(cluster: Lab, repository: Repository, number: int) -> float:
    await_idle(cluster)
    candidate = repository.call("GET", f"pulls/{number}")["merge_queue_entry"]["candidate"]["sha"]
    before_s = total_cpu_s(cluster)
    _report(repository, candidate)
    await_idle(cluster)
    used_s = total_cpu_s(cluster) - before_s
    assert repository.call("GET", f"pulls/{number}")["merge_commit_sha"] == candidate
    return 1000 * used_s


def idle(repositories: int, seconds: float, rounds: int, before: Path) -> list[Figure]:
    with lab(patience_s=PATIENCE_S) as cluster, keeping_logs(cluster):
        model = cluster.create("bench/model")
        voters = placed_on(model, [NodeId(node.id) for node in cluster.nodes])
        content = commit(ZERO, "idle\n")
        while_stopped(cluster, partial(add_repositories, 0, repositories, {voters: model}, content))
        ours = []
        theirs = []
        for _ in range(rounds):
            _restart(cluster, sys.executable)
            ours.append(_cpu_percent(cluster, seconds))
            _restart(cluster, str(before / ".venv/bin/python"))
            theirs.append(_cpu_percent(cluster, seconds))

    what = f"idle CPU, {repositories:,} repositories"
    more = statistics.median(ours) - statistics.median(theirs)
    detail = f"% of a core more for each node: {_listed(ours)} against {_listed(theirs)}"
    return [Figure(what, more, MORE_CPU_MAX, detail)]


def _restart(cluster: Lab, python: str) -> None:
    processes.stop(cluster.nodes, PATIENCE_S)
    for node in cluster.nodes:
        arguments = processes.node_command(node)[1:]
        processes.start(node, [python, *arguments, "--log", str(node.log)])
    cluster.wait_well(PATIENCE_S)
    await_idle(cluster)


def _cpu_percent(cluster: Lab, seconds: float) -> float:
    nodes = node_processes(cluster)

    def cpu_s() -> float:
        return statistics.mean(sum(node.cpu_times()[:4]) for node in nodes)

    before_s = cpu_s()
    time.sleep(seconds)
    return 100 * (cpu_s() - before_s) / seconds


def _listed(values: Sequence[float]) -> str:
    return ", ".join(f"{each:.2f}" for each in values)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("part", nargs="?", choices=("land", "cost", "idle"), default="land")
    parser.add_argument("--repositories", type=int, default=5000)
    parser.add_argument("--seconds", type=float, default=15, help="of each sample of CPU time")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--before", type=Path, help="a checkout with a .venv")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if min(options.repositories, options.seconds, options.rounds) < 1:
        parser.error("--repositories, --seconds and --rounds must be at least 1")
    if options.part == "idle" and not options.before:
        parser.error("the part idle needs --before")

    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if options.part == "land":
        figures = land()
    elif options.part == "cost":
        figures = cost()
    else:
        before = options.before.resolve()
        figures = idle(options.repositories, options.seconds, options.rounds, before)
    result = {"figures": [each._asdict() for each in figures], **machine()}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(machine())]))
    return 0 if all(each.is_met for each in figures) else 1


if __name__ == "__main__":
    sys.exit(main())
