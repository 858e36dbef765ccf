"""The rows of the table: how each is measured, and what it says."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.ceiling.servers import Endpoint
from bench.ceiling.workloads import DOWNLOADS_AT_ONCE, Clients, Work
from bench.real.meter import tree_s
from bench.real.ratios import Comparison, compare

HEADER = (
    "| Case | Loop | Peer's loop | Node | Gitea | Gitea ÷ loop | Time | Time ÷ Gitea's "
    "| Ceiling |\n|---|---|---|---|---|---|---|---|---|"
)
READ_SETTLE_S = 0.1
WRITE_SETTLE_S = 2.5
"""A node writes a push to the repository's files within two seconds."""
RAMP_UP_S = 0.5


@dataclass(frozen=True, slots=True)
class Sample:
    """The cost of one request, of one file, or of 100 MB."""

    time_ms: float
    loop_ms: float
    peer_loop_ms: float
    server_ms: float


class AgainstGitea:
    def __init__(
        self,
        case: str,
        workload: Callable[[Endpoint], Iterator[Work]],
        ours: Endpoint,
        gitea: Endpoint,
        settle_s: float = READ_SETTLE_S,
    ) -> None:
        self._case = case
        self._settle_s = settle_s
        self._ours: list[Sample] = []
        self._gitea: list[Sample] = []
        self._turns = [(ours, workload(ours), self._ours), (gitea, workload(gitea), self._gitea)]

    def measure(self) -> None:
        for at, works, samples in self._turns:
            samples.append(_sample(at, next(works), self._settle_s))
        self._turns.reverse()

    def __str__(self) -> str:
        loop = [each.loop_ms for each in self._ours]
        gitea = [each.server_ms for each in self._gitea]
        times = [each.time_ms for each in self._ours]
        cells = (
            self._case,
            f"{median(loop):.1f}",
            f"{median(each.peer_loop_ms for each in self._ours):.1f}",
            _ms(median(each.server_ms for each in self._ours)),
            _ms(median(gitea)),
            _ratio(gitea, loop),
            _ms(median(times)),
            _ratio(times, [each.time_ms for each in self._gitea]),
            f"{1000 / median(loop):.1f}",
        )
        return f"| {' | '.join(map(str, cells))} |"


class BesideDownloads:
    """Compares pushes to a node that serves downloads with pushes to the idle node."""

    def __init__(self, clients: Clients, at: Endpoint) -> None:
        self._clients = clients
        self._at = at
        self._pushes = clients.pushes(at, "beside")
        self._idle_ms: list[float] = []
        self._busy_ms: list[float] = []

    def measure(self) -> None:
        self._idle_ms.append(_sample(self._at, next(self._pushes), WRITE_SETTLE_S).time_ms)
        work = next(self._pushes)
        with self._clients.downloading(self._at):
            time.sleep(RAMP_UP_S)
            self._busy_ms.append(_sample(self._at, work, 0).time_ms)
        time.sleep(WRITE_SETTLE_S)

    def __str__(self) -> str:
        return (
            f"\nA push beside {DOWNLOADS_AT_ONCE} downloads takes {median(self._busy_ms):.0f} ms, "
            f"{_ratio(self._busy_ms, self._idle_ms)} times its idle time."
        )


def _sample(at: Endpoint, work: Work, settle_s: float) -> Sample:
    """The CPU times include what the server does within ``settle_s`` after the work."""
    server_s = tree_s(at.pid)
    loops_s = {pid: _main_thread_s(pid) for pid in (at.pid, *at.peer_pids)}
    began = time.perf_counter()
    amount = work()
    seconds = time.perf_counter() - began
    time.sleep(settle_s)
    loop_s, *peers_s = (_main_thread_s(pid) - before for pid, before in loops_s.items())
    costs_s = (seconds, loop_s, max(peers_s, default=0), tree_s(at.pid) - server_s)
    return Sample(*(1000 * each / amount for each in costs_s))


def _main_thread_s(pid: int) -> float:
    """The scheduler counts nanoseconds, whereas ``stat`` counts steps of 10 ms."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


def _ms(value: float) -> str:
    return f"{value:.1f}" if value < 10 else f"{value:,.0f}"


def _ratio(own: list[float], other: list[float]) -> Comparison:
    return compare(own, other, rounds_per_turn=1)
