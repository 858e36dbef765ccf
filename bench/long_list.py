"""``python -m bench.long_list``: operates a cluster with a long list of repositories while clients
push.

One of four nodes loses its disk and rejoins, and another is drained. Every node must stay below
250 MiB. Names without content have the three remaining nodes as their first voters, so the drain
does not move them.
"""

import argparse
import asyncio
import json
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from itertools import count, cycle, takewhile
from multiprocessing import get_context
from pathlib import Path
from threading import Event

from bench.placement import PATIENCE_S, node_mib, settle
from node.cli.client import nodes
from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.diagnose.drill.push import ZERO, Fate, Pushed, commit
from node.cluster.voter_choice import Candidate, place
from node.config import Config
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from tests.support.cluster.idle_repositories import Idlers, keys_of, list_idlers, name_of
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine
from tests.support.waiting import wait

PEAK_MIB_MAX = 250
STEADY = 1
LOST = 2
DRAINED = 4
PER_CHANGE = 40
"""With this many entries in each change, a snapshot of a long list is shorter than its history, as
it is in a real cluster."""
NAMES_PER_S_MIN = 500
"""A node gets more time for a list that it could not handle in ``PATIENCE_S`` at this rate."""


def rejoin(options: argparse.Namespace) -> dict[str, object]:
    patience_s = max(PATIENCE_S, options.names / NAMES_PER_S_MIN)
    with lab(nodes=4) as cluster, keeping_logs(cluster):
        _tell("adding names and repositories")
        everyone = [NodeId(node.id) for node in cluster.nodes]
        models = dict[VoterSet, str]()
        for name in (f"bench/model-{number}" for number in count()):
            voters = placed_on(name, everyone)
            if voters not in models:
                models[voters] = cluster.create(name)
            if len(models) == len(everyone):
                break
        write = partial(
            add_repositories, options.names, options.repositories, models, commit(ZERO, "idle\n")
        )
        while_stopped(cluster, write, patience_s)
        settle(cluster)
        names = [name_of(number) for number in range(min(20, options.repositories))]
        pushed = list[tuple[str, Pushed]]()
        figures: dict[str, object] = {"names": options.names, "with_content": options.repositories}
        peaks = [node_mib(cluster, LOST)]

        def lose_disk() -> None:
            cluster.kill(LOST)
            shutil.rmtree(cluster.node(LOST).data)
            cluster.start(LOST)
            wait(
                lambda: _logged(cluster, LOST, "all repositories restored"),
                patience_s,
                "the node has rejoined",
                1.0,
            )
            _wait_for_list(cluster.node(LOST).url, patience_s)

        def drain() -> None:
            nodes.update(cluster.node(STEADY).url, cluster.node(DRAINED).id, {"draining": True})
            settle(cluster)

        def push_until(ended: Event) -> None:
            for name in takewhile(lambda _: not ended.is_set(), cycle(names)):
                pushed.append((name, _try_push(cluster, STEADY, name)))

        for step in (lose_disk, drain):
            _tell(step.__name__)
            began_at = time.monotonic()
            ended = Event()
            with ThreadPoolExecutor(1) as pool:
                pushing = pool.submit(push_until, ended)
                try:
                    step()
                finally:
                    ended.set()
                pushing.result()
            figures[f"{step.__name__}_s"] = round(time.monotonic() - began_at, 1)
        missing = sum(
            cluster.lost(LOST, name, (each for to, each in pushed if to == name)) for name in names
        )
        copies = [len(list(node.data.glob("team-*/*.git"))) for node in cluster.nodes]
        peaks += [node_mib(cluster, number) for number in (1, 2, 3, 4)]
        fates = Counter(each.fate.value for _, each in pushed)
        figures |= {"pushes": fates, "lost": missing, "copies": copies, "peak_mib": peaks[1:]}
        figures["by_snapshot"] = _logged(cluster, LOST, "taking a snapshot")
        assert copies == [options.repositories] * 3 + [0], figures
        assert fates[Fate.ACKNOWLEDGED.value] > len(pushed) / 2, figures
        assert not missing, figures
        assert not any(_logged(cluster, number, "alarm") for number in (1, 2, 3, 4)), figures
        assert max(peaks) < PEAK_MIB_MAX, (peaks, figures)
        return figures


def placed_on(name: str, everyone: list[NodeId]) -> VoterSet:
    return VoterSet.of(place(name, map(Candidate, everyone), 3))


def add_repositories(
    names: int,
    repositories: int,
    models: dict[VoterSet, str],
    content: tuple[str, bytes],
    files: list[Path],
    file: Path,
) -> None:
    """Writes one node's share.
    ``models`` has a repository for each set of voters, whose entry the new entries copy."""
    configs = [Config.from_file(each) for each in files]
    config = Config.from_file(file)
    keys = keys_of(configs)
    everyone = [each.me for each in configs]
    placed = [placed_on(name_of(number), everyone) for number in range(repositories)]
    staying = VoterSet.of(node for number, node in enumerate(everyone, 1) if number != DRAINED)

    def like(number: int) -> str:
        return models[placed[number] if number < repositories else staying]

    asyncio.run(
        list_idlers(
            config, range(max(names, repositories)), like=like, per_change=PER_CHANGE, keys=keys
        )
    )
    for voters in (each for each in models if config.me in each.nodes):
        numbers = [number for number, each in enumerate(placed) if each == voters]
        asyncio.run(
            Idlers(voters, keys, content).add(config.data_dir, config.me, config.cluster, numbers)
        )


def while_stopped(
    cluster: Lab, write: Callable[[list[Path], Path], None], patience_s: float = PATIENCE_S
) -> None:
    """Stops the nodes, calls ``write`` with all configuration files and each node's own, and starts
    the nodes. A last creation gives the new history a certificate and a digest of its value."""
    for node in cluster.nodes:
        assert request(node.url, "GET", "/-/trash").ok
    processes.stop(cluster.nodes, PATIENCE_S)
    files = [node.config for node in cluster.nodes]
    with ProcessPoolExecutor(2, get_context("spawn")) as pool:
        list(pool.map(partial(write, files), files))
    _tell("starting the nodes")
    for node in cluster.nodes:
        processes.start(node)
    cluster.wait_well(patience_s)
    for node in cluster.nodes:
        _wait_for_list(node.url, patience_s)
    cluster.create("bench/last")


def _wait_for_list(url: str, patience_s: float) -> None:
    wait(
        lambda: request(url, "GET", "/-/trash", timeout_s=PATIENCE_S).ok,
        patience_s,
        "the node has the list",
        0.5,
    )


def _try_push(cluster: Lab, number: int, name: str) -> Pushed:
    time.sleep(0.1)
    word = str(time.time_ns())
    client = cluster.client(number, name)
    try:
        return client.push(f"refs/heads/{word}", ZERO, *commit(ZERO, word))
    finally:
        client.close()


def _tell(step: str) -> None:
    sys.stderr.write(f"{time.strftime('%T')} {step}\n")


def _logged(cluster: Lab, number: int, event: str) -> bool:
    return f'"{event}"' in cluster.node(number).log.read_text(errors="replace")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--names", type=int, default=100_000)
    parser.add_argument("--repositories", type=int, default=2000, help="how many have content")
    figures = rejoin(parser.parse_args())
    sys.stdout.write(json.dumps({**figures, **machine()}) + "\n")


if __name__ == "__main__":
    main()
