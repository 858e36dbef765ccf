"""``python -m bench.long_list PART``: operates a cluster with a long list of repositories while clients push.

rejoin     one of four nodes is drained, and another loses its disk and rejoins. Reports each node's peak memory
upgrade    a cluster of 0.3.0 is upgraded, and all nodes are killed while the list moves to disk. Every name, former name
           and trashed repository must then resolve as before. ``--release`` is a checkout of 0.3.0 with its own ``.venv``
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
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path

from bench.placement import PATIENCE_S, create, node_mib, paced, push, settle, voters_of
from node.command.client import acting_with, get, request
from node.command.cluster import nodes
from node.command.credential_store import CredentialStore
from node.command.drill.push import ZERO, Pushed, commit
from node.command.local import processes
from node.command.local.home import Home
from node.config import Config
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.idle_repositories import SEED, list_idlers, seed
from tests.support.cluster.lab import Lab, lab, machine
from tests.support.waiting import wait

BUILDING, BUILT = "building the list index", "list index built"


def rejoin(options: argparse.Namespace) -> dict[str, object]:
    with lab(nodes=4) as cluster:
        seed(cluster)
        voters = voters_of(cluster, SEED)
        (drained,) = {1, 2, 3, 4} - set(voters)  # the idle entries name the other nodes, and have no copies to move
        steady, lost = voters[:2]
        names = create(cluster, options.repositories)
        for name in names:
            push(cluster, steady, name)
        _add_names(cluster, options.names, sys.executable)
        figures: dict[str, object] = {"names": options.names, "with_content": len(names)}
        pushed: list[tuple[str, Pushed]] = []

        def lose_disk() -> None:
            cluster.kill(lost)
            shutil.rmtree(cluster.node(lost).data)
            cluster.start(lost)
            wait(lambda: _logged(cluster, lost, "all repositories restored"), PATIENCE_S, "the node has rejoined", 1.0)

        def drain() -> None:
            nodes.update(cluster.node(steady).url, cluster.node(drained).id, {"draining": True})
            settle(cluster)

        for step in (drain, lose_disk):  # with four active nodes, the rebalancer would move most idle entries
            began_at, turns = time.monotonic(), cycle(names[:20])
            with ThreadPoolExecutor(1) as pool:
                running = pool.submit(step)
                while not running.done():
                    pushed.append((name := next(turns), _try_push(cluster, steady, name)))
                running.result()
            figures[f"{step.__name__}_s"] = round(time.monotonic() - began_at, 1)
            sys.stderr.write(f"{figures}\n")
        missing = sum(cluster.lost(lost, name, (each for to, each in pushed if to == name)) for name in names[:20])
        peaks = [node_mib(cluster, number) for number in (1, 2, 3, 4)]
        return figures | {"pushes": Counter(each.fate.value for _, each in pushed), "lost": missing, "peak_mib": peaks}


def upgrade(options: argparse.Namespace) -> dict[str, object]:
    old = str(options.release.resolve() / ".venv/bin/python")
    with ExitStack() as stack:
        home = Home(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-list-"))) / "state")
        stack.callback(_gitquorum, sys.executable, home, "down")
        _gitquorum(old, home, "up", "--nodes", "3", "--broker", "direct", "--base-port", str(free_port_range(3)))
        stack.enter_context(acting_with(CredentialStore(home)))
        cluster = Lab(home, home.load())
        seed(cluster)
        names, url = create(cluster, max(options.repositories, 3)), cluster.node(1).url
        for name in names[1::3]:
            assert request(url, "POST", f"/repos/{name}/rename", body={"to": f"{name}-renamed"}).ok
        for name in names[2::3]:
            assert request(url, "DELETE", f"/repos/{name}").ok
        _add_names(cluster, options.names, old)
        before, pushed = _answers(cluster, 1, names), list[Pushed]()
        for number in (1, 2, 3):
            processes.stop([cluster.node(number)], PATIENCE_S)
            pushed.append(paced(cluster, number % 3 + 1, names[0]))
            cluster.start(number)
            cluster.wait_well(PATIENCE_S)
        with ThreadPoolExecutor(2) as pool:
            pool.submit(_gitquorum, sys.executable, home, "upgrade", "finalize")
            killing = pool.submit(_kill_while_building, cluster)
            while not killing.done():
                pushed.append(_try_push(cluster, 1, names[0]))
            interrupted = killing.result()
        assert interrupted, "no node was killed while it built its index: use more --names"
        for number in (1, 2, 3):
            cluster.start(number)
        cluster.wait_well(PATIENCE_S)
        for number in (1, 2, 3):
            wait(lambda at=number: _logged(cluster, at, BUILT), PATIENCE_S, "the list is on disk", 0.5)  # type: ignore[misc]
            assert _answers(cluster, number, names) == before, f"node-{number} answers differently"
            assert not cluster.lost(number, names[0], pushed)
        figures = {"ids": len(before["ids"]), "in_trash": len(before["trash"]), "killed_while_building": interrupted}
        return figures | {"pushes": Counter(each.fate.value for each in pushed)}


def _kill_while_building(cluster: Lab) -> int:
    """Kills all nodes as soon as one has begun to build its index. Returns how many builds were interrupted."""
    wait(lambda: any(_logged(cluster, number, BUILDING) for number in (1, 2, 3)), PATIENCE_S, "a build begins", 0.01)
    for number in sorted((1, 2, 3), key=lambda number: not _logged(cluster, number, BUILDING)):
        cluster.kill(number)
    return sum(_logged(cluster, number, BUILDING) and not _logged(cluster, number, BUILT) for number in (1, 2, 3))


def _answers(cluster: Lab, number: int, names: list[str]) -> dict[str, list[object]]:
    """Returns every id with its name and state, the trash, and what each of ``names`` resolves to, through one node."""
    url, after = cluster.node(number).url, ""
    wait(lambda: request(url, "GET", "/-/trash", timeout_s=PATIENCE_S).ok, PATIENCE_S, "the node has the list", 0.5)
    found: dict[str, list[object]] = {"ids": [], "trash": get(url, "/-/trash?limit=1000").body["repositories"]}
    while after is not None:
        page = get(url, f"/-/copies?after={after}").body
        found["ids"] += [(each["id"], each["name"], each["state"]) for each in page["copies"]]
        after = page.get("next")
    answers = (request(url, "GET", f"/repos/{name}") for name in names)
    return found | {"names": [(each.status, each.body.get("repo_id")) for each in answers]}


def _add_names(cluster: Lab, count: int, python: str) -> None:
    """Adds idle entries to the journals, then starts the nodes with ``python``. A last creation certifies the new history."""
    for node in cluster.nodes:
        assert request(node.url, "GET", "/-/trash").ok
    processes.stop(cluster.nodes, PATIENCE_S)
    for node in cluster.nodes:
        asyncio.run(list_idlers(Config.from_file(node.config), range(count)))
    for node in cluster.nodes:
        processes.start(node, [python, *processes.node_command(node)[1:]])
    cluster.wait_well(PATIENCE_S)
    wait(lambda: all(request(node.url, "GET", "/-/trash").ok for node in cluster.nodes), PATIENCE_S, "the list is read", 0.5)
    cluster.create("bench/last")


def _try_push(cluster: Lab, number: int, name: str) -> Pushed:
    time.sleep(0.1)
    word, client = str(time.time_ns()), cluster.client(number, name)
    try:
        return client.push(f"refs/heads/{word}", ZERO, *commit(ZERO, word))
    finally:
        client.close()


def _logged(cluster: Lab, number: int, event: str) -> bool:
    return f'"{event}"' in cluster.node(number).log.read_text(errors="replace")


def _gitquorum(python: str, home: Home, *arguments: str) -> None:
    command = [python, "-P", "-m", "node", "-C", str(home.folder), *arguments]
    subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, timeout=PATIENCE_S, check=True)


def main() -> None:
    parts = {part.__name__: part for part in (rejoin, upgrade)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--names", type=int, default=100_000)
    parser.add_argument("--repositories", type=int, default=2000, help="how many repositories really exist")
    parser.add_argument("--release", type=Path)
    options = parser.parse_args()
    if options.part == "upgrade" and options.release is None:
        parser.error("upgrade needs --release")
    sys.stdout.write(json.dumps({**parts[options.part](options), **machine()}) + "\n")


if __name__ == "__main__":
    main()
