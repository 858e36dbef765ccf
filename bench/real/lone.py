"""Measures the work that a push causes on all nodes together, including what they defer: syncs, and
CPU time above idle.

Each measurement begins with idle nodes, and ends ``linger_s`` after its last push. The figures are
those of the nodes' own processes and their children, without the broker. So the clusters of all
checkouts are measured at the same time, and receive each commit in turn.
"""

import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from bench.real.cases import in_turn
from bench.real.history import History
from bench.real.meter import tree_s
from bench.real.servers import Server
from tests.support.cluster.slow_syncs import SyncLog

LINGER_S = 35
"""Longer than a node defers any work after a push."""
IDLE_S = 15.0
APART_S = 1.0

Costs = dict[str, dict[str, float]]
"""Figures by row and column."""


@dataclass(frozen=True, slots=True)
class Usage:
    seconds: float
    syncs: int
    cpu_s: float

    def __sub__(self, other: Usage) -> Usage:
        return Usage(
            self.seconds - other.seconds, self.syncs - other.syncs, self.cpu_s - other.cpu_s
        )


class LonePushes:
    def __init__(self, history: History, syncs: SyncLog, linger_s: float) -> None:
        self._history = history
        self._syncs = syncs
        self._linger_s = linger_s

    def measure(
        self,
        groups: Iterable[Mapping[str, Server]],
        idle_since: float,
        apart: int,
        back_to_back: int,
    ) -> Costs:
        """Measures one group of columns after another.
        No two columns of a group may share their nodes."""
        costs: Costs = {}
        single, spaced, dense = (self._history.take(count) for count in (1, apart, back_to_back))
        _sleep_until(idle_since + self._linger_s)

        def note(row: str, figures: Mapping[str, float]) -> None:
            costs.setdefault(row, {}).update(
                {column: round(figure, 1) for column, figure in figures.items()}
            )

        for servers in filter(None, groups):
            idle = self._usage(servers, (), 0, min(IDLE_S, self._linger_s))
            cores = {column: used.cpu_s / used.seconds for column, used in idle.items()}
            note(
                "syncs in an idle second",
                {column: used.syncs / used.seconds for column, used in idle.items()},
            )
            note(
                "CPU in an idle second, ms",
                {column: 1000 * share for column, share in cores.items()},
            )
            # One push uses too little CPU time to tell it from the variation of the idle load.
            found = self._usage(servers, single, 0, self._linger_s)
            note("syncs of a single push", {column: used.syncs for column, used in found.items()})
            for name, commits, period_s in (
                (f"{APART_S:g} s apart", spaced, APART_S),
                ("back to back", dense, 0),
            ):
                found = self._usage(servers, commits, period_s, self._linger_s)
                above = {
                    column: used.cpu_s - cores[column] * used.seconds
                    for column, used in found.items()
                }
                note(
                    f"syncs per push, {name}",
                    {column: used.syncs / len(commits) for column, used in found.items()},
                )
                note(
                    f"CPU per push, {name}, ms",
                    {column: 1000 * cpu_s / len(commits) for column, cpu_s in above.items()},
                )
        return costs

    def _usage(
        self, servers: Mapping[str, Server], commits: Sequence[str], period_s: float, wait_s: float
    ) -> dict[str, Usage]:
        """Pushes the commits, waits, and returns what each cluster has used meanwhile."""
        before = {column: self._total(server) for column, server in servers.items()}
        if period_s:
            began = time.monotonic()
            for number, commit in enumerate(commits):
                for place, server in enumerate(servers.values()):
                    _sleep_until(began + (number + place / len(servers)) * period_s)
                    self._push(server, commit)
        else:
            for _, server in in_turn(servers):
                for commit in commits:
                    self._push(server, commit)
        time.sleep(wait_s)
        return {column: self._total(server) - before[column] for column, server in servers.items()}

    def _total(self, server: Server) -> Usage:
        return Usage(
            time.monotonic(), self._syncs.count(server.folders), sum(map(tree_s, server.pids))
        )

    def _push(self, server: Server, commit: str) -> None:
        self._history.git(
            self._history.source, "push", "--quiet", next(server.url), f"{commit}:refs/heads/main"
        )


def _sleep_until(at: float) -> None:
    time.sleep(max(at - time.monotonic(), 0))
