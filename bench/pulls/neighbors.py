"""The part ``neighbors``: pushes and merges beside two readers who never pause."""

import multiprocessing
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import cycle, islice
from multiprocessing.sharedctypes import Synchronized
from multiprocessing.synchronize import Event

import urllib3

from bench.pulls.figures import Figure, ratio
from bench.pulls.nodes import await_idle, memory_mb
from bench.pulls.seeds import AUTHOR, REVIEWER
from bench.pulls.servers import WARM_UP, Repository, Source
from node.cli.client.rest import request
from node.service.pulls.store import OPEN_INDEXES
from tests.support.cluster.lab import Lab
from tests.support.cluster.remote import Branch
from tests.support.costly_queries import LONG_TEXT, PULLS, Costly, costly_queries
from tests.support.values.access import user

ASKER = "asker"
EDITOR = "editor"
MERGES_PER_PHASE = 3
PUSHES_PER_MERGE = 3
MERGES = WARM_UP + 2 * MERGES_PER_PHASE * len(costly_queries("any/name"))
BRANCHES = PULLS + MERGES
LEAD_S = 1.0
"""How long the readers have been at work when the first push is timed."""
RATIO_MAX = 2.0

Send = Callable[[urllib3.PoolManager], None]


def beside_readers(cluster: Lab, source: Source) -> list[Figure]:
    """Each query has a quiet phase and a busy one. The queries go to the node that takes the timed
    writes. The edits go to each node in turn, and share an index with every merge."""
    urls = [node.url for node in cluster.nodes]
    readers = {name: user(name) for name in (ASKER, EDITOR)}
    assert request(urls[0], "PATCH", "/access", body=readers).ok
    tokens = {name: f"{name}-all" for name in (AUTHOR, REVIEWER, EDITOR)}
    target = Repository(urls[:1], tokens, "shared")
    queries = costly_queries(target.name)
    numbers = iter(_prepare(target, source))
    comment = target.call("POST", "issues/1/comments", {"body": "0"}, EDITOR)["id"]
    branch = Branch(target.remotes[0], "pushed")

    def write(phase: str, merges: int = MERGES_PER_PHASE) -> None:
        for number in islice(numbers, merges):
            for _ in range(PUSHES_PER_MERGE):
                target.timed(f"push, {phase}", branch.next_push())
            answer = target.timed(f"merge, {phase}", partial(target.merge, number))
            assert answer.status == 200, answer.data

    write("warm-up", WARM_UP)
    await_idle(cluster)
    peak_mb = 0.0
    edits = 0
    for (name, costly), url in zip(queries.items(), cycle(urls), strict=False):
        write("quiet")
        edit = partial(_edit, f"{url}/api/v3/repos/{target.name}/issues/comments/{comment}")
        with _looping(partial(_ask, urls[0], costly)), _looping(edit) as edited:
            time.sleep(LEAD_S)
            write(name)
            peak_mb = max(peak_mb, *memory_mb(cluster))
        edits += edited.value

    figures = []
    for what in ("push", "merge"):
        quiet_ms = statistics.median(target.ms[f"{what}, quiet"])
        busy = {name: target.ms[f"{what}, {name}"] for name in queries}
        all_ms = [each for times in busy.values() for each in times]
        medians = {name: statistics.median(times) for name, times in busy.items()}
        worst = max(medians, key=medians.__getitem__)
        figure = ratio(f"{what}, beside readers", statistics.median(all_ms), quiet_ms, RATIO_MAX)
        detail = (
            f"{figure.detail}; {medians[worst]:.1f} ms beside '{worst}'; "
            f"at most {max(all_ms):.0f} ms; {edits} edits; nodes of up to {peak_mb:.0f} MB"
        )
        figures.append(figure._replace(detail=detail))
    return figures


def _prepare(target: Repository, source: Source) -> Sequence[int]:
    """Opens what the queries read, and returns the numbers of approved pull requests."""
    branches = source.branches[:BRANCHES]
    target.push(source, "main", *branches)
    target.protect()
    for name in (ASKER, EDITOR):
        target.call("PUT", f"collaborators/{name}", {"permission": "pull"})
    for branch in branches[:PULLS]:
        target.open(branch)
    target.call("PATCH", "pulls/1", {"body": LONG_TEXT})

    numbers = []
    for place, branch in enumerate(branches[PULLS:], start=PULLS):
        target.call("PUT", "pulls/last_number", {"number": place * OPEN_INDEXES})
        numbers.append(target.open(branch))
        target.approve(numbers[-1], source.tips[branch])
    return numbers


@contextmanager
def _looping(send: Send) -> Iterator[Synchronized[int]]:
    """Repeats a request in another process, and yields the number of answers."""
    forks = multiprocessing.get_context("fork")  # ``send`` cannot be pickled
    stop = forks.Event()
    answers = forks.Value("i", 0)
    process = forks.Process(target=_repeat, args=(send, stop, answers), daemon=True)
    process.start()
    try:
        yield answers
    finally:
        stop.set()
        process.join()
    assert process.exitcode == 0, "a reader got a wrong answer"
    assert answers.value, "a reader has sent nothing"


def _repeat(send: Send, stop: Event, answers: Synchronized[int]) -> None:
    http = urllib3.PoolManager(retries=False, timeout=60)
    while not stop.is_set():
        send(http)
        answers.value += 1


def _ask(url: str, costly: Costly, http: urllib3.PoolManager) -> None:
    body = {"query": costly.query}
    answer = http.request("POST", f"{url}/api/graphql", json=body, headers=_headers(ASKER))
    assert answer.status == 200, answer.data[:300]
    # Decoding the largest answers would take a core from the nodes.
    _, has_errors, errors = answer.data[-8192:].partition(b'"errors":')
    is_expected = costly.error.encode() in errors if costly.error else not has_errors
    is_out_of_time = b"The query took more than" in errors  # on a busy machine
    assert is_expected or is_out_of_time, errors[:300]


def _edit(url: str, http: urllib3.PoolManager) -> None:
    body = {"body": str(time.time_ns())}
    answer = http.request("PATCH", url, json=body, headers=_headers(EDITOR))
    assert answer.status == 200, answer.data


def _headers(account: str) -> dict[str, str]:
    return {"Authorization": f"token {account}-all"}
