"""Times everyday pages and API calls on three nodes and on one Gitea:
``python -m bench.everyday --repository PATH``. It exits with 1 if a goal is missed.

Both servers get the same history in a private repository, and have built their indexes. A signed-in
client uses the nodes in turn. Each round asks about another commit, file, word and pull request, so
every time is that of a first view. The times are medians of interleaved rounds, after a warm-up.
Gitea's pages load some of their content later, which is not counted.

The goals are a geometric mean of at most 0.5 of Gitea's time, without the pages of a review, and no
row slower than Gitea by more than a tenth and 3 ms. Gitea keeps one copy, so creating, renaming and
deleting a repository are held against 1.5 times the nodes' own commit of a file instead.
"""

import argparse
import json
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from itertools import count
from pathlib import Path

from bench.everyday.history import History
from bench.everyday.rows import COMMIT, ON_REPOSITORIES, REVIEW, ROWS, Row
from bench.everyday.sites import Site, on_gitea, on_nodes
from bench.pulls.figures import Figure, ratio
from bench.pulls.nodes import await_idle
from bench.pulls.servers import GITEA_QUIET_S
from bench.rounds import Work, measure
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import keeping_logs, lab, machine, tell

WARM_UP = 3
"""These rounds start the workers of every node."""
MEAN_MAX = 0.5
COMMITS_MAX = 1.5
"""The time for a change of a repository's name or state, in commits of a file."""
SLOWER_SHARE = 0.1
SLOWER_MS = 3.0

Medians = Mapping[str, tuple[float, float]]
"""The milliseconds of each row, on the nodes and on Gitea."""


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    here = Path(__file__).parents[2]
    parser.add_argument(
        "--repository", type=Path, default=here, help="a folder or a bundle (this checkout)"
    )
    parser.add_argument("--gitea", default="gitea", help="the program")
    parser.add_argument("--broker", default="direct")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")

    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as folder:
        try:
            history = History(Path(folder), options.repository.resolve(), WARM_UP + options.rounds)
        except ValueError as error:
            parser.error(str(error))
        with (
            lab(options.broker, access="tokens") as cluster,
            keeping_logs(cluster),
            gitea(options.gitea, admin=True) as server,
        ):
            sites = on_nodes(cluster, history), on_gitea(server, history)
            time.sleep(GITEA_QUIET_S)
            await_idle(cluster)
            medians = _medians(sites, history, options.rounds)

    figures = _figures(medians)
    result = {"median_ms": medians, "figures": [each._asdict() for each in figures], **machine()}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(machine())]))
    return 0 if all(each.is_met for each in figures) else 1


def _medians(sites: tuple[Site, Site], history: History, rounds: int) -> Medians:
    def workload(row: Row, site: Site) -> Iterator[Work]:
        return (row(site, history.samples[number]) for number in count())

    works = {(name, site): workload(row, site) for name, row in ROWS.items() for site in sites}
    seconds = measure(works, rounds, warm_up=WARM_UP)
    ours, theirs = (
        {name: 1000 * statistics.median(seconds[name, site]) for name in ROWS} for site in sites
    )
    return {name: (ours[name], theirs[name]) for name in ROWS}


def _figures(medians: Medians) -> list[Figure]:
    commit_ms, _ = medians[COMMIT]
    figures = []
    for name, (ms, gitea_ms) in medians.items():
        if name in ON_REPOSITORIES:
            figure = ratio(f"{name}, to a commit", ms, commit_ms, COMMITS_MAX)
            detail = f"{figure.detail}; Gitea takes {gitea_ms:.1f} ms"
            figures.append(figure._replace(detail=detail))
        else:
            at_most = round(1 + SLOWER_SHARE + SLOWER_MS / gitea_ms, 2)
            figures.append(ratio(name, ms, gitea_ms, at_most))

    ratios = [ms / gitea_ms for name, (ms, gitea_ms) in medians.items() if name not in REVIEW]
    mean = statistics.geometric_mean(ratios)
    return [*figures, Figure("geometric mean", mean, MEAN_MAX, f"of {len(ratios)} rows, to Gitea")]


if __name__ == "__main__":
    sys.exit(main())
