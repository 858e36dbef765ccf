"""Times small workloads in interleaved rounds, for ``bench.distance``, ``bench.everyday``,
``bench.metadata`` and ``bench.regions``.

A workload is a generator: it prepares a round, and yields the work that is timed. Every push brings
new objects, and a repository gets a push before each read, so no node answers from a cache.
"""

import os
import random
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

from tests.support.cluster.remote import Remote
from tests.support.cluster.stock_git import git

QUIET_S = 0.05
"""The pause before each measurement, because voters are still busy with a push when its client gets
the response."""

Work = Callable[[], object]


def measure[Key](
    works: Mapping[Key, Iterator[Work]], rounds: int, quiet_s: float = QUIET_S, warm_up: int = 1
) -> dict[Key, list[float]]:
    """Returns the seconds of each round, by workload.
    The order is shuffled for each round, and the ``warm_up`` rounds are dropped."""
    times: dict[Key, list[float]] = {name: [] for name in works}
    for _ in range(warm_up + rounds):
        for name in random.sample(list(works), len(works)):
            work = next(works[name])
            time.sleep(quiet_s)
            began = time.perf_counter()
            work()
            times[name].append(time.perf_counter() - began)
    return {name: seconds[warm_up:] for name, seconds in times.items()}


def push_by_git(remote: Remote, folder: Path, size_bytes: int) -> Iterator[Work]:
    """Yields pushes of one file with stock git, from a new working copy in ``folder``."""
    work = Path(tempfile.mkdtemp(dir=folder))
    # The file is random, so compression and deltas would only cost the client's time.
    run = partial(
        git,
        folder,
        work,
        "-c",
        "core.compression=0",
        "-c",
        "core.bigFileThreshold=1m",
        *remote.git_options,
    )
    run("init", "--quiet")
    while True:
        (work / "file").write_bytes(os.urandom(size_bytes))
        run("add", "file")
        run("commit", "--quiet", "--message", "more")
        yield partial(run, "push", "--quiet", remote.url, "HEAD:refs/heads/main")
