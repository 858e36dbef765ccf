"""What a push costs in Python calls. Times depend on what else the machine does; this number does not.

A cluster of three runs with ``bench/counting`` on its ``PYTHONPATH``, and reports its counters before and after each load: one
client that pushes alone; 32 clients at once, each to a repository of its own; 32 clients, each to a branch of the same one. The
clients are stock git and push to node 1, the coordinator; nodes 2 and 3 are voters. Each client has pushed once before.

Nodes also do periodic work, and on a slow machine more of it falls into each push. So these nodes send few heartbeats, and
their idle rate is subtracted for the duration of a load. An idle node is measured in a cluster with the usual settings.

Counts do not show what runs in C or in other processes (SQLite, git, the broker). So the processor time of all servers is
printed, too. It comes from a cluster without counters, since they make a node about three times slower. For the same
reason the batches of a counted crowd are larger than real ones: compare its figures with each other only.

    .venv/bin/python -m bench.calls [--clients 32] [--broker auto] [--json] [--compare FILE]

``--clients 0`` leaves the crowds out. ``--compare`` takes what ``--json`` printed, and lists the functions that grew most.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from signal import SIGUSR2
from unittest.mock import patch

import psutil

from bench.call_table import Counts, elsewhere, growth, mix, table
from node.command.cluster.selfcheck import git_environment, run_git
from node.command.local.docker import IMAGE
from node.command.output import CommandError
from tests.support.cluster.lab import Lab, lab, machine
from tests.support.waiting import wait

COUNTING = Path(__file__).parent / "counting"
ALONE = "alone"
ROLES = ("coordinator", "voter")

QUIET = {"GITQUORUM_HEARTBEAT_S": "5", "GITQUORUM_SUSPECT_AFTER_S": "15", "GITQUORUM_PREPARE_TIMEOUT_S": "20"}
"""Settings that reduce heartbeats, their follow-up requests and retransmissions, which depend on time and not on pushes."""

PUSHES, CROWD_PUSHES = 40, 20
"""The number of pushes per client, alone and in a crowd."""
TRIES = 5
REST_S = 6.0
FALLING_IDLE_S, IDLE_S = 13.0, 18.5
"""Heartbeats become rare after ten seconds. Then whole periods of them are counted."""
SETTLE_S = 1.5
"""The deferred work of a push finishes within a second."""
LISTED = 15

Look = Callable[[], Counts]
"""Returns the cumulative counters of the whole cluster."""


def main() -> int:
    options = _options()
    calls = count_calls(options.broker, options.clients)
    idle = idle_calls(options.broker)
    spent_ms = processor_ms(options.broker, options.clients)
    if options.json:
        result = {"calls": calls, "idle": idle, "processor_ms": spent_ms, **machine()}
        sys.stdout.write(json.dumps(result, indent=1) + "\n")
        return 0
    before = json.loads(options.compare.read_text())["calls"] if options.compare else {}
    lines = [*table(calls), "", f"an idle node: {idle['voter']:,} calls a second"]
    lines.append("processor time of all servers for one push: " + ", ".join(f"{load} {ms} ms" for load, ms in spent_ms.items()))
    for role, loads in calls.items():
        lines.append(f"elsewhere, {role}: {_listed(elsewhere(loads[ALONE]))}")
        if before:
            lines.append(f"grown most, {role}: {_listed(growth(before[role][ALONE], loads[ALONE]))}")
    sys.stdout.write("\n".join(lines) + "\n")
    return 0


def count_calls(broker: str, clients: int = 0, image: str = IMAGE) -> dict[str, dict[str, Counts]]:
    """The calls of one push, by role and load."""
    with patch.dict(os.environ, QUIET, PYTHONPATH=_path()), lab(broker, image=image) as cluster:
        seen = measure(cluster, partial(told, cluster), clients)
    return {role: {load: _of(role, counts) for load, counts in seen.items()} for role in ROLES}


def idle_calls(broker: str, image: str = IMAGE) -> dict[str, int]:
    """Returns an idle node's calls per second, by role."""
    with patch.dict(os.environ, PYTHONPATH=_path()), lab(broker, image=image, access="tokens") as cluster:
        time.sleep(FALLING_IDLE_S)
        seconds, calls = spent(partial(told, cluster), partial(time.sleep, IDLE_S))
    return {role: round(_of(role, calls).total() / seconds) for role in ROLES}


def processor_ms(broker: str, clients: int) -> dict[str, float]:
    """Returns the CPU time per push of all servers and their children, by load. A broker in Docker is not included."""
    with patch.dict(os.environ, QUIET), lab(broker) as cluster:
        servers = psutil.Process().children()
        seen = measure(cluster, lambda: Counter(s=sum(sum(server.cpu_times()[:4]) for server in servers)), clients)
    return {load: round(spent["s"] * 1000, 1) for load, spent in seen.items()}


class Client:
    """Pushes one small commit after the other to a branch of its own. No two clients push the same objects."""

    def __init__(self, folder: Path, url: str, repository: str, branch: str) -> None:
        """``folder`` is a git repository or an empty folder, and may be shared between clients."""
        self._folder, self._url, self._ref = folder, f"{url}/{repository}.git", f"refs/heads/{branch}"
        own = f"refs/clients/{repository}/{branch}"
        stream = []
        for number in range(1 + PUSHES):
            text = f"{own} {number}\n"
            stream.append(f"commit {own}\ncommitter bench <bench@gitquorum.invalid> 0 +0000\ndata 0\n")
            stream.append(f"M 644 inline file.txt\ndata {len(text)}\n{text}\n")
        run_git(folder, "init")
        command, environment = ["git", "fast-import", "--quiet"], git_environment(folder)
        subprocess.run(command, cwd=folder, env=environment, input="".join(stream).encode(), check=True)
        self._commits = iter(run_git(folder, "rev-list", "--reverse", own).stdout.split())

    def push(self, count: int) -> None:
        for commit in islice(self._commits, count):
            for left in reversed(range(TRIES)):
                try:
                    run_git(self._folder, "push", self._url, f"{commit}:{self._ref}")
                    break
                except CommandError as error:  # a crowd on a busy machine is refused now and then
                    if not left:
                        raise
                    sys.stderr.write(f"pushed again: {error}\n")
                    time.sleep(1)


def measure(cluster: Lab, look: Look, clients: int) -> dict[str, Counts]:
    """What one push costs, by load."""
    url = cluster.node(1).url
    with tempfile.TemporaryDirectory(prefix="gitquorum-calls-") as name:
        folder = Path(name)
        seconds, calls = spent(look, partial(time.sleep, REST_S))
        rest = mix((1 / seconds, calls))
        seen = {ALONE: cost(look, [Client(folder, url, cluster.create("bench/alone"), "main")], PUSHES, rest)}
        if clients:
            own = [Client(folder, url, cluster.create(f"bench/own-{number}"), "main") for number in range(clients)]
            seen[f"{clients} repos"] = cost(look, own, CROWD_PUSHES, rest)
            shared = cluster.create("bench/shared")
            branches = [Client(folder, url, shared, f"branch-{number}") for number in range(clients)]
            seen[f"{clients} branches"] = cost(look, branches, CROWD_PUSHES, rest)
    return seen


def cost(look: Look, clients: Sequence[Client], pushes: int, rest: Counts) -> Counts:
    """Returns the cost of one push while all clients push at once. ``rest`` is the idle cost per second."""
    with ThreadPoolExecutor(len(clients)) as pool:

        def push(count: int) -> None:
            list(pool.map(partial(Client.push, count=count), clients))

        spent(look, partial(push, 1))
        seconds, calls = spent(look, partial(push, pushes))
    total = pushes * len(clients)
    return mix((1 / total, calls), (-seconds / total, rest))


def spent(look: Look, work: Callable[[], object]) -> tuple[float, Counts]:
    """The seconds that ``work`` took, and what it added to the counters."""
    before, began = look(), time.monotonic()
    work()
    time.sleep(SETTLE_S)
    after = look()
    return time.monotonic() - began, mix((1, after), (-1, before))


def told(cluster: Lab) -> Counts:
    """Returns the calls of node 1 and the mean of nodes 2 and 3, with each function's name prefixed by the role."""
    files = [node.folder / "calls.json" for node in cluster.nodes]  # a node is started in its folder
    for number, file in enumerate(files, start=1):
        file.unlink(missing_ok=True)
        cluster.signal(number, SIGUSR2)
    wait(lambda: all(file.exists() for file in files), 10, "every node has told its calls")
    first, second, third = (json.loads(file.read_text()) for file in files)
    voters = mix((0.5, second), (0.5, third))
    return Counter(
        {f"coordinator {name}": times for name, times in first.items()} | {f"voter {name}": voters[name] for name in voters}
    )


def _path() -> str:
    return os.pathsep.join(filter(None, (str(COUNTING), os.environ.get("PYTHONPATH"))))


def _of(role: str, counts: Counts) -> Counts:
    return Counter({name.removeprefix(f"{role} "): times for name, times in counts.items() if name.startswith(f"{role} ")})


def _listed(counts: Counts) -> str:
    return ", ".join(f"{name} {times:.0f}" for name, times in counts.most_common(LISTED) if times >= 0.5)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Python calls of a small push, on its coordinator and on a voter.")
    parser.add_argument("--clients", type=int, default=32, help="how many push at once, after one has pushed alone; 0: none")
    parser.add_argument("--broker", default="auto")
    parser.add_argument("--json", action="store_true", help="every function's calls, for --compare")
    parser.add_argument("--compare", type=Path, metavar="FILE", help="what --json printed at another commit")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
