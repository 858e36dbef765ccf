"""Measures page times, the load caused by clients that disconnect early, and the effect of pages on pushes.

Three nodes with access rights hold the repository of ``large_repository.py``. A signed-in client on the same machine measures
each page, with gzip, from request to last byte. To get an uncached page, it requests another commit, or pushes first.

    .venv/bin/python -m bench.pages [--requests 200] [--commits 20000] [--json]
"""

import argparse
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from itertools import count, cycle
from pathlib import Path
from statistics import median
from typing import Any

import psutil

from bench import large_repository
from bench.large_repository import LONG_FILE
from node.command.drill.push import ZERO, Fate, commit
from node.command.local import processes
from tests.support.cluster.harness import git
from tests.support.cluster.lab import Lab, lab, machine, tell
from tests.support.cluster.people import Person
from tests.support.waiting import wait

LARGE, SMALL = "ada/large", "ada/small"
BOUNDS_MS = {  # (for a cached page, for an uncached page)
    "repositories": (10, None),
    "cluster": (10, None),
    "front page": (15, 300),
    "folder": (15, 300),
    "file of 2,000 lines": (15, 250),
    "commit of 10 files": (15, 150),
    "commits": (15, 100),
    "refs": (15, 100),
    "compare": (15, 300),
    "find": (None, 1000),
    "blame": (None, 5000),
}
IMPATIENT, PAGES_PER_S, PUSH_MORE_MS = 20, 10, 5


class Reader:
    """An account that reads pages. The node queues each account's requests separately."""

    def __init__(self, cluster: Lab, name: str) -> None:
        self.person = Person.add(cluster, name, admin=True)
        self._host = cluster.node(1).url.removeprefix("http://")
        self._headers = {"Accept": "text/html", "Accept-Encoding": "gzip", "Cookie": f"gitquorum={self.person.cookie()}"}

    def ask(self, path: str) -> "closing[HTTPConnection]":
        connection = HTTPConnection(self._host, timeout=120)
        connection.request("GET", path, headers=self._headers)
        return closing(connection)

    def read(self, path: str) -> tuple[int, float]:
        """Reads a page, and returns the status and the milliseconds it took."""
        began = time.monotonic()
        with self.ask(path) as connection:
            answer = connection.getresponse()
            answer.read()
        return answer.status, 1000 * (time.monotonic() - began)

    def ms(self, path: str) -> float:
        status, ms = self.read(path)
        assert status == 200, (path, status)
        return ms


class Pusher:
    def __init__(self, cluster: Lab, repository: str) -> None:
        self._client, self._tip = cluster.client(1, repository), ZERO

    def ms(self) -> float:
        pushed = self._client.push("refs/heads/pushed", self._tip, *commit(self._tip, "small"))
        assert pushed.fate is Fate.ACKNOWLEDGED, pushed
        self._tip = pushed.new
        return 1000 * pushed.took_s


def p95(values: Sequence[float]) -> float:
    return round(sorted(values)[-(-95 * len(values) // 100) - 1], 1)


def table(reader: Reader, pusher: Pusher, tips: list[str], wide: list[str], requests: int) -> dict[str, list[float | None]]:
    """Each page is read twice in a row. Find and blame get a tenth of the requests."""

    def refs(number: int) -> str:
        pusher.ms()
        return f"/{LARGE}/refs"

    paths: dict[str, Callable[[int], str]] = {
        "repositories": lambda number: "/",
        "cluster": lambda number: "/-/cluster",
        "front page": lambda number: f"/{LARGE}/files/{tips[number]}:",
        "folder": lambda number: f"/{LARGE}/files/{tips[number]}:part-{number % 20}/unit-{number % 9}",
        "file of 2,000 lines": lambda number: f"/{LARGE}/files/{tips[number]}:{LONG_FILE}",
        "commit of 10 files": lambda number: f"/{LARGE}/commit/{wide[number * len(wide) // requests]}",
        "commits": lambda number: f"/{LARGE}/log/{tips[number]}:",
        "refs": refs,
        "compare": lambda number: f"/{LARGE}/compare/main...topic-{number}",
        "find": lambda number: f"/{LARGE}/find/{tips[number]}:?q=size_{1000 + number}",
        "blame": lambda number: f"/{LARGE}/blame/{tips[number]}:{LONG_FILE}",
    }
    found = {}
    for name, path_of in paths.items():
        numbers = range(requests if BOUNDS_MS[name][0] else max(1, requests // 10))
        first, again = zip(*((reader.ms(path), reader.ms(path)) for path in map(path_of, numbers)), strict=True)
        found[name] = [p95(again), p95(first) if BOUNDS_MS[name][1] else None]
    return found


@contextmanager
def meanwhile(*works: Callable[[], object]) -> Iterator[None]:
    """Calls each function repeatedly in its own thread while the block runs. Their errors are raised at the end."""
    over = threading.Event()

    def repeat(work: Callable[[], object]) -> None:
        while not over.is_set():
            work()

    with ThreadPoolExecutor(len(works)) as pool:
        running = [pool.submit(repeat, work) for work in works]
        try:
            yield
        finally:
            over.set()
    for each in running:
        each.result()


def beside_pages(reader: Reader, pusher: Pusher, paths: Iterator[str], pushes: int) -> dict[str, float]:
    """Alternates ten pushes with a concurrent reader and ten without. Pushes are not synchronized with the pages."""
    beside, alone, pages, reading_s = list[float](), list[float](), count(), 0.0

    def read() -> None:
        time.sleep(max(0, 1 / PAGES_PER_S - reader.ms(next(paths)) / 1000))
        next(pages)

    def ten() -> list[float]:
        return [time.sleep(0.037) or pusher.ms() for _ in range(10)]

    for _ in range(max(1, pushes // 10)):
        began = time.monotonic()
        with meanwhile(read):
            beside += ten()
        reading_s += time.monotonic() - began
        alone += ten()
    found = {"alone_ms": median(alone), "beside_ms": median(beside), "pages_per_s": next(pages) / reading_s}
    return {name: round(value, 1) for name, value in found.items()}


def impatient(cluster: Lab, readers: list[Reader], pusher: Pusher, paths: Iterator[str], seconds: float) -> dict[str, Any]:
    """All readers but the first repeatedly send a request and disconnect after half a second. The first reader waits."""
    node = processes.running(cluster.node(1))
    gits, megabytes, pushes, statuses = [0], [0], list[float](), Counter[int]()

    def pester(reader: Reader) -> None:
        with reader.ask(next(paths)):
            time.sleep(0.5)

    def watch() -> None:
        time.sleep(0.1)
        with suppress(psutil.NoSuchProcess):
            family = [node, *node.children(recursive=True)]
            gits.append(sum(bool({"grep", "blame", "archive"} & set(each.cmdline())) for each in family))
            megabytes.append(sum(each.memory_info().rss for each in family) >> 20)

    pests = [lambda reader=reader: pester(reader) for reader in readers[1:]]
    with meanwhile(watch, lambda: pushes.append(time.sleep(0.1) or pusher.ms()), *pests):
        ends_at = time.monotonic() + seconds
        while time.monotonic() < ends_at:
            statuses[readers[0].read(next(paths))[0]] += 1
            time.sleep(0.5)
    left_at = time.monotonic()
    wait(lambda: watch() or not any(gits[-5:]), 60, "no git is left")
    calm_at = time.monotonic()
    return {
        "gits_most": max(gits),
        "megabytes_most": max(megabytes),
        "push_p95_ms": p95(pushes),
        "patient_reader_got": dict(statuses),
        "calm_after_s": round(calm_at - left_at, 1),
    }


def measure(cluster: Lab, folder: Path, commits: int, requests: int) -> dict[str, Any]:
    readers = [Reader(cluster, "ada"), *(Reader(cluster, f"reader-{number}") for number in range(IMPATIENT))]
    readers[0].person.push(large_repository.history(commits, requests).write(folder), cluster.create(LARGE))
    tips = git("rev-list", "main", cwd=folder).out.split()
    wide = git("rev-list", "--grep=ten files", "main", cwd=folder).out.split()
    small, large = Pusher(cluster, cluster.create(SMALL)), Pusher(cluster, LARGE)
    readers[0].ms(f"/{LARGE}")  # starts the process that renders pages
    found: dict[str, Any] = {"before": machine(), "p95_ms": table(readers[0], large, tips, wide, requests)}

    def each_new(*forms: str) -> Iterator[str]:
        return map(str.format, cycle(f"/{LARGE}/{form}" for form in forms), unseen)

    unseen = cycle(tips[requests:])
    known = [f"/{LARGE}{path}" for path in ("/files/main:part-1/unit-1", f"/files/main:{LONG_FILE}", "/commit/main", "/log")]
    seen = cycle([path for path in known if readers[0].ms(path)])
    new = each_new("files/{}:", f"files/{{}}:{LONG_FILE}", "commit/{}", "log/{}:")
    found["pushes"] = {
        f"pages {how}": beside_pages(readers[0], small, paths, requests) for how, paths in (("seen", seen), ("new", new))
    }
    forms = {"find": "find/{}:?q=size_1000", "blame": f"blame/{{}}:{LONG_FILE}", "archive": "archive/{}.tar.gz"}
    found["impatient"] = {
        name: impatient(cluster, readers, small, each_new(form), requests / 20) for name, form in forms.items()
    }
    return {**found, "after": machine()}


def main() -> int:
    parser = argparse.ArgumentParser(description="Times of pages, and of pushes beside them. Exit 1: over a bound.")
    parser.add_argument("--requests", type=int, default=200, help="for each page; at most a fiftieth of the commits")
    parser.add_argument("--commits", type=int, default=large_repository.COMMITS)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not 1 <= options.requests <= options.commits // large_repository.WIDE_EVERY:
        parser.error("--requests is at least 1, and at most a fiftieth of --commits")
    with tempfile.TemporaryDirectory() as folder, lab(access="tokens") as cluster:
        found = measure(cluster, Path(folder) / "large", options.commits, options.requests)
    lines, missed = [f"{'p95 in ms (bound)':22}{'seen before':>18}{'first time':>18}"], []
    for name, times in found["p95_ms"].items():
        pairs = list(zip(times, BOUNDS_MS[name], strict=True))
        lines.append(f"{name:22}" + "".join(f"{f'{ms} ({bound})' if bound else ms or '':>18}" for ms, bound in pairs))
        missed += [name] * any(bound and ms > bound for ms, bound in pairs)
    missed += [f"pushes, {how}" for how, each in found["pushes"].items() if each["beside_ms"] > each["alone_ms"] + PUSH_MORE_MS]
    lines += [f"{part}, {name}: {each}" for part in ("pushes", "impatient") for name, each in found[part].items()]
    lines += [f"before: {found['before']}", f"after: {found['after']}", f"over a bound: {'; '.join(missed) or 'nothing'}"]
    tell({**found, "missed": missed}, options.json, "\n".join(lines))
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
