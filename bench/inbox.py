"""Times the page of the requests that wait for a reviewer, on six nodes: ``python -m bench.inbox``.
It exits with 1 if the page takes over 1.3 times as long among the most repositories as among the
fewest, or if it is incomplete while a node is down.

Each size has its own cluster, and the clusters are measured in interleaved rounds. Each of the 20
possible sets of three voters has a repository with three open requests, which were opened through
the API: one waits for the reviewer, one is the reviewer's own, and one is neither. The other
repositories are written into the stopped nodes, with a commit and a folder on each of their voters.
The reviewer may read them all. The times are medians, with the nodes asked in turn.
"""

import argparse
import math
import re
import signal
import statistics
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count, cycle
from typing import Any

from bench.long_list import add_repositories, placed_on, while_stopped
from bench.placement import settle
from bench.pulls.nodes import await_idle
from bench.rounds import Work, measure
from node.cli.client.rest import request
from node.cli.diagnose.drill.push import ZERO, commit
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from tests.support.cluster.idle_repositories import name_of
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, tell
from tests.support.cluster.visitor import Browser
from tests.support.values.access import user

NODES = 6
ACTIVE = math.comb(NODES, 3)
RATIO_MAX = 1.3
PATIENCE_S = 120.0
AUTHOR = "bench"
REVIEWER = "carol"
INCOMPLETE = b"has not answered"


class Site:
    """A cluster with ``size`` repositories, and the reviewer's browser."""

    def __init__(self, cluster: Lab, size: int) -> None:
        self.cluster = cluster
        self.size = size
        accounts = {name: user(name, admin=True) for name in (AUTHOR, REVIEWER)}
        assert request(cluster.node(1).url, "PATCH", "/access", body=accounts).ok
        models = self._models()
        # ``while_stopped`` creates one more.
        idle = size - ACTIVE - 1
        write = partial(add_repositories, 0, idle, models, commit(ZERO, "idle\n"))
        while_stopped(cluster, write)
        settle(cluster)
        copies = sum(len(list(node.data.glob("team-*/*.git"))) for node in cluster.nodes)
        assert copies == 3 * idle, copies
        self._call(REVIEWER, "GET", name_of(idle - 1), "commits/main")

        for name in models.values():
            self._open_requests(name)
        self._links = [{f"/{name}/pull/{n}" for name in models.values()} for n in (1, 2)]
        self._browser = Browser(cluster, f"{REVIEWER}-all")

    def _models(self) -> dict[VoterSet, str]:
        everyone = [NodeId(node.id) for node in self.cluster.nodes]
        models: dict[VoterSet, str] = {}
        names = (f"{AUTHOR}/active-{number}" for number in count())
        while len(models) < ACTIVE:
            name = next(names)
            voters = placed_on(name, everyone)
            if voters not in models:
                models[voters] = self.cluster.create(name)
        return models

    def _open_requests(self, name: str) -> None:
        client = self.cluster.client(1, name, PATIENCE_S)
        base, pack = commit(ZERO, "base")
        client.push("refs/heads/main", ZERO, base, pack)
        for branch, author in (("waits", AUTHOR), ("own", REVIEWER), ("neither", AUTHOR)):
            client.push(f"refs/heads/{branch}", ZERO, *commit(base, branch))
            body = {"title": f"Add {branch}", "head": branch, "base": "main"}
            self._call(author, "POST", name, "pulls", body)
        client.close()
        self._call(AUTHOR, "POST", name, "pulls/1/requested_reviewers", {"reviewers": [REVIEWER]})
        self._call(REVIEWER, "POST", name, "pulls/2/requested_reviewers", {"reviewers": [AUTHOR]})

    def _call(
        self, by: str, method: str, name: str, path: str, body: Mapping[str, Any] | None = None
    ) -> None:
        answer = request(
            self.cluster.node(1).url,
            method,
            f"/api/v3/repos/{name}/{path}",
            body=body,
            headers={"Authorization": f"token {by}-all"},
            timeout_s=PATIENCE_S,
        )
        assert answer.ok, answer

    def is_complete(self, node: int) -> bool:
        """Whether the page has exactly the right requests, and does not doubt that."""
        page = self._browser.get(node, "/-/pulls").body
        parts = page.decode().split('id="own"')
        links = [set(re.findall(r'href="([^"]+/pull/\d+)"', part)) for part in parts]
        return links == self._links and INCOMPLETE not in page

    def views(self, nodes: Sequence[int], results: list[bool]) -> Iterator[Work]:
        def view(node: int) -> None:
            results.append(self.is_complete(node))

        return (partial(view, node) for node in cycle(nodes))


def timed(sites: Sequence[Site], nodes: Sequence[int], rounds: int) -> dict[str, Any]:
    results: list[bool] = []
    seconds = measure({site: site.views(nodes, results) for site in sites}, rounds)
    ms = [1000 * statistics.median(seconds[site]) for site in sites]
    return {
        "ms": [round(each, 1) for each in ms],
        "ratio": round(ms[-1] / ms[0], 2),
        "views": len(results),
        "incomplete": results.count(False),
    }


def first_views_ms(site: Site) -> int:
    """Times the view for which the nodes read the requests from their repositories."""
    began_at = time.monotonic()
    while not site.is_complete(1):
        assert time.monotonic() - began_at < PATIENCE_S, "the page stays incomplete"
    return round(1000 * (time.monotonic() - began_at))


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", type=int, nargs=2, default=[50, 5000], help="repositories")
    parser.add_argument("--rounds", type=int, default=120)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if min(options.sizes) < ACTIVE + 2 or options.rounds < 1:
        parser.error(f"the sizes must be at least {ACTIVE + 2}, and the rounds at least 1")

    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    everyone = range(1, NODES + 1)
    with ExitStack() as stack:
        sites = []
        for size in sorted(options.sizes):
            sys.stderr.write(f"{time.strftime('%T')} making {size:,} repositories\n")
            cluster = stack.enter_context(lab(nodes=NODES, access="tokens", patience_s=PATIENCE_S))
            stack.enter_context(keeping_logs(cluster))
            sites.append(Site(cluster, size))
        for site in sites:
            # Background work that lasts is part of the measurement.
            with suppress(AssertionError):
                await_idle(site.cluster)
        first_ms = [first_views_ms(site) for site in sites]
        all_up = timed(sites, everyone, options.rounds)
        for site in sites:
            site.cluster.kill(NODES)
        one_down = timed(sites, everyone[:-1], options.rounds)

    result = {
        "repositories": sorted(options.sizes),
        "first_view_ms": first_ms,
        "all_up": all_up,
        "one_down": one_down,
        **machine(),
    }
    tell(result, options.json, "\n".join(f"{name}: {value}" for name, value in result.items()))
    is_complete = not (all_up["incomplete"] or one_down["incomplete"])
    return 0 if is_complete and all_up["ratio"] <= RATIO_MAX else 1


if __name__ == "__main__":
    sys.exit(main())
