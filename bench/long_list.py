"""``python -m bench.long_list PART``: operates a cluster with a long list of repositories while
clients push.

rejoin     one of four nodes loses its disk and rejoins, and another is drained. Every node must
           stay below 250 MiB. Names without content have the three remaining nodes as their first
           voters, so the drain does not move them
upgrade    a cluster of 0.3.0 is upgraded, and all nodes are killed while the list moves to disk.
           Every name, former name and trashed repository must then resolve as before.
           ``--release`` is a checkout of 0.3.0 with its own ``.venv``
"""

import argparse
import asyncio
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, cycle, takewhile
from multiprocessing import get_context
from pathlib import Path
from threading import Event

from bench.placement import PATIENCE_S, create, node_mib, paced, settle
from node.client.rest import acting_with, get, request
from node.command.cluster import nodes
from node.command.credential_store import CredentialStore
from node.config import Config
from node.deploy.local import processes
from node.deploy.local.home import Home
from node.diagnose.drill.push import ZERO, Fate, Pushed, commit
from node.placement.voter_choice import Candidate, place
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.idle_repositories import Idlers, keys_of, list_idlers, name_of, seed
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine
from tests.support.waiting import wait

BUILDING = "building the list index"
BUILT = "list index built"
PEAK_MIB_MAX = 250
STEADY = 1
LOST = 2
DRAINED = 4
PER_CHANGE = 40
"""With this many entries in each change, a snapshot of a long list is shorter than its history, as
it is in a real cluster."""
REPOSITORIES = {"rejoin": 2000, "upgrade": 150}


def rejoin(options: argparse.Namespace) -> dict[str, object]:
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
        while_stopped(cluster, sys.executable, write)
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
                PATIENCE_S,
                "the node has rejoined",
                1.0,
            )

        def drain() -> None:
            nodes.update(cluster.node(STEADY).url, cluster.node(DRAINED).id, {"draining": True})
            settle(cluster)

        def push_until(ended: Event) -> None:
            for name in takewhile(lambda _: not ended.is_set(), cycle(names)):
                pushed.append((name, try_push(cluster, STEADY, name)))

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


def _add_names(names: int, _: list[Path], file: Path) -> None:
    asyncio.run(list_idlers(Config.from_file(file), range(names)))


def python_of(release: Path) -> str:
    return str(release.resolve() / ".venv/bin/python")


@contextmanager
def released_cluster(release: Path, nodes: int = 3) -> Iterator[Lab]:
    """Yields a new cluster of an earlier release, and stops it afterwards.
    Requests in the block are made as an operator."""
    with ExitStack() as stack:
        home = Home(
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-list-")))
            / "state"
        )
        stack.callback(gitquorum, sys.executable, home, "down")
        ports = str(free_port_range(3))
        gitquorum(
            python_of(release),
            home,
            "up",
            "--nodes",
            str(nodes),
            "--broker",
            "direct",
            "--base-port",
            ports,
        )
        stack.enter_context(acting_with(CredentialStore(home)))
        yield Lab(home, home.load())


def upgrade(options: argparse.Namespace) -> dict[str, object]:
    old = python_of(options.release)
    with ExitStack() as stack:
        cluster = stack.enter_context(released_cluster(options.release))
        stack.enter_context(keeping_logs(cluster))
        seed(cluster)
        names = create(cluster, max(options.repositories, 3))
        url = cluster.node(1).url
        for name in names[1::3]:
            assert request(url, "POST", f"/repos/{name}/rename", body={"to": f"{name}-renamed"}).ok
        for name in names[2::3]:
            assert request(url, "DELETE", f"/repos/{name}").ok
        _tell("adding names")
        while_stopped(cluster, old, partial(_add_names, options.names))
        renamed = [f"{name}-renamed" for name in names[1::3]]
        before = _answers(cluster, 1, names + renamed)
        pushed = list[Pushed]()
        assert len(before["ids"]) > options.names + len(names)
        assert len(before["trash"]) == len(names[2::3])
        assert (
            before["names"][1 : len(names) : 3]
            == before["names"][len(names) :]
            == [(200, name) for name in renamed]
        )
        _tell("upgrading")
        running = [1, 2, 3]
        ended = Event()

        def push_until_ended(client: int) -> None:
            while not ended.is_set():
                pushed.append(try_push(cluster, running[client], names[0]))

        with ThreadPoolExecutor(3) as pool:
            clients = [pool.submit(push_until_ended, client) for client in (0, -1)]
            try:
                for number in (1, 2, 3):
                    running.remove(number)
                    processes.stop([cluster.node(number)], PATIENCE_S)
                    pushed.append(paced(cluster, running[0], names[0]))
                    cluster.start(number)
                    cluster.wait_well(PATIENCE_S)
                    running.append(number)
                pool.submit(gitquorum, sys.executable, cluster.home, "upgrade", "finalize")
                interrupted = _kill_while_building(cluster)
            finally:
                ended.set()
            for client in clients:
                client.result()
        assert interrupted, "no node was killed while it built its index: use more --names"
        _tell("starting the killed nodes, and comparing their answers")
        for number in (1, 2, 3):
            cluster.start(number)
        cluster.wait_well(PATIENCE_S)
        for number in (1, 2, 3):
            wait(
                lambda at=number: _logged(cluster, at, BUILT),
                PATIENCE_S,
                "the list is on disk",
                0.5,
            )  # type: ignore[misc]
            assert _answers(cluster, number, names + renamed) == before, (
                f"node-{number} answers differently"
            )
            assert not cluster.lost(number, names[0], pushed)
        figures = {
            "ids": len(before["ids"]),
            "in_trash": len(before["trash"]),
            "killed_while_building": interrupted,
        }
        return figures | {"pushes": Counter(each.fate.value for each in pushed)}


def _kill_while_building(cluster: Lab) -> int:
    """Kills all nodes as soon as one has begun to build its index.
    Returns how many builds were interrupted."""
    wait(
        lambda: any(_logged(cluster, number, BUILDING) for number in (1, 2, 3)),
        PATIENCE_S,
        "a build begins",
        0.01,
    )
    for number in sorted((1, 2, 3), key=lambda number: not _logged(cluster, number, BUILDING)):
        cluster.kill(number)
    return sum(
        _logged(cluster, number, BUILDING) and not _logged(cluster, number, BUILT)
        for number in (1, 2, 3)
    )


def _answers(cluster: Lab, number: int, names: list[str]) -> dict[str, list[object]]:
    """Returns every id with its name and state, the trash, and what each of ``names`` resolves to,
    through one node."""
    url = cluster.node(number).url
    after = ""
    _wait_for_list(url)
    found: dict[str, list[object]] = {
        "ids": [],
        "trash": get(url, "/-/trash?limit=1000").body["repositories"],
    }
    while after is not None:
        page = get(url, f"/-/copies?after={after}").body
        found["ids"] += [(each["id"], each["name"], each["state"]) for each in page["copies"]]
        after = page.get("next")
    answers = (request(url, "GET", f"/repos/{name}") for name in names)
    return found | {"names": [(each.status, each.body.get("repo_id")) for each in answers]}


def while_stopped(cluster: Lab, python: str, write: Callable[[list[Path], Path], None]) -> None:
    """Stops the nodes, calls ``write`` with all configuration files and each node's own, and starts
    the nodes with ``python``. A last creation gives the new history a certificate and a digest of
    its value."""
    for node in cluster.nodes:
        assert request(node.url, "GET", "/-/trash").ok
    processes.stop(cluster.nodes, PATIENCE_S)
    files = [node.config for node in cluster.nodes]
    with ProcessPoolExecutor(2, get_context("spawn")) as pool:
        list(pool.map(partial(write, files), files))
    _tell("starting the nodes")
    for node in cluster.nodes:
        processes.start(node, [python, *processes.node_command(node)[1:]])
    cluster.wait_well(PATIENCE_S)
    for node in cluster.nodes:
        _wait_for_list(node.url)
    cluster.create("bench/last")


def _wait_for_list(url: str) -> None:
    wait(
        lambda: request(url, "GET", "/-/trash", timeout_s=PATIENCE_S).ok,
        PATIENCE_S,
        "the node has the list",
        0.5,
    )


def try_push(cluster: Lab, number: int, name: str) -> Pushed:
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


def gitquorum(python: str, home: Home, *arguments: str) -> None:
    command = [python, "-P", "-m", "node", "-C", str(home.folder), *arguments]
    subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=PATIENCE_S, check=True
    )


def main() -> None:
    parts = {part.__name__: part for part in (rejoin, upgrade)}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("part", choices=parts)
    parser.add_argument("--names", type=int, default=100_000)
    parser.add_argument(
        "--repositories",
        type=int,
        help=f"how many repositories have content; default: {REPOSITORIES}",
    )
    parser.add_argument("--release", type=Path)
    options = parser.parse_args()
    options.repositories = options.repositories or REPOSITORIES[options.part]
    if options.part == "upgrade" and options.release is None:
        parser.error("upgrade needs --release")
    sys.stdout.write(json.dumps({**parts[options.part](options), **machine()}) + "\n")


if __name__ == "__main__":
    main()
