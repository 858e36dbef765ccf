"""Measures stock git on a cluster that is slow or overloaded. Every machine is up, so no command
may fail.

Clients use the three nodes in turn, push to branches of their own, and never retry. Unless a case's
name says otherwise, six clients push four times each, while three list a ref eight times each. Each
case has a new cluster.

    disk-…, one-disk-…   every sync of all nodes, or of node 3, takes that long (needs a C compiler)
    stall-…              all disks, node 3's disk or node 3's process stop for 5 s, again and again,
                         with 1 s in between
    quarter-…            each node runs for a quarter of every period, and no two run at the same
                         time
    distance-300ms       the round trip between two nodes, and from the broker to nodes 2 and 3
    syncs-…              how many syncs a lone push waits for in a row: its extra time if each takes
                         200 ms

The exit status is 1 if a command failed on the cluster.

    .venv/bin/python -m bench.busy [CASE ...] [--broker direct] [--baseline] [--json]
"""

import argparse
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from threading import Event
from typing import Any
from unittest.mock import patch

from tests.support.cluster import slow_syncs
from tests.support.cluster.backend import http_backend
from tests.support.cluster.distance import apart
from tests.support.cluster.harness import NODES, git
from tests.support.cluster.lab import Lab, lab, machine, tell
from tests.support.cluster.people import Person

COMMAND_TIMEOUT_S = 240.0
STALL_S = 5.0
BETWEEN_STALLS_S = 1.0
COUNTED_SYNC_S = 0.2
TAGS = 5000
MB = 1_000_000

Job = Callable[[], object]
Fault = Callable[[Lab], AbstractContextManager[object]]


class Clients:
    """The git commands of one case on one server.
    ``create`` makes a repository, and returns its URL on each node."""

    def __init__(self, folder: Path, create: Callable[[str], list[str]]) -> None:
        self.seconds: dict[str, list[float]] = defaultdict(list)
        self.errors: dict[str, Counter[str]] = defaultdict(Counter)
        self.figures: dict[str, float] = {}
        self._source = folder
        self._create = create
        self._numbers = count()
        git("init", "--quiet", "--bare", str(folder), cwd=folder.parent)
        (self._main,) = self.commits(1)
        self.urls = self._repository()

    def commits(self, number: int, size: int = 200) -> list[str]:
        """Makes a branch whose commits each have ``size`` random bytes, and returns their IDs,
        oldest first."""
        branch = f"refs/heads/local-{next(self._numbers)}"
        head = (
            f"commit {branch}\ncommitter Ada <ada@example.org> 1700000000 +0000\ndata 0\n"
            f"M 644 inline file\ndata {size}\n"
        )
        stream = b"".join(head.encode() + random.randbytes(size) + b"\n" for _ in range(number))
        git("fast-import", "--quiet", cwd=self._source, stdin=stream)
        return git("rev-list", "--reverse", branch, cwd=self._source).out.split()

    def pushers(
        self, clients: int, pushes: int, size: int = 200, *, spread: bool = False, nodes: int = 3
    ) -> list[Job]:
        """Returns clients that use the first ``nodes`` nodes.
        With ``spread``, each has a repository of its own."""

        def push(client: int, commits: list[str], urls: list[str]) -> None:
            for turn, commit in enumerate(commits, client):
                self.run(
                    "push",
                    "push",
                    "--quiet",
                    urls[turn % len(urls)],
                    f"{commit}:refs/heads/client-{client}",
                )

        targets = [self._repository() if spread else self.urls for _ in range(clients)]
        return [
            partial(push, client, self.commits(pushes, size), urls[:nodes])
            for client, urls in enumerate(targets)
        ]

    def readers(self, clients: int, reads: int, *, nodes: int = 3) -> list[Job]:
        def read(client: int, urls: list[str]) -> None:
            for turn in range(client, client + reads):
                self.run("read", "ls-remote", urls[turn % len(urls)], "main")

        return [partial(read, client, self.urls[:nodes]) for client in range(clients)]

    def tagged(self, number: int) -> str:
        """Makes another local repository, so that only one client has to read its tags.
        Returns its path."""
        path = f"{self._source}-tags"
        git("clone", "--quiet", "--bare", ".", path, cwd=self._source)
        Path(path, "packed-refs").write_text(
            "".join(f"{self._main} refs/tags/v{each:05}\n" for each in range(number))
        )
        return path

    def run(self, kind: str, *arguments: str) -> None:
        """Runs and times one git command.
        Failures that differ only in URLs and numbers are counted together."""
        began = time.monotonic()
        try:
            ran = git(*arguments, cwd=self._source, ok=False, timeout_s=COMMAND_TIMEOUT_S)
            error = (ran.err or "failed") if ran.code else ""
        except subprocess.TimeoutExpired:
            error = "no answer"
        self.seconds[kind].append(time.monotonic() - began)
        if error:
            pattern = re.sub(r"http\S+|\b[0-9a-f-]{12,}\b|\d+", "#", " ".join(error.split()))
            self.errors[kind][pattern[:230]] += 1

    def result(self) -> dict[str, Any]:
        commands = {
            kind: {
                "count": len(seconds),
                "failed": self.errors[kind].total(),
                "median_s": round(median(seconds), 2),
                "worst_s": round(max(seconds), 2),
                "errors": dict(self.errors[kind].most_common(3)),
            }
            for kind, seconds in sorted(self.seconds.items())
        }
        return {"commands": commands, "figures": self.figures}

    def _repository(self) -> list[str]:
        urls = self._create(f"r{next(self._numbers)}")
        git("push", "--quiet", urls[0], f"{self._main}:refs/heads/main", cwd=self._source)
        return urls


# ---------------------------------------------------------------- workloads


def usual(clients: Clients, nodes: int = 3, size: int = 200) -> list[Job]:
    return clients.pushers(6, 4, size, nodes=nodes) + clients.readers(3, 8, nodes=nodes)


def many_tags(clients: Clients) -> list[Job]:
    """One client pushes the tags, while four push commits and three read."""
    pushed = Event()
    tagged = clients.tagged(TAGS)

    def push_tags() -> None:
        clients.run(
            "tags", "-C", tagged, "push", "--quiet", clients.urls[0], "refs/tags/*:refs/tags/*"
        )
        pushed.set()

    def poll(url: str) -> None:
        while not pushed.is_set():
            clients.run("read", "ls-remote", url, "main")

    return [
        push_tags,
        *clients.pushers(4, 12),
        *(partial(poll, url) for url in (clients.urls * 3)[:3]),
    ]


def count_syncs(clients: Clients, cluster: Lab, nodes: int, pause_s: float) -> None:
    """Compares the last five of eight pushes on fast and on slow disks."""
    commits = enumerate(clients.commits(16))

    def pushes(kind: str) -> float:
        for _, (turn, commit) in zip(range(8), commits, strict=False):
            clients.run(
                kind, "push", "--quiet", clients.urls[turn % nodes], f"{commit}:refs/heads/lone"
            )
            time.sleep(pause_s)
        return median(clients.seconds[kind][-5:])

    fast_s = pushes("push on fast disks")
    with slow_disks(COUNTED_SYNC_S)(cluster):
        clients.figures["syncs in a row"] = round((pushes("push") - fast_s) / COUNTED_SYNC_S, 1)


# ---------------------------------------------------------------- faults


def slow_disks(delay_s: float, numbers: Sequence[int] = NODES) -> Fault:
    @contextmanager
    def fault(cluster: Lab) -> Iterator[None]:
        with _delaying(cluster, numbers) as folders, slow_syncs.slowed(folders, delay_s):
            yield

    return fault


def stalled_disks(numbers: Sequence[int]) -> Fault:
    @contextmanager
    def fault(cluster: Lab) -> Iterator[None]:
        with (
            _delaying(cluster, numbers) as folders,
            _repeating(
                partial(slow_syncs.slowed, folders, slow_syncs.STALL_S), STALL_S, BETWEEN_STALLS_S
            ),
        ):
            yield

    return fault


def stalled_process(cluster: Lab) -> AbstractContextManager[None]:
    return _repeating(partial(_stopped, cluster, 3), STALL_S, BETWEEN_STALLS_S)


def quarter_time(period_s: float) -> Fault:
    @contextmanager
    def fault(cluster: Lab) -> Iterator[None]:
        with ExitStack() as stack:
            for number in NODES:
                stack.enter_context(
                    _repeating(partial(_stopped, cluster, number), 0.75 * period_s, 0.25 * period_s)
                )
                time.sleep(period_s / len(NODES))
            yield

    return fault


@contextmanager
def far_apart(cluster: Lab) -> Iterator[None]:
    with apart(cluster) as distance:
        distance.round_trip_s = 0.3
        yield


@contextmanager
def busy_cores() -> Iterator[None]:
    """Runs six endless loops on each core."""
    with ExitStack() as stack:
        for _ in range(6 * (os.cpu_count() or 1)):
            loop = stack.enter_context(
                subprocess.Popen(["sh", "-c", f"while kill -0 {os.getpid()}; do :; done"])
            )
            stack.callback(loop.kill)
        yield


@contextmanager
def _delaying(cluster: Lab, numbers: Sequence[int]) -> Iterator[list[Path]]:
    """Yields the folders of these nodes, and checks that the block delays a sync."""
    folders = [cluster.node(number).folder for number in numbers]
    yield folders
    assert slow_syncs.delayed(folders), "no sync was delayed"


@contextmanager
def _stopped(cluster: Lab, number: int) -> Iterator[None]:
    cluster.signal(number, signal.SIGSTOP)
    try:
        yield
    finally:
        cluster.signal(number, signal.SIGCONT)


@contextmanager
def _repeating(
    fault: Callable[[], AbstractContextManager[None]], on_s: float, off_s: float
) -> Iterator[None]:
    """Turns a fault on and off while the block runs, beginning with on.
    It keeps to the period, even if it is woken late."""
    ended = Event()

    def repeat(began: float) -> None:
        for turn in count():
            with fault():
                ended.wait(began + turn * (on_s + off_s) + on_s - time.monotonic())
            if ended.wait(began + (turn + 1) * (on_s + off_s) - time.monotonic()):
                return

    with ThreadPoolExecutor(1) as pool:
        repeating = pool.submit(repeat, time.monotonic())
        try:
            yield
        finally:
            ended.set()
        repeating.result()


# ---------------------------------------------------------------- cases


@dataclass(frozen=True)
class Load:
    """Clients that run at the same time.
    Without a fault of the cluster, the case also runs on the baseline."""

    jobs: Callable[[Clients], list[Job]] = usual
    fault: Fault | None = None
    beside: Callable[[], AbstractContextManager[None]] = nullcontext
    """Other work on the machine."""

    def __call__(self, clients: Clients, cluster: Lab | None) -> None:
        jobs = self.jobs(clients)
        with (
            self.fault(cluster) if self.fault and cluster else self.beside(),
            ThreadPoolExecutor(len(jobs)) as pool,
        ):
            for running in [pool.submit(job) for job in jobs]:
                running.result()


CASES: dict[str, Callable[[Clients, Lab], None]] = {
    **{f"disk-{ms}ms": Load(fault=slow_disks(ms / 1000)) for ms in (30, 100, 170, 300, 700, 1500)},
    "disk-300ms-2MB": Load(partial(usual, size=2 * MB), slow_disks(0.3)),
    "disk-300ms-30-repositories": Load(
        lambda clients: clients.pushers(30, 3, spread=True), slow_disks(0.3)
    ),
    "one-disk-5s-others": Load(partial(usual, nodes=2), slow_disks(5, [3])),
    "one-disk-5s-all": Load(fault=slow_disks(5, [3])),
    "stall-all-disks": Load(fault=stalled_disks(NODES)),
    "stall-one-disk": Load(fault=stalled_disks([3])),
    "stall-one-process": Load(fault=stalled_process),
    "quarter-100ms": Load(fault=quarter_time(0.1)),
    "quarter-1s": Load(fault=quarter_time(1)),
    "distance-300ms": Load(fault=far_apart),
    "busy-cores": Load(
        lambda clients: clients.pushers(16, 3) + clients.readers(4, 8), beside=busy_cores
    ),
    "16-pushers-2MB": Load(lambda clients: clients.pushers(16, 3, 2 * MB)),
    "100-pushers": Load(lambda clients: clients.pushers(100, 2)),
    "60-repositories": Load(lambda clients: clients.pushers(60, 3, spread=True)),
    "5000-tags": Load(many_tags),
    "syncs-one-node": partial(count_syncs, nodes=1, pause_s=3),
    "syncs-in-turn": partial(count_syncs, nodes=3, pause_s=3),
    "syncs-one-node-no-pause": partial(count_syncs, nodes=1, pause_s=0),
    "syncs-in-turn-no-pause": partial(count_syncs, nodes=3, pause_s=0),
}


def main() -> int:
    options = _options()
    cases = {}
    baselines = {}
    with tempfile.TemporaryDirectory(prefix="gitquorum-busy-") as scratch:
        folder = Path(scratch)
        folder.chmod(0o755)  # the baseline's web server runs as another user
        library = slow_syncs.build(folder)
        for name in dict.fromkeys(options.cases or CASES):
            cases[name] = _on_cluster(CASES[name], folder / name, options.broker, library)
            _report(name, cases[name], options.json)
            case = CASES[name]
            if options.baseline and isinstance(case, Load) and not case.fault:
                baselines[name] = _on_baseline(case, folder / f"{name}-baseline")
                _report("  git http-backend", baselines[name], options.json)
    failed = [
        name
        for name, seen in cases.items()
        if any(each["failed"] for each in seen["commands"].values())
    ]
    result = {
        "broker": options.broker,
        "failed": failed,
        "cases": cases,
        "baselines": baselines,
        **machine(),
    }
    tell(
        result,
        options.json,
        f"commands failed in: {', '.join(failed)}" if failed else "no command failed",
    )
    return int(bool(failed))


def _on_cluster(
    case: Callable[[Clients, Lab], None], folder: Path, broker: str, library: Path
) -> dict[str, Any]:
    with patch.dict(os.environ, LD_PRELOAD=str(library)), lab(broker, access="tokens") as cluster:
        token = Person.add(cluster, "bench").token

        def create(name: str) -> list[str]:
            name = cluster.create(f"bench/{name}")
            return [
                f"{node.url.replace('//', f'//bench:{token}@')}/{name}.git"
                for node in cluster.nodes
            ]

        clients = Clients(folder, create)
        case(clients, cluster)
        return clients.result()


def _on_baseline(case: Load, folder: Path) -> dict[str, Any]:
    with http_backend(folder, 32) as backend:
        clients = Clients(folder.with_suffix(".git"), lambda name: [backend.create(name)])
        case(clients, None)
        return clients.result()


def _report(name: str, seen: dict[str, Any], as_json: bool) -> None:
    """Prints a case as soon as it has ended."""
    parts = [
        (
            f"{kind}: {each['failed']} of {each['count']} failed, median {each['median_s']:.2f} s, "
            f"worst {each['worst_s']:.1f} s"
        )
        for kind, each in seen["commands"].items()
    ]
    figures = [f"{value} {what}" for what, value in seen["figures"].items()]
    lines = [f"{name:27} {'; '.join([*parts, *figures])}"]
    lines += [
        f"    {times} x {error}"
        for each in seen["commands"].values()
        for error, times in each["errors"].items()
    ]
    stream = sys.stderr if as_json else sys.stdout
    stream.write("\n".join(lines) + "\n")
    stream.flush()


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.busy", description="Stock git on a slow or overloaded cluster."
    )
    parser.add_argument(
        "cases", nargs="*", metavar="CASE", help=f"by default all of: {', '.join(CASES)}"
    )
    parser.add_argument("--broker", default="local", choices=("local", "direct"))
    parser.add_argument(
        "--baseline",
        action="store_true",
        help="also run the cases without a fault on one git http-backend",
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    unknown = [name for name in options.cases if name not in CASES]
    if unknown:
        parser.error(f"no such case: {', '.join(unknown)}")
    return options


if __name__ == "__main__":
    raise SystemExit(main())
