"""Measures a repository's size, clone time and push time, as the number of pushes to it grows.

For comparison, it clones a second repository in the same cluster, which received the same objects after ``git repack -a``.
"""

import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from bench.growth.curve import TIMED_PUSHES, Curve, Figure, Point, fill, on_disk, push_ms
from node.command.cluster.selfcheck import git_environment
from tests.support.cluster.lab import Lab

CLONES = 3
REST_S, RESTS_MAX = 5.0, 60
"""Figures are taken when the repository's packs have stayed the same for this long."""


def measure(cluster: Lab, sizes: Sequence[int]) -> Iterator[Point]:
    repository, made = cluster.create("bench/pushes"), 0
    folder = cluster.node(1).data / f"{repository}.git"
    for size in sizes:
        fill(cluster, repository, max(size - made - TIMED_PUSHES, 0))
        took_ms, made = push_ms(cluster, repository), max(size, made + TIMED_PUSHES)
        packs = _packs_at_rest(folder)
        yield {"space_mb": on_disk(folder)[1] / 1e6, "packs": packs, "push_ms": took_ms, **_clones(cluster, repository, size)}


def _packs_at_rest(folder: Path) -> int:
    before: set[Path] = set()
    for _ in range(RESTS_MAX):
        if (now := set(folder.glob("objects/pack/*.idx"))) == before and now:
            break
        before = now
        time.sleep(REST_S)
    return len(before)


def _clones(cluster: Lab, repository: str, size: int) -> Point:
    url, repacked = cluster.node(1).url, cluster.create(f"bench/repacked-{size}")
    with TemporaryDirectory(prefix="gitquorum-clones-") as folder:

        def git(*arguments: str) -> float:
            began = time.monotonic()
            subprocess.run(["git", *arguments], cwd=folder, env=git_environment(Path(folder)), capture_output=True, check=True)
            return time.monotonic() - began

        def clone(name: str, number: int) -> float:
            fill(cluster, name, 1)  # otherwise the node would send a cached response
            return git("clone", "--bare", f"{url}/{name}.git", f"{name}-{number}")

        git("clone", "--bare", f"{url}/{repository}.git", "first")
        git("-C", "first", "repack", "-a", "-d")
        git("-C", "first", "push", "--all", f"{url}/{repacked}.git")
        rounds = [[clone(name, number) for name in (repository, repacked)] for number in range(CLONES)]
    return {"clone_s": median(each[0] for each in rounds), "repacked_s": median(each[1] for each in rounds)}


CURVE = Curve(
    "pushes to one repository",
    (100, 1000, 10_000),
    (
        Figure("space_mb", "space, MB", charted=True),
        Figure("packs", "packs"),
        Figure("clone_s", "clone, s", charted=True),
        Figure("repacked_s", "after repack, s"),
        Figure("push_ms", "push, ms", charted=True),
    ),
    measure,
)
