"""The part ``size``: a repository with many requests, against one with few."""

import statistics
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import cycle, islice
from threading import Barrier
from typing import Any

from bench.pulls.figures import Figure, ratio
from bench.pulls.nodes import await_idle, memory_mb
from bench.pulls.seeds import seeds
from bench.pulls.servers import AT_ONCE, WARM_UP, Repository, Source, on_nodes
from bench.rounds import measure
from node.protocol.model.metadata_refs import RESTORE_OPTION
from tests.support.cluster.lab import Lab
from tests.support.cluster.remote import Branch

FEW = 30
PUSHES_PER_ROUND = 4
SIZE_RATIO_MAX = 1.3
PUSH_RATIO_MAX = 1.1
GROWTH_MB_MAX = 30


def against_few(
    cluster: Lab, source: Source, rounds: int, opened: int, closed: int
) -> list[Figure]:
    branches = iter(source.branches)
    timed = list(islice(branches, WARM_UP + rounds))
    together = list(islice(branches, AT_ONCE))
    waiting = list(islice(branches, opened))
    none, few, many, spare = (on_nodes(cluster, name) for name in ("none", "few", "many", "spare"))
    for each in (none, few, many, spare):
        each.push(source, "--all")
        each.protect()
    for each in (few, spare):
        seed(each, source, waiting[:FEW], 0)

    # The nodes load their code and fill their pools before their memory is read.
    for branch in timed[:WARM_UP]:
        spare.land(branch, source.tips[branch])
        spare.list_pages()
    await_idle(cluster)
    before_mb = memory_mb(cluster)
    seed(many, source, waiting, closed)
    await_idle(cluster)

    figures = [pushes(many, none, rounds * PUSHES_PER_ROUND), clones(many, none, source, rounds)]
    for number, branch in enumerate(timed):
        for each in (few, many)[:: 1 if number % 2 else -1]:
            each.land(branch, source.tips[branch])
            each.list_pages()
    figures += [
        ratio(
            f"{what}, to {FEW} requests", many.median_ms(what), few.median_ms(what), SIZE_RATIO_MAX
        )
        for what in many.ms
    ]
    figures.append(growth("growth in MB", before_mb, memory_mb(cluster)))
    for _ in cluster.nodes:
        (oldest,) = many.call("GET", "pulls?state=closed&sort=updated&per_page=1")
        assert oldest["number"] == 1
    figures.append(growth("growth in MB, after sorting all", before_mb, memory_mb(cluster)))
    return [*figures, merges_at_once(many, source, together)]


def seed(target: Repository, source: Source, branches: Sequence[str], closed: int) -> None:
    """Pushes the hidden refs, as a restore does."""
    pack, tips = seeds(
        source.main, {each: source.tips[each] for each in branches}, source.squashed(closed)
    )
    source.git("index-pack", "--stdin", stdin=pack)
    refs = (f"{tip.oid}:{ref}" for ref, tip in tips.items())
    target.push(source, "-o", RESTORE_OPTION.decode(), *refs)
    total = len(branches) + closed
    (last,) = target.call("GET", f"pulls?state=all&per_page=1&page={total}")
    assert last["number"] == 1


def pushes(many: Repository, none: Repository, rounds: int) -> Figure:
    def works(target: Repository) -> Any:
        branches = [Branch(remote, f"pushed-{n}") for n, remote in enumerate(target.remotes)]
        return (branch.next_push() for branch in cycle(branches))

    seconds = measure({each: works(each) for each in (many, none)}, rounds)
    ms = [1000 * statistics.median(seconds[each]) for each in (many, none)]
    return ratio("push, to no requests", ms[0], ms[1], PUSH_RATIO_MAX)


def clones(many: Repository, none: Repository, source: Source, rounds: int) -> Figure:
    """A push comes before each clone, so that no node answers from its cache."""

    def works(target: Repository) -> Any:
        branch = Branch(target.remotes[0], "cloned")
        for remote in cycle(target.remotes):
            branch.next_push()()
            with tempfile.TemporaryDirectory() as folder:
                yield partial(
                    source.git,
                    *remote.git_options,
                    "clone",
                    "--quiet",
                    "--bare",
                    remote.url,
                    folder,
                )

    seconds = measure({each: works(each) for each in (many, none)}, rounds)
    ms = [1000 * statistics.median(seconds[each]) for each in (many, none)]
    return ratio("clone, to no requests", ms[0], ms[1], PUSH_RATIO_MAX)


def merges_at_once(target: Repository, source: Source, branches: Sequence[str]) -> Figure:
    """Each merge is sent once. Stock git says which have landed."""
    numbers = [target.open(branch) for branch in branches]
    for number, branch in zip(numbers, branches, strict=True):
        target.approve(number, source.tips[branch])
    barrier = Barrier(len(numbers))

    def merge(number: int) -> bool:
        barrier.wait()
        return target.merge(number).status == 200

    began = time.perf_counter()
    with ThreadPoolExecutor(len(numbers)) as pool:
        acknowledged = list(pool.map(merge, numbers))
    seconds = time.perf_counter() - began

    remote = target.remotes[-1]
    source.git(*remote.git_options, "fetch", "--quiet", remote.url, "main")
    merged = source.git("log", "--first-parent", "--merges", "--format=%P", "FETCH_HEAD").out
    files = source.git("ls-tree", "--name-only", "FETCH_HEAD").out.split()
    landed = sum(
        is_acknowledged and merged.count(source.tips[branch]) == 1 and branch in files
        for branch, is_acknowledged in zip(branches, acknowledged, strict=True)
    )
    detail = f"{landed} landed in {seconds:.1f} s"
    return Figure(f"failures of {len(numbers)} merges at once", len(numbers) - landed, 0, detail)


def growth(what: str, before_mb: Sequence[float], after_mb: Sequence[float]) -> Figure:
    pairs = list(zip(before_mb, after_mb, strict=True))
    detail = ", ".join(f"{before:.0f} to {after:.0f}" for before, after in pairs)
    return Figure(what, max(after - before for before, after in pairs), GROWTH_MB_MAX, detail)
