"""Measures the nodes: with the corpus, with many small repositories, and under pushes."""

import asyncio
import os
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import urlencode

import psutil
import urllib3

from bench.real.meter import tree_s
from bench.search.corpus import OWNER, Query, repositories
from node.cli.client.rest import request
from node.cli.command.local.up import UpOptions, up
from node.cli.command.output import Output
from node.cli.deploy.local import processes
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import port_offset
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.config import Config
from node.service.search.follower import GATHER_S
from node.service.workers.index.database import FOLDER
from tests.support.cluster.gitea import Gitea
from tests.support.cluster.harness import free_port_range, git
from tests.support.cluster.idle_repositories import Idlers, list_idlers, seed
from tests.support.cluster.lab import Lab, lab
from tests.support.waiting import wait

WITHOUT_INDEX = {"GITQUORUM_SEARCH_INDEX": "false"}
MAIN = "refs/heads/main"
RARE_FILES_MAX = 20
RIPGREP_WORDS = 8

_http = urllib3.PoolManager(retries=False, timeout=300)


@contextmanager
def running(folder: Path) -> Iterator[Lab]:
    """Runs one node, whose folder is kept from one run to the next."""
    home = Home(folder)
    output = Output(as_json=True)
    port = None if home.exists else free_port_range(port_offset(1) + 1)
    try:
        up(home, UpOptions(1, port, "direct", access="open"), output)
        yield Lab(home, home.load())
    finally:
        down(home, output)


def load(cluster: Lab, corpus: Path) -> Any:
    """Pushes the repositories to a new node, and measures how it indexes them."""
    _restart(cluster, WITHOUT_INDEX)
    url = cluster.node(1).url
    for name, path in repositories(corpus).items():
        cluster.create(f"{OWNER}/{name}")
        git("push", "--quiet", f"{url}/{OWNER}/{name}.git", f"HEAD:{MAIN}", cwd=path)
    return _build(cluster) | {"skipped": _search(url, "anything")["skipped"]}


def check(cluster: Lab, queries: Sequence[Query]) -> Any:
    url = cluster.node(1).url
    _wait_indexed(url)
    return {
        "wrong": [query.text for query in queries if not _is_exact(url, query)],
        "lines": sum(len(query.lines) for query in queries),
    }


def _wait_indexed(url: str) -> None:
    def is_indexed() -> bool:
        answer = request(url, "GET", "/-/search?q=anything")
        return answer.ok and not answer.body["uncovered"]

    wait(is_indexed, 3600, "the node has indexed everything", 0.5)


def _build(cluster: Lab) -> dict[str, Any]:
    """Starts the node with its index, and samples all its processes until that is complete."""
    _restart(cluster, {})
    node = _process(cluster)
    before_s = tree_s(node.pid)
    peak_bytes = 0
    _search(cluster.node(1).url, "anything")
    while (index := cluster.local(1, "/health")["search_index"])["waiting"]:
        assert not index["failing"], index
        with suppress(psutil.NoSuchProcess):
            family = node, *node.children(recursive=True)
            peak_bytes = max(peak_bytes, sum(each.memory_info().rss for each in family))
        time.sleep(0.5)
    folder = Config.from_file(cluster.node(1).config).data_dir / FOLDER
    return {
        "build_cpu_s": round(tree_s(node.pid) - before_s, 1),
        "build_memory_mb": peak_bytes // 10**6,
        "index_mb": sum(file.stat().st_size for file in folder.iterdir()) // 10**6,
    }


def _is_exact(url: str, query: Query) -> bool:
    lines = []
    more = {}
    while True:
        page = _search(url, query.text, limit=100, lines=100_000, context=0, **more)
        assert not page["uncovered"], page["uncovered"]
        lines += [
            (f"{file['repository'].partition('/')[2]}/{file['path']}", line["number"])
            for file in page["files"]
            for line in file["lines"]
        ]
        if page["next"] is None:
            return sorted(lines) == sorted(query.lines)
        more = {"cursor": page["next"]}


def compare(cluster: Lab, gitea: Gitea, checkouts: Path, queries: Sequence[Query]) -> Any:
    """Times the first page of results in HTML, for each word in turn on each program.
    A word that Gitea does not find is left out, because an empty page takes less time.
    Every program answers each word once before it is timed, so that its files are in memory."""
    url = cluster.node(1).url
    _wait_indexed(url)
    node = _process(cluster)
    pages = {
        "page": (node.pid, f"{url}/-/search?q=", b'<section class="result">'),
        "gitea": (gitea.pid, f"{gitea.url}/explore/code?q=", b"repo-search-result"),
    }
    shown = {
        query.word: {
            label: _page(start + query.word).count(mark)
            for label, (_, start, mark) in pages.items()
        }
        for query in queries
        if query.word
    }
    words = [word for word, counts in shown.items() if counts["gitea"]]
    rare = [query.word for query in queries if query.word and query.files <= RARE_FILES_MAX]
    ms = defaultdict[str, list[float]](list)
    cpu_ms = defaultdict[str, list[float]](list)

    def measure(label: str, pid: int, work: Callable[..., object], *arguments: Any) -> None:
        before_s = tree_s(pid)
        ms[label].append(_timed_ms(work, *arguments))
        cpu_ms[label].append(1000 * (tree_s(pid) - before_s))

    for word in words * 3:
        for label, (pid, start, _) in pages.items():
            measure(label, pid, _page, start + word)
    _ripgrep(checkouts, rare[0])
    for word in rare[:RIPGREP_WORDS]:
        ms["ripgrep"].append(_timed_ms(_ripgrep, checkouts, word))
        measure("rare", node.pid, _search, url, word)
    for word in ("return", "static", "the", "if") * 2:
        measure("common", node.pid, _search, url, word)
    return {
        "words": len(shown),
        "words_found_by_gitea": len(words),
        "files_shown": {label: sum(shown[word][label] for word in words) for label in pages},
        "median_ms": {label: round(statistics.median(each), 1) for label, each in ms.items()},
        "mean_cpu_ms": {label: round(statistics.mean(each), 1) for label, each in cpu_ms.items()},
    }


def with_fleets(sizes: Sequence[int]) -> Any:
    """Times a word of one repository, and a word of all others, which have the same small file."""
    with lab(nodes=1) as small, lab(nodes=1) as large:
        clusters = dict(zip(sizes, (small, large), strict=True))
        figures = {size: _fill(cluster, size) for size, cluster in clusters.items()}
        for word in "unmistakable", "idle":
            ms = defaultdict[int, list[float]](list)
            for _ in range(40):
                for size, cluster in clusters.items():
                    ms[size].append(_timed_ms(_search, cluster.node(1).url, word))
            for size, cluster in clusters.items():
                page = _search(cluster.node(1).url, word)
                assert page["files"], page
                assert not page["uncovered"], page
                figures[size][f"{word}_ms"] = round(statistics.median(ms[size]), 1)
        return figures


def _fill(cluster: Lab, size: int) -> dict[str, Any]:
    seed(cluster)
    with closing(cluster.client(1, cluster.create("zoo/rare"))) as client:
        assert client.push(MAIN, ZERO, *commit(ZERO, "unmistakable\n")).fate is Fate.ACKNOWLEDGED
    processes.stop(cluster.nodes, 60)
    config = Config.from_file(cluster.node(1).config)
    asyncio.run(Idlers(config.voters).add(config.data_dir, config.me, config.cluster, range(size)))
    asyncio.run(list_idlers(config, range(size)))
    return _build(cluster)


def under_pushes() -> Any:
    """Pushes in turn to three nodes with and without indexes, while those are updated twice."""
    with lab() as indexed, lab() as plain:
        _restart(plain, WITHOUT_INDEX)
        clusters = {"indexed": indexed, "plain": plain}
        clients = {name: each.client(1, each.create("a/b")) for name, each in clusters.items()}
        _search(indexed.node(2).url, "anything")
        ms = defaultdict[str, list[float]](list)
        tip = ZERO
        ends_at = time.monotonic() + 2.5 * GATHER_S
        while time.monotonic() < ends_at:
            old, (tip, pack) = tip, commit(tip, f"line {tip}\n")
            for name, client in sorted(clients.items(), reverse=tip < "8"):
                pushed = client.push(MAIN, old, tip, pack)
                assert pushed.fate is Fate.ACKNOWLEDGED, pushed
                ms[name].append(1000 * pushed.took_s)

        found_ms = []
        for number in range(30):
            old, (tip, pack) = tip, commit(tip, f"word{number}!\n")
            pushed = clients["indexed"].push(MAIN, old, tip, pack)
            while not _search(indexed.node(1 + number % 3).url, f"word{number}!")["files"]:
                assert time.monotonic() < pushed.ended_at + 60
            found_ms.append(1000 * (time.monotonic() - pushed.ended_at))
        for client in clients.values():
            client.close()
        return {
            "pushes": len(ms["plain"]),
            "median_ms": {name: round(statistics.median(each), 2) for name, each in ms.items()},
            "mean_ms": {name: round(statistics.mean(each), 2) for name, each in ms.items()},
            "found_median_ms": round(statistics.median(found_ms)),
            "found_max_ms": round(max(found_ms)),
        }


def _restart(cluster: Lab, environment: dict[str, str]) -> None:
    processes.stop(cluster.nodes, 60)
    with patch.dict(os.environ, environment):
        for node in cluster.nodes:
            processes.start(node)
    cluster.wait_well(300)
    wait(lambda: request(cluster.node(1).url, "GET", "/-/trash").ok, 300, "the node has its lists")


def _process(cluster: Lab) -> psutil.Process:
    return psutil.Process(processes.running(cluster.node(1)).pid)


def _search(url: str, text: str, **more: object) -> Any:
    answer = _http.request("GET", f"{url}/-/search?{urlencode({'q': text, **more})}")
    assert answer.status == 200, (text, answer.status, answer.data)
    return answer.json()


def _page(url: str) -> bytes:
    answer = _http.request("GET", url, headers={"Accept": "text/html"})
    assert answer.status == 200, (url, answer.status)
    assert answer.headers["Content-Type"].startswith("text/html"), url
    return answer.data


def _ripgrep(checkouts: Path, word: str) -> None:
    command = ["rg", "--no-ignore", "--hidden", "-inF", word, checkouts]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def _timed_ms(work: Callable[..., object], *arguments: Any) -> float:
    began = time.perf_counter()
    work(*arguments)
    return 1000 * (time.perf_counter() - began)
