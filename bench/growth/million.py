"""One node with a million idle repositories: how long it takes to start, and how it serves pushes for an hour.

    .venv/bin/python -m bench.growth.million [--repositories 1000000] [--minutes 60]

A million repositories take 10 million files and folders, and 45 GB in ``TMPDIR``. Each push goes to a random repository, so
almost none is in memory. The scrub's first pass runs meanwhile. Finally the node is killed, and must still have every push.
"""

import argparse
import asyncio
import random
import time
from collections import Counter
from contextlib import closing

from bench.growth.curve import PUSH_TIMEOUT_S, on_disk, say
from bench.growth.idle import TIMEOUT_S, process_of, ready_s
from node.command.client import request
from node.command.drill.push import ZERO, Fate, Pushed, commit
from node.command.local import processes
from node.config import Config
from tests.support.cluster.idle_repositories import Idlers, list_idlers, name_of, seed
from tests.support.cluster.lab import Lab, lab, machine, spread, tell

PORTION = 50_000
PAUSE_S = 0.2
"""The pause between pushes."""
PARTS = 6
"""The run is reported in this many parts, so that a trend is visible."""


def main() -> int:
    parser = argparse.ArgumentParser(description="One node with very many idle repositories.")
    parser.add_argument("--repositories", type=int, default=1_000_000, help="(1000000)")
    parser.add_argument("--minutes", type=float, default=60.0, help="how long it serves pushes (60)")
    options = parser.parse_args()
    with lab(nodes=1) as cluster:  # removing the cluster takes minutes, so the result is printed first
        _fill(cluster, options.repositories)
        starts = {"first_start_s": ready_s(cluster), "first_stop_s": _stop_s(cluster), "start_s": ready_s(cluster)}
        say(str(starts))
        assert request(cluster.node(1).url, "POST", "/scrub").ok
        pushed: list[tuple[str, Pushed]] = []
        parts = [_serve(cluster, options.repositories, options.minutes * 60 / PARTS, pushed) for _ in range(PARTS)]
        starts["stop_s"] = _stop_s(cluster)
        starts["start_after_the_pushes_s"] = ready_s(cluster)
        cluster.kill(1)
        starts["start_after_kill_s"] = ready_s(cluster)
        fates, lost = Counter(each.fate.value for _, each in pushed), sum(_lost(cluster, *each) for each in pushed)
        journal_mb = round(on_disk(cluster.node(1).data / ".journal")[1] / 1e6)
        tell(
            {**vars(options), **starts, "parts": parts, **fates, "lost": lost, "journal_mb": journal_mb, **machine()}, True, ""
        )
    return int(lost > 0 or set(fates) != {Fate.ACKNOWLEDGED.value})


def _fill(cluster: Lab, count: int) -> None:
    config = Config.from_file(cluster.node(1).config)
    idlers, began = Idlers(config.voters), time.monotonic()
    seed(cluster)
    processes.stop(cluster.nodes, TIMEOUT_S)
    for first in range(0, count, PORTION):
        numbers = range(first, min(first + PORTION, count))
        asyncio.run(idlers.add(config.data_dir, config.me, config.cluster, numbers))
        asyncio.run(list_idlers(config, numbers))
        say(f"{numbers.stop:,} repositories after {time.monotonic() - began:.0f} s")


def _stop_s(cluster: Lab) -> float:
    began = time.monotonic()
    processes.stop(cluster.nodes, TIMEOUT_S)
    return time.monotonic() - began


def _serve(cluster: Lab, count: int, seconds: float, pushed: list[tuple[str, Pushed]]) -> dict[str, object]:
    first, end_at = len(pushed), time.monotonic() + seconds
    while time.monotonic() < end_at:
        name, branch = name_of(random.randrange(count)), f"refs/heads/{len(pushed)}"
        with closing(cluster.client(1, name, PUSH_TIMEOUT_S)) as client:
            pushed.append((name, client.push(branch, ZERO, *commit(ZERO, branch))))
        time.sleep(PAUSE_S)
    took_ms = [each.took_s * 1000 for _, each in pushed[first:]]
    part = {"pushes": len(took_ms), "ms": spread(took_ms), "memory_mb": round(process_of(cluster, 1).memory_info().rss / 1e6)}
    say(str(part))
    return part


def _lost(cluster: Lab, name: str, pushed: Pushed) -> bool:
    refs = cluster.local(1, f"/repos/{name}/refs").get("refs", ())
    return pushed.fate is Fate.ACKNOWLEDGED and pushed.new not in {ref["oid"] for ref in refs}


if __name__ == "__main__":
    raise SystemExit(main())
