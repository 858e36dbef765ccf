"""Times work, and splits the machine's processor time between clients and servers.

Clients are this process and the programs that it waits for. All other CPU time counts for the
server, including the broker and the kernel's writes, minus the machine's idle load. So nothing else
may run. A node's own time includes its child processes, but not the broker.
"""

import os
import resource
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import psutil

IDLE_S = 2.0
IDLE_SAMPLES = 8
"""The idle load is the lowest of this many samples of ``IDLE_S`` each. They take this long
because a node's heartbeats slow down only after 10 s."""
QUIET_S = 0.03
"""The pause after each measurement, because voters are still busy with a push when its client gets
the response."""
SETTLE_S = 1.2
"""A node syncs to disk a second after a push."""
SETTLE_S_MAX = 300
SETTLED_CORES = 0.25


@dataclass(slots=True)
class Cell:
    seconds: list[float] = field(default_factory=list)
    client_cpu_s: float = 0.0
    server_cpu_s: float = 0.0
    busiest_cpu_s: float = 0.0
    """The sum over all rounds of the time of the node that was busiest in that round."""


class Meter:
    def __init__(self, nodes: Mapping[str, Sequence[int]], settle_s_max: float) -> None:
        """``nodes`` has the process IDs of each column's nodes."""
        self._nodes = nodes
        self._settle_s_max = settle_s_max
        self._round_began: dict[tuple[str, str], list[float]] = {}
        self.cells: dict[str, dict[str, Cell]] = defaultdict(lambda: defaultdict(Cell))
        """The measurements, by row and column."""
        self._idle_cores = min(_cores_used(IDLE_S) for _ in range(IDLE_SAMPLES))

    def time(self, row: str, column: str, work: Callable[[], object]) -> None:
        if (row, column) not in self._round_began:
            self._round_began[row, column] = [tree_s(pid) for pid in self._nodes[column]]
        with self._counting(self.cells[row][column]) as cell:
            began = time.perf_counter()
            work()
            cell.seconds.append(time.perf_counter() - began)
            time.sleep(QUIET_S)

    def settle(self, row: str, column: str) -> None:
        """Ends a round. Waits for the server's background work, so that it counts as this server's
        CPU time and delays no other server."""
        with self._counting(self.cells[row][column]) as cell:
            self.wait_idle()
        before = zip(self._nodes[column], self._round_began.pop((row, column)), strict=True)
        cell.busiest_cpu_s += max((tree_s(pid) - seconds for pid, seconds in before), default=0.0)

    def wait_idle(self) -> None:
        give_up_at = time.monotonic() + self._settle_s_max
        time.sleep(SETTLE_S - 0.3)
        while _cores_used(0.3) > self._idle_cores + SETTLED_CORES and time.monotonic() < give_up_at:
            pass

    @contextmanager
    def _counting(self, cell: Cell) -> Iterator[Cell]:
        began = time.monotonic()
        machine_s = _machine_s()
        clients_s = _clients_s()
        yield cell
        clients_s = _clients_s() - clients_s
        cell.client_cpu_s += clients_s
        cell.server_cpu_s += (
            _machine_s() - machine_s - clients_s - self._idle_cores * (time.monotonic() - began)
        )


def _cores_used(seconds: float) -> float:
    before = _machine_s()
    time.sleep(seconds)
    return (_machine_s() - before) / seconds


def _machine_s() -> float:
    """Returns the machine's busy CPU time, plus a constant.
    It is derived from idle time, which the kernel measures exactly."""
    times = psutil.cpu_times()
    return time.monotonic() * (os.cpu_count() or 1) - float(times.idle + times.iowait + times.steal)


def tree_s(pid: int) -> float:
    """Returns the CPU time of a process and its descendants, running or ended."""
    root = psutil.Process(pid)
    seconds = 0.0
    for process in (root, *root.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            seconds += sum(process.cpu_times()[:4])
    return seconds


def _clients_s() -> float:
    return sum(
        sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)
    )
