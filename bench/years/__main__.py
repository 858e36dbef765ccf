"""``python -m bench.years``: compares routine work on two clusters with the same live data, but
with histories of different lengths.

The clusters take turns. Each ratio is the median of the rounds' ratios, old to young. CPU time is
that of all nodes, their children and the command. Memory is the peak of the node that does the
work, and that of the command. The exit code is 1 if time or memory exceeds the goal.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from bench.real.ratios import ratio
from bench.years.clusters import AgedCluster
from bench.years.meter import Figures
from bench.years.operations import OPERATIONS
from tests.support.cluster.lab import machine, tell

RATIO_MAX = 1.3
PORTS_APART = 100

Compared = dict[str, dict[str, float]]
"""Both medians and the ratio of each figure."""


def main() -> int:
    options = _options()
    results = {}
    with ExitStack() as stack:
        folder = options.folder or Path(stack.enter_context(TemporaryDirectory()))
        clusters = [AgedCluster(folder.absolute(), changes) for changes in options.changes]
        for number, cluster in enumerate(clusters):
            stack.callback(cluster.discard)
            port = options.port and options.port + number * PORTS_APART
            cluster.prepare(port, options.quiet_s)
        for name in OPERATIONS:
            if name in options.only:
                results[name] = _compare(name, clusters, options.rounds)
                sys.stderr.write("".join(f"{line}\n" for line in _lines(name, results[name])))

    missed = [
        f"{name} ({figure})"
        for name, compared in results.items()
        for figure, each in compared.items()
        if figure != "cpu_s" and each["ratio"] > RATIO_MAX
    ]
    young, old = options.changes
    lines = [f"{'changes':<26}{young:>10,}{old:>10,}{'ratio':>8}"]
    lines += (line for name, compared in results.items() for line in _lines(name, compared))
    lines.append(f"above {RATIO_MAX}: {', '.join(missed) or 'nothing'}")
    result = {"changes": options.changes, "operations": results, "missed": missed, **machine()}
    if results:
        tell(result, options.json, "\n".join(lines))
    return 1 if missed else 0


def _compare(name: str, clusters: Sequence[AgedCluster], rounds: int) -> Compared:
    measured: dict[AgedCluster, list[Figures]] = {cluster: [] for cluster in clusters}
    for number in range(rounds):
        for cluster in reversed(clusters) if number % 2 else clusters:
            with cluster.operated():
                measured[cluster].append(OPERATIONS[name](cluster))

    compared = {}
    for figure in measured[clusters[0]][0]:
        young, old = ([each[figure] for each in measured[cluster]] for cluster in clusters)
        compared[figure] = {"young": median(young), "old": median(old), "ratio": ratio(old, young)}
    return compared


def _lines(name: str, compared: Compared) -> Iterator[str]:
    for figure, each in compared.items():
        yield f"{name:<13}{figure:<13}{each['young']:10.2f}{each['old']:10.2f}{each['ratio']:8.2f}"


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--changes", type=int, nargs=2, default=[50_000, 500_000], metavar=("YOUNG", "OLD"))
    add("--rounds", type=int, default=3)
    add("--only", nargs="*", choices=OPERATIONS, default=OPERATIONS, help="none: only prepare")
    add("--folder", type=Path, help="keeps the prepared clusters for later runs")
    add("--port", type=int, default=0, help="the first port of new clusters; default: a free one")
    add("--quiet-s", type=float, default=90, help="how long a new cluster must write nothing")
    add("--json", action="store_true")
    options = parser.parse_args()
    if options.rounds < 1 or not 100 <= options.changes[0] < options.changes[1]:
        parser.error("give at least one round, and two ascending lengths from 100 on")
    return options


if __name__ == "__main__":
    sys.exit(main())
