"""Times pull requests on three nodes: ``python -m bench.pulls --gitea PATH``. It exits with 1 if a
goal is missed.

    gitea   opening, listing files, approving and merging, against one Gitea
    size    these and the first page of the list, with 500 open and 20,000 closed requests against
            30 open ones; a push against a repository with none; the growth of the nodes' memory;
            twenty approved requests that are merged at once

Clients use the nodes in turn. The times are medians of interleaved rounds, after a warm-up. Each
branch is 1 to 10 commits behind main, changes one file and adds another, and main needs one
approval. The repositories of the second part have the same branches, and differ only in their
requests. Pushes are sent without running git. Gitea's background work is awaited, but not timed.
"""

import argparse
import json
import signal
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from threading import Barrier
from typing import Any, NamedTuple

import psutil
import urllib3

from bench.github_api import COMMITS, path_of, repository
from bench.pull_seeds import AUTHOR, REVIEWER, seeds
from bench.rounds import measure
from node.client.rest import request
from node.command.local import processes
from node.protocol.model.metadata_refs import RESTORE_OPTION
from tests.support.cluster.gitea import Gitea, gitea
from tests.support.cluster.harness import git
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, tell
from tests.support.cluster.remote import Branch, Remote
from tests.support.values.access import user
from tests.support.waiting import wait

PARTS = ("gitea", "size")
WARM_UP = 3
"""A round has five or seven calls, so three rounds bring each operation to each node."""
FEW = 30
PAGE = 30
AT_ONCE = 20
PUSHES_PER_ROUND = 4
QUIET_S = 0.08
GITEA_QUIET_S = 2.5
"""Gitea's queues begin their work up to two seconds after a write."""
IDLE_CORES = 0.15
"""Three nodes that use less than this have ended their maintenance."""

GITEA_RATIOS_MAX = {"open": 0.25, "list files": 1.0, "approve": 1.0, "merge": 0.25}
SIZE_RATIO_MAX = 1.3
PUSH_RATIO_MAX = 1.1
GROWTH_MB_MAX = 30


class Figure(NamedTuple):
    what: str
    value: float
    at_most: float
    detail: str

    @property
    def is_met(self) -> bool:
        return self.value <= self.at_most

    def __str__(self) -> str:
        verdict = "" if self.is_met else "  MISSED"
        return (
            f"{self.what:42} {self.value:6.2f} (at most {self.at_most:g})  {self.detail}{verdict}"
        )


class Source:
    """A bare repository with ``main``, and with branches to propose."""

    def __init__(self, folder: Path, branches: int) -> None:
        files = ({path_of(n): f"value = {n}\n" * 150} for n in range(COMMITS))
        self.git = partial(git, cwd=repository(folder / "source", files))
        chain = self.git("rev-list", "-n11", "main").out.split()
        self.main = chain[0]
        self.branches = [f"topic-{number}" for number in range(branches)]
        lines = []
        for number, branch in enumerate(self.branches):
            text = f"value = {number}\n" * 150 + "# more\n"
            lines += [
                f"commit refs/heads/{branch}",
                "committer Ada <ada@example.org> 1800000000 +0000\ndata 4\nWork",
                f"from {chain[1 + number % 10]}",
                f"M 644 inline {path_of(number)}\ndata {len(text)}\n{text}",
                f"M 644 inline {branch}\ndata {len(branch)}\n{branch}",
            ]
        self.git("fast-import", stdin="\n".join(lines).encode())
        self.tips = dict(
            zip(self.branches, self.git("rev-parse", *self.branches).out.split(), strict=True)
        )


class Repository:
    """A repository on a server with GitHub's routes. It keeps the times of its operations."""

    prefix = "/api/v3"
    approval = "APPROVE"

    def __init__(self, urls: Sequence[str], tokens: Mapping[str, str], name: str) -> None:
        self.name = f"{AUTHOR}/{name}"
        self.remotes = [
            Remote(f"{url}/{self.name}.git", {"Authorization": f"token {tokens[AUTHOR]}"})
            for url in urls
        ]
        self.ms = defaultdict[str, list[float]](list)
        self._urls = cycle(urls)
        self._tokens = tokens
        self._http = urllib3.PoolManager(retries=False, timeout=120, maxsize=AT_ONCE)
        self._require(self._send("POST", "/user/repos", {"name": name, "private": True}))

    def push(self, source: Source, *words: str) -> None:
        remote = self.remotes[0]
        source.git(*remote.git_options, "push", "--quiet", remote.url, *words)

    def protect(self) -> None:
        self.call("PUT", f"collaborators/{REVIEWER}", {"permission": "push"})
        rule = {
            "required_pull_request_reviews": {"required_approving_review_count": 1},
            "enforce_admins": True,
            "required_status_checks": None,
            "restrictions": None,
        }
        self.call("PUT", "branches/main/protection", rule)

    def land(self, branch: str, head: str) -> None:
        """Takes a branch through four timed operations."""
        number = self.timed("open", partial(self.open, branch))
        self.await_mergeable(number)
        files = self.timed("list files", partial(self.call, "GET", f"pulls/{number}/files"))
        assert len(files) == 2, files
        self.timed("approve", partial(self.approve, number, head))
        self._require(self.timed("merge", partial(self.merge, number)))
        assert self.call("GET", f"pulls/{number}")["merged"]

    def list_pages(self) -> None:
        for state in ("open", "all"):
            path = f"pulls?state={state}&per_page={PAGE}"
            page = self.timed(f"first page, {state}", partial(self.call, "GET", path))
            assert len(page) == PAGE

    def open(self, branch: str) -> int:
        body = {"title": f"Add {branch}", "head": branch, "base": "main"}
        return int(self.call("POST", "pulls", body)["number"])

    def await_mergeable(self, number: int) -> None:
        """A node has no background work to wait for."""

    def approve(self, number: int, head: str) -> None:
        body = {"event": self.approval, "commit_id": head, "body": "Read it."}
        self.call("POST", f"pulls/{number}/reviews", body, REVIEWER)

    def merge(self, number: int) -> urllib3.BaseHTTPResponse:
        return self._send("PUT", f"/repos/{self.name}/pulls/{number}/merge", {})

    def timed(self, what: str, work: Callable[[], Any]) -> Any:
        time.sleep(QUIET_S)
        began = time.perf_counter()
        result = work()
        self.ms[what].append(1000 * (time.perf_counter() - began))
        return result

    def median_ms(self, what: str) -> float:
        return statistics.median(self.ms[what][WARM_UP:])

    def call(self, method: str, path: str, body: object = None, by: str = AUTHOR) -> Any:
        return self._require(self._send(method, f"/repos/{self.name}/{path}", body, by))

    def _send(
        self, method: str, path: str, body: object, by: str = AUTHOR
    ) -> urllib3.BaseHTTPResponse:
        headers = {"Authorization": f"token {self._tokens[by]}"}
        url = next(self._urls) + self.prefix + path
        return self._http.request(method, url, json=body, headers=headers)

    @staticmethod
    def _require(answer: urllib3.BaseHTTPResponse) -> Any:
        assert answer.status < 300, (answer.url, answer.status, answer.data)
        return answer.json() if answer.data else None


class GiteaRepository(Repository):
    prefix = "/api/v1"
    approval = "APPROVED"

    def __init__(self, server: Gitea, name: str) -> None:
        account = {"username": REVIEWER, "email": f"{REVIEWER}@example.org"}
        password = {"password": server.password, "must_change_password": False}
        server.call("POST", "/admin/users", account | password)
        made = urllib3.request(
            "POST",
            f"{server.url}{self.prefix}/users/{REVIEWER}/tokens",
            json={"name": "bench", "scopes": ["all"]},
            headers=urllib3.make_headers(basic_auth=f"{REVIEWER}:{server.password}"),
        )
        tokens = {AUTHOR: server.token, REVIEWER: self._require(made)["sha1"]}
        super().__init__([server.url], tokens, name)

    def protect(self) -> None:
        time.sleep(GITEA_QUIET_S)
        self.call("PUT", f"collaborators/{REVIEWER}", {"permission": "write"})
        self.call("POST", "branch_protections", {"rule_name": "main", "required_approvals": 1})

    def land(self, branch: str, head: str) -> None:
        super().land(branch, head)
        time.sleep(GITEA_QUIET_S)

    def await_mergeable(self, number: int) -> None:
        wait(lambda: self.call("GET", f"pulls/{number}")["mergeable"], 90, "Gitea can merge", 0.2)

    def merge(self, number: int) -> urllib3.BaseHTTPResponse:
        return self._send("POST", f"/repos/{self.name}/pulls/{number}/merge", {"Do": "merge"})


def on_nodes(cluster: Lab, name: str) -> Repository:
    tokens = {each: f"{each}-all" for each in (AUTHOR, REVIEWER)}
    return Repository([node.url for node in cluster.nodes], tokens, name)


def against_gitea(cluster: Lab, source: Source, program: str, rounds: int) -> list[Figure]:
    branches = source.branches[: WARM_UP + rounds]
    with gitea(program, admin=True) as server:
        ours = on_nodes(cluster, "app")
        theirs = GiteaRepository(server, "app")
        version = urllib3.request("GET", f"{server.url}/api/v1/version").json()["version"]
        for each in (ours, theirs):
            each.push(source, "main")
            each.push(source, *branches)
            each.protect()
        await_idle(cluster)
        for branch in branches:
            for each in (ours, theirs):
                each.land(branch, source.tips[branch])
    return [
        ratio(f"{what}, to Gitea {version}", ours.median_ms(what), theirs.median_ms(what), limit)
        for what, limit in GITEA_RATIOS_MAX.items()
    ]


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

    figures = [pushes(many, none, rounds * PUSHES_PER_ROUND)]
    for number, branch in enumerate(timed):
        for each in (few, many)[:: 1 if number % 2 else -1]:
            each.land(branch, source.tips[branch])
            each.list_pages()
    figures += [
        ratio(f"{what}, to {FEW} requests", many.median_ms(what), few.median_ms(what))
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
    pack, tips = seeds(source.main, {each: source.tips[each] for each in branches}, closed)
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


def ratio(what: str, ms: float, other_ms: float, at_most: float = SIZE_RATIO_MAX) -> Figure:
    return Figure(what, ms / other_ms, at_most, f"{ms:.1f} ms against {other_ms:.1f} ms")


def growth(what: str, before_mb: Sequence[float], after_mb: Sequence[float]) -> Figure:
    pairs = list(zip(before_mb, after_mb, strict=True))
    detail = ", ".join(f"{before:.0f} to {after:.0f}" for before, after in pairs)
    return Figure(what, max(after - before for before, after in pairs), GROWTH_MB_MAX, detail)


def node_processes(cluster: Lab) -> list[psutil.Process]:
    running = [process for node in cluster.nodes if (process := processes.running(node))]
    assert len(running) == len(cluster.nodes), "a node has died"
    return running


def memory_mb(cluster: Lab) -> list[float]:
    """Leaves out the workers, which never read a request's record."""
    return [process.memory_info().rss / 1e6 for process in node_processes(cluster)]


def await_idle(cluster: Lab) -> None:
    def cpu_s() -> float:
        total = 0.0
        for node in node_processes(cluster):
            for process in (node, *node.children(recursive=True)):
                with suppress(psutil.NoSuchProcess):
                    total += sum(process.cpu_times()[:4])
        return total

    def is_idle() -> bool:
        before = cpu_s()
        time.sleep(1)
        return abs(cpu_s() - before) < IDLE_CORES

    wait(is_idle, 120, "the nodes are idle", 0)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--gitea", default="gitea", help="the program")
    parser.add_argument("--broker", default="direct")
    parser.add_argument("--only", choices=PARTS, help="runs one part")
    parser.add_argument("--gitea-rounds", type=int, default=12)
    parser.add_argument("--rounds", type=int, default=30, help="of the part size")
    parser.add_argument("--open", type=int, default=500, help="requests of the large repository")
    parser.add_argument("--closed", type=int, default=20_000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    branches = WARM_UP + max(options.rounds, options.gitea_rounds) + AT_ONCE + options.open
    if min(options.rounds, options.gitea_rounds, options.closed) < 1:
        parser.error("the rounds and --closed must be at least 1")
    if options.open < FEW or branches > COMMITS - 10:
        parser.error(f"--open must be at least {FEW}, and with the rounds at most 950")

    figures = []
    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        tempfile.TemporaryDirectory() as folder,
        lab(options.broker, access="tokens") as cluster,
        keeping_logs(cluster),
    ):
        accounts = {AUTHOR: user(AUTHOR, admin=True), REVIEWER: user(REVIEWER)}
        assert request(cluster.node(1).url, "PATCH", "/access", body=accounts).ok
        source = Source(Path(folder), branches)
        if options.only != "size":
            figures += against_gitea(cluster, source, options.gitea, options.gitea_rounds)
            sys.stderr.write(f"{time.strftime('%T')} the part gitea is done\n")
        if options.only != "gitea":
            figures += against_few(cluster, source, options.rounds, options.open, options.closed)
    sizes = {"open": options.open, "closed": options.closed, **machine()}
    result = {"figures": [each._asdict() for each in figures], **sizes}
    tell(result, options.json, "\n".join([*map(str, figures), json.dumps(sizes)]))
    return 0 if all(each.is_met for each in figures) else 1


if __name__ == "__main__":
    sys.exit(main())
