"""Times a review in Chromium, on three nodes and on one Gitea:
``python -m bench.review --repository PATH``. It exits with 1 if a goal is missed.

The changes are real ones from the repository's history: one of 15 files, and one of 300.
Each round proposes them with new commits, so every time is that of a first view by a signed-in
reviewer, who has the site's stylesheets and scripts already. A page counts as usable at the first
frame after its load event. Of the large change, Gitea then has the first 100 files and a button for
more, and the nodes have listed all files and load the rest by themselves. An expansion is timed
from the click to the frame that has its 20 lines.

The times are medians of interleaved rounds, after a warm-up. The goal is half of Gitea's time.
"""

import argparse
import json
import signal
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path

from bench.pulls.figures import ratio
from bench.pulls.nodes import await_idle
from bench.pulls.servers import GITEA_QUIET_S
from bench.review import sites
from bench.review.changes import Source
from bench.review.sites import Site
from tests.browser.chromium import chromium
from tests.support.cluster.gitea import gitea
from tests.support.cluster.lab import keeping_logs, lab, machine, tell

SIZES = (15, 300)
RATIO_MAX = 0.5
EXPANSIONS = 3
"""Each round expands this many gaps of the smaller change."""

Times = Mapping[tuple[str, int], list[float]]
"""The milliseconds of each row, on the nodes (0) and on Gitea (1)."""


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
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")

    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        source = Source(folder, options.repository.resolve())
        try:
            changes = {size: source.change(size) for size in SIZES}
        except ValueError as error:
            parser.error(str(error))
        names = []
        shapes = {}
        for number, size in product(range(options.rounds + 1), SIZES):
            names.append(f"{size}-{number}")
            shapes[size] = source.branch(changes[size], names[-1])

        cluster = stack.enter_context(lab(options.broker, access="tokens"))
        stack.enter_context(keeping_logs(cluster))
        server = stack.enter_context(gitea(options.gitea, admin=True))
        browser = stack.enter_context(chromium())
        both = [
            stack.enter_context(sites.ours(cluster, browser)),
            stack.enter_context(sites.theirs(server, browser)),
        ]
        addresses = [site.propose(source, names) for site in both]
        time.sleep(GITEA_QUIET_S)
        await_idle(cluster)
        times = _times(both, addresses, options.rounds)

    medians = {key: statistics.median(each) for key, each in times.items()}
    rows = [*(f"{size} files" for size in SIZES), "an expansion"]
    figures = [ratio(row, medians[row, 0], medians[row, 1], RATIO_MAX) for row in rows]
    facts = {
        "changes": list(shapes.values()),
        "all_files_loaded_ms": round(medians[f"all of {SIZES[-1]} files", 0]),
        **machine(),
    }
    result = {"figures": [each._asdict() for each in figures], **facts}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(facts)]))
    return 0 if all(each.is_met for each in figures) else 1


def _times(both: Sequence[Site], addresses: Sequence[Mapping[str, str]], rounds: int) -> Times:
    times = defaultdict[tuple[str, int], list[float]](list)
    for number, size in product(range(rounds + 1), SIZES):
        for side in (1, 0) if number % 2 else (0, 1):
            site = both[side]
            times[f"{size} files", side].append(site.open(addresses[side][f"{size}-{number}"]))
            times[f"all of {size} files", side].append(site.finish_loading())
            for _ in range(EXPANSIONS if size == SIZES[0] else 0):
                times["an expansion", side].append(site.expand())
            site.page.goto("about:blank")
        if number == 0:
            times.clear()
    return times


if __name__ == "__main__":
    sys.exit(main())
