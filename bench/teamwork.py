"""Times pages and pushes among 500 accounts and 1,000 open pull requests, against another checkout:
``python -m bench.teamwork --before CHECKOUT``. It exits with 1 if one of them takes over 1.05 times
as long.

Each checkout has three nodes, and the same repository. Every pull request has its own author and
reviewer, three comments and a mention. A third of them are approved. The viewers take turns, and so
do the nodes. The times are medians of interleaved rounds. The header's count is a request of its
own, which is timed apart, each time after a push.
"""

import argparse
import json
import os
import signal
import statistics
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, cycle
from pathlib import Path
from unittest.mock import patch

from bench.pulls.figures import ratio
from bench.pulls.nodes import await_idle
from bench.pulls.seeds import AUTHOR, REVIEWER, seeds
from bench.pulls.servers import Source, on_nodes
from bench.rounds import Work, measure
from node.cli.client.rest import request
from node.protocol.model.metadata_refs import RESTORE_OPTION
from node.records.pulls.edits import Edited
from node.records.pulls.records import OPEN_MAX, Comment, Review
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, tell
from tests.support.cluster.remote import Branch
from tests.support.cluster.visitor import Browser
from tests.support.values.access import group, user
from tests.support.waiting import wait

RATIO_MAX = 1.05
PATIENCE_S = 120.0
VIEWERS = 4
RECORDS_AT_ONCE = 100
QUIET_S = 0.03
FIRST_MERGED = 10
MERGES = 3
COUNTS = 12
OPEN_MIN = 30
PAGES = {
    "the list of repositories": "/",
    "a repository": "/{name}",
    "the list of pull requests": "/{name}/pulls",
    "a pull request": "/{name}/pull/3",
}


class Office:
    """A cluster whose accounts all work on one repository.
    The account ``person-7`` has the token ``person-7-all``, and is asked to review #6."""

    def __init__(self, cluster: Lab, source: Source, accounts: int) -> None:
        self.cluster = cluster
        self.people = [f"person-{number}" for number in range(accounts)]
        self.edit({AUTHOR: user(AUTHOR, admin=True), REVIEWER: user(REVIEWER)})
        for at in range(0, accounts, RECORDS_AT_ONCE):
            self.edit({name: user(name) for name in self.people[at : at + RECORDS_AT_ONCE]})
        self.edit({"staff": group(**dict.fromkeys(self.people, "write"))})

        self.repository = on_nodes(cluster, "shop")
        self.repository.push(source, "--all")
        self.repository.protect()
        self.edit({self.repository.name: {"grants": {"staff": "write"}}})
        pack, tips = seeds(source.main, source.tips, (), self._discuss)
        source.git("index-pack", "--stdin", stdin=pack)
        refs = (f"{tip.oid}:{ref}" for ref, tip in tips.items())
        self.repository.push(source, "-o", RESTORE_OPTION.decode(), *refs)

        self._viewers = [Browser(cluster, f"{name}-all") for name in self.people[:VIEWERS]]
        remotes = enumerate(self.repository.remotes)
        self._branches = cycle([Branch(remote, f"pushed-{n}") for n, remote in remotes])

    def edit(self, records: Mapping[str, object]) -> None:
        url = self.cluster.node(1).url
        answer = request(url, "PATCH", "/access", body=records, timeout_s=PATIENCE_S)
        assert answer.ok, answer

    def _discuss(self, edited: Edited) -> None:
        pull = edited.pull
        at_ms = pull.created_ms
        author, reviewer, colleague, expert = (
            self.people[(pull.number + step) % len(self.people)] for step in range(4)
        )
        edited.change(author=author, pushers=(author,), reviewers=(reviewer,))
        for login, body in (
            (colleague, "Is `total` **rounded** before the tax?"),
            (author, f"I think so. What does @{expert} say?"),
            (colleague, "Let us wait for that."),
        ):
            edited.put(Comment(edited.new_id(), login, body, at_ms, at_ms))
        if pull.number % 3 == 0:
            seen = pull.base, pull.head_oid, pull.base_oid
            edited.add_review(Review(edited.new_id(), colleague, "approved", *seen, at_ms))

    def _visits(self) -> Iterator[tuple[Browser, int]]:
        return zip(cycle(self._viewers), cycle(range(1, len(self.cluster.nodes) + 1)))

    def views(self, path: str) -> Iterator[Work]:
        def view(viewer: Browser, node: int) -> None:
            got = viewer.get(node, path.format(name=self.repository.name))
            assert got.status == 200, (path, got.status)

        return (partial(view, *visit) for visit in self._visits())

    def pushes(self) -> Iterator[Work]:
        return (branch.next_push() for branch in self._branches)

    def lists_after_merges(self) -> Iterator[Work]:
        """A merge moves the base of every pull request."""
        views = self.views(PAGES["the list of pull requests"])
        for number, view in zip(count(FIRST_MERGED), views):
            head = self.repository.call("GET", f"pulls/{number}")["head"]["sha"]
            self.repository.approve(number, head)
            assert self.repository.merge(number).status == 200
            yield view

    def counts(self) -> Iterator[Work]:
        def ask(viewer: Browser, node: int) -> None:
            assert _count(viewer, node)

        for push, visit in zip(self.pushes(), self._visits(), strict=False):
            push()
            yield partial(ask, *visit)

    def warm_up(self, *, has_count: bool) -> None:
        """Lets the nodes read the pull requests and check the list's rows, and gives every viewer's
        header its number."""
        for node in range(1, len(self.cluster.nodes) + 1):
            for path in PAGES.values():
                self._viewers[0].get(node, path.format(name=self.repository.name))
            wait(partial(self._is_checked, node), PATIENCE_S, "the rows are checked")
            for viewer in self._viewers if has_count else ():
                wait(partial(_count, viewer, node), PATIENCE_S, "the count is known")
        await_idle(self.cluster)

    def _is_checked(self, node: int) -> bool:
        got = self._viewers[0].get(node, f"/{self.repository.name}/pulls?check=1")
        return got.status == 200 and "not checked" not in got.words


def _count(viewer: Browser, node: int) -> int | None:
    number: int | None = json.loads(viewer.get(node, "/-/pulls/count?now=1").body)["count"]
    return number


@contextmanager
def office(source: Source, accounts: int, environment: Mapping[str, str]) -> Iterator[Office]:
    """The nodes get the variables in ``environment``."""
    with ExitStack() as stack:
        with patch.dict(os.environ, environment):
            cluster = stack.enter_context(lab(access="tokens", patience_s=PATIENCE_S))
        stack.enter_context(keeping_logs(cluster))
        yield Office(cluster, source, accounts)


def _median_ms(seconds: Sequence[float]) -> float:
    return 1000 * statistics.median(seconds)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--before", type=Path, required=True, metavar="CHECKOUT")
    parser.add_argument("--accounts", type=int, default=500)
    parser.add_argument("--open", type=int, default=OPEN_MAX, help="pull requests")
    parser.add_argument("--rounds", type=int, default=48)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not (options.before / "node/__main__.py").is_file():
        parser.error(f"{options.before} is not a checkout of gitquorum")
    if not OPEN_MIN <= options.accounts <= options.open <= OPEN_MAX or options.rounds < 1:
        parser.error(f"--accounts must be from {OPEN_MIN} to --open, which is at most {OPEN_MAX}")

    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        source = Source(Path(stack.enter_context(tempfile.TemporaryDirectory())), options.open)
        earlier = {"PYTHONPATH": str(options.before.resolve())}
        before = stack.enter_context(office(source, options.accounts, earlier))
        now = stack.enter_context(office(source, options.accounts, {}))
        before.warm_up(has_count=False)
        now.warm_up(has_count=True)

        works = {(what, each): each.views(PAGES[what]) for what in PAGES for each in (now, before)}
        seconds = measure(works, options.rounds, QUIET_S)
        seconds |= measure(
            {("a push", each): each.pushes() for each in (now, before)}, options.rounds
        )
        count_ms = _median_ms(measure({"count": now.counts()}, COUNTS)["count"])
        merged = {("the list after a merge", e): e.lists_after_merges() for e in (now, before)}
        seconds |= measure(merged, MERGES, warm_up=0)

    figures = [
        ratio(what, _median_ms(seconds[what, now]), _median_ms(seconds[what, before]), RATIO_MAX)
        for what in (*PAGES, "the list after a merge", "a push")
    ]
    facts = {"count_ms": round(count_ms, 1), "accounts": options.accounts, "open": options.open}
    facts_and_machine = {**facts, **machine()}
    result = {"figures": [each._asdict() for each in figures], **facts_and_machine}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(facts_and_machine)]))
    return 0 if all(each.is_met for each in figures) else 1


if __name__ == "__main__":
    sys.exit(main())
