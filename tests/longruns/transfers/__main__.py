"""Checks large transfers with clients that misbehave: ``make test-transfers``.

Four nodes with TLS keep three copies. Clients download, clone, upload and push, through a voter and
through the node without a copy. A transfer that completes must be exact. Any other must fail
visibly, and store nothing. TMPDIR needs three times --mib, plus 2 GB.
"""

import argparse
import ssl
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass
from itertools import product, repeat
from pathlib import Path

import psutil

from node.cli.deploy.authority import CA
from node.cli.deploy.local import processes
from tests.longruns.transfers.client import Behavior, Client, Failed, Route
from tests.longruns.transfers.transfers import SIZE_BYTES, Branch, File
from tests.longruns.transfers.usage import descriptors
from tests.support.cluster.lab import keeping_logs, peak_mib
from tests.support.cluster.tls_cluster import TlsCluster, create_authority, tls_cluster
from tests.support.values.lfs import sha256_of_zeros
from tests.support.waiting import wait

NAME = "direct/transfers"
PHASES = ("huge", "crowd", "slowing", "tls", "disk")
"""The huge file comes first, because a process keeps the memory that it used for the crowd."""
SETTINGS = {"GITQUORUM_PUSHES_MAX": "32", "GITQUORUM_CORES": "2"}
"""No push waits for a slot, and the thread pools have the same size on every machine."""
CROWD = {"download": 20, "clone": 5, "upload": 3, "push": 2}
"""The clients for each behavior and route. The uploads are within an account's limit."""
THREADS_MAX = 100
"""Pools keep their idle threads. One thread for each of a node's 150 clients would exceed this."""
MEMORY_MB_MAX = 250
CROWD_MEMORY_MB_MAX = 400
"""About 1 MB for each client, above an idle node."""
CLEANUP_S = 90
"""A node keeps the response to a fetch for a minute."""
ARRIVAL_S = 0.03
MIB = 1024**2


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.longruns.transfers", description=__doc__)
    parser.add_argument("--only", nargs="+", choices=PHASES, default=PHASES)
    parser.add_argument("--mib", type=int, default=4096, help="the size of the huge file")
    options = parser.parse_args()
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="gitquorum-transfers-") as name:
        folder = Path(name)
        create_authority(folder)
        with tls_cluster(folder, SETTINGS, 4) as cluster, keeping_logs(cluster):
            run = TransferRun(cluster, ssl.create_default_context(cafile=folder / CA), options.mib)
            problems = 0
            for phase in (*options.only, "cleanup"):
                _say(f"{phase}, after {time.monotonic() - began:.0f} s")
                for problem in getattr(run, phase)():
                    problems += 1
                    _say(f"  WRONG: {problem}")
            if problems:
                raise SystemExit(f"{problems} checks failed")


@dataclass(frozen=True)
class Case:
    kind: str
    content: File | Branch
    route: Route
    behavior: Behavior

    @property
    def sends(self) -> bool:
        return self.kind in ("upload", "push")

    def run(self) -> None:
        client = Client(self.route, self.behavior)
        transfer = self.content.send if self.sends else self.content.receive
        try:
            transfer(client)
        except Failed:
            if self.behavior.must_complete or not client.fired.is_set():
                raise
        else:
            assert self.behavior.must_complete, "it completed"
            assert client.fired.is_set(), "its fault never fired"

    def __str__(self) -> str:
        return f"a {self.route.label} {self.kind} that {self.behavior.value}"


class TransferRun:
    """Each public method is a phase, and yields what is wrong."""

    def __init__(self, cluster: TlsCluster, context: ssl.SSLContext, mib: int) -> None:
        self._cluster = cluster
        self._mib = mib
        self._pids = cluster.pids
        tokens = {
            label: cluster.command("user", "add", label, "--admin")["token"]
            for label in ("direct", "forwarded")
        }
        cluster.command("repo", "create", NAME)
        voters, others = cluster.placement(NAME, tokens["direct"])
        self._voter = voters[0]
        self._direct = Route("direct", voters[0].port, NAME, tokens["direct"], context)
        self._forwarded = Route("forwarded", others[0].port, NAME, tokens["forwarded"], context)
        self._routes = (self._direct, self._forwarded)
        self._stored = {"download": File(), "clone": Branch()}
        for content in self._stored.values():
            content.send(Client(self._direct))
        self._descriptors = {
            pid: descriptors(pid, self._pids.values()) for pid in self._pids.values()
        }
        self._threads_peak = 0

    def crowd(self) -> Iterator[str]:
        behaviors = (
            Behavior.STALLS,
            Behavior.CRAWLS,
            Behavior.CLOSES,
            Behavior.RESETS,
            Behavior.STEADY,
        )
        yield from self._run(self._cases(behaviors, CROWD))
        _say(f"  peak memory: {self._peak_mb()} MB")
        if self._peak_mb() >= CROWD_MEMORY_MB_MAX:
            yield f"a node used {CROWD_MEMORY_MB_MAX} MB or more"

    def slowing(self) -> Iterator[str]:
        """A client begins to crawl when its pieces have reached their full size."""
        file = File(96 * MIB)
        file.send(Client(self._direct))
        clients = [Client(route, Behavior.CRAWLS, fault_at=32 * MIB) for route in self._routes]
        with futures.ThreadPoolExecutor() as pool:
            runs = [pool.submit(file.receive, client) for client in clients]
        for route, client, run in zip(self._routes, clients, runs, strict=True):
            if run.exception() or not client.fired.is_set():
                yield f"a {route.label} download that slows down: {run.exception()!r}"

    def tls(self) -> Iterator[str]:
        behaviors = (Behavior.UPDATES_KEYS, Behavior.FLIPS_RECORD)
        cases = self._cases(behaviors, dict.fromkeys(CROWD, 1))
        cases += self._cases([Behavior.FLIPS_CONTENT], {"upload": 1, "push": 1})
        yield from self._run(cases)

    def disk(self) -> Iterator[str]:
        """Flips a bit in a file that the node has already verified and served."""
        for at in (0, SIZE_BYTES // 2, SIZE_BYTES - 1):
            file = File()
            file.send(Client(self._direct))
            file.receive(Client(self._direct))
            path = self._voter.data / ".lfs" / file.sha256[:2] / file.sha256
            content = bytearray(path.read_bytes())
            content[at] ^= 1
            path.chmod(0o644)
            path.write_bytes(content)
            with suppress(Failed):
                file.receive(Client(self._direct))
            if not path.with_suffix(".damaged").exists():
                yield f"the node did not notice the flipped bit in byte {at}"
            wait(path.exists, 60, "the node has replaced the damaged file")
            file.receive(Client(self._direct))

    def huge(self) -> Iterator[str]:
        """The file passes through the node without a copy, and so through a voter too."""
        for pid in self._pids.values():
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
        path = f"info/lfs/objects/{sha256_of_zeros(self._mib)}"
        headers = {"Content-Length": self._mib * MIB}
        list(Client(self._forwarded).request("PUT", path, headers, repeat(bytes(MIB), self._mib)))
        size_bytes = 0
        for piece in Client(self._forwarded).request("GET", path, {}):
            assert piece == bytes(len(piece)), "the huge file has the wrong content"
            size_bytes += len(piece)
        assert size_bytes == self._mib * MIB
        _say(f"  peak memory with {self._mib} MiB: {self._peak_mb()} MB")
        if self._peak_mb() >= MEMORY_MB_MAX:
            yield f"a node used {MEMORY_MB_MAX} MB or more"

    def cleanup(self) -> Iterator[str]:
        with suppress(AssertionError):
            wait(lambda: not any(self._leftovers()), CLEANUP_S, pause_s=1)
        yield from self._leftovers()
        self._count_threads()
        _say(f"  most threads: {self._threads_peak}")
        if self._threads_peak > THREADS_MAX:
            yield f"a node had more than {THREADS_MAX} threads"
        # A stuck transfer thread shows in its descriptors. Any other prevents the stop.
        endings = processes.stop(self._cluster.nodes, timeout_s=20)
        yield from (f"{node} {how}" for node, how in endings.items() if how != "stopped")
        for node in self._cluster.nodes:
            if "Traceback" in node.log.read_text(errors="replace"):
                yield f"{node.id} logged a traceback"

    def _cases(self, behaviors: Sequence[Behavior], counts: Mapping[str, int]) -> list[Case]:
        new = {"upload": File, "push": Branch}
        return [
            Case(kind, self._stored.get(kind) or new[kind](), route, behavior)
            for behavior, kind, route in product(behaviors, counts, self._routes)
            for _ in range(counts[kind])
        ]

    def _run(self, cases: Sequence[Case]) -> Iterator[str]:
        with futures.ThreadPoolExecutor(len(cases)) as pool:
            runs = []
            for case in cases:
                runs.append(pool.submit(case.run))
                time.sleep(ARRIVAL_S)
            while futures.wait(runs, timeout=0.5).not_done:
                self._count_threads()

        completed = []
        for case, run in zip(cases, runs, strict=True):
            must_complete = case.behavior.must_complete
            if run.exception():
                yield f"{case}: {run.exception()!r}"
            elif case.sends and case.content.is_stored(self._direct) != must_complete:
                yield f"{case} is {'lost' if must_complete else 'stored'}"
            else:
                completed.append(must_complete)
        _say(f"  {completed.count(True)} exact, {completed.count(False)} failed visibly")

    def _leftovers(self) -> Iterator[str]:
        for node, pid in self._pids.items():
            more = descriptors(pid, self._pids.values()) - self._descriptors[pid]
            if more:
                yield f"{node.id} has further descriptors: {dict(more)}"
            if any(node.data.glob(".lfs/arriving/*")):
                yield f"{node.id} keeps a part of an upload"

    def _count_threads(self) -> None:
        counts = (psutil.Process(pid).num_threads() for pid in self._pids.values())
        self._threads_peak = max(self._threads_peak, *counts)

    def _peak_mb(self) -> int:
        return max(map(peak_mib, self._pids.values())) * MIB // 10**6


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
