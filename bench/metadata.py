"""``python -m bench.metadata``: compares the cost of writing statuses and releases at a size, and
at ten times that size.

Three real nodes are used. Times and bytes are means of interleaved rounds, so they include
compactions. The bytes of a write are the growth of the repository's usage. A round in which a
repack has lowered the usage is left out of that mean.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from base64 import b64encode
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count, cycle, repeat
from pathlib import Path
from typing import Any

from bench.rounds import Work, measure
from node.cli.client.rest import authorization, request
from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.model.metadata_refs import RESTORE_OPTION
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.model.times import Now
from node.service.metadata import chains, retention
from node.service.metadata.commits import MetadataCommit, PackBuilder
from node.service.metadata.edits import Attempt
from node.service.metadata.statuses import Status, adding
from tests.support.cluster.lab import keeping_logs, lab, machine, tell
from tests.support.cluster.stock_git import git

QUIET_S = 0.004
RATIO_MAX = 1.5


class Repository:
    """A new repository with ``commits`` commits on its only branch, and ``statuses`` statuses that
    are spread over them."""

    def __init__(self, url: str, name: str, commits: int = 1, statuses: int = 0) -> None:
        self._url = url
        self._name = name
        self._headers = authorization(url)
        self._used_bytes = 0
        assert request(url, "POST", "/repos", body={"repo_id": name}).ok
        with tempfile.TemporaryDirectory() as folder:
            run = partial(git, Path(folder), Path(folder))
            push = partial(
                run,
                "-c",
                f"http.extraHeader=Authorization: {self._headers['Authorization']}",
                "push",
            )
            run("init", "--quiet")
            script = (
                b"commit refs/heads/main\ncommitter A <a@example.org> 1 +0000\ndata 0\n" * commits
            )
            subprocess.run(["git", "fast-import", "--quiet"], input=script, cwd=folder, check=True)
            push(f"{url}/{name}.git", "main")
            self.commits = subprocess.check_output(
                ["git", "rev-list", "main"], cwd=folder, text=True
            ).split()
            if statuses:
                pack, tips = _status_logs(self.commits, statuses)
                subprocess.run(["git", "unpack-objects", "-q"], input=pack, cwd=folder, check=True)
                push(
                    "-o",
                    RESTORE_OPTION.decode(),
                    f"{url}/{name}.git",
                    *(f"{tip.oid}:{ref}" for ref, tip in tips.items()),
                )

    def __call__(self, method: str, path: str, **body: object) -> Any:
        target = f"/api/v3/repos/{self._name}/{path}"
        answer = request(
            self._url,
            method,
            target,
            body=body or None,
            headers=self._headers,
            timeout_s=60,
            unknown=True,
        )
        assert answer.ok, answer
        self._used_bytes = 0
        return answer.body

    def used_bytes(self) -> int:
        """Returns the usage as it was first read after the latest write."""
        self._used_bytes = (
            self._used_bytes
            or request(self._url, "GET", f"/repos/{self._name}/quota").body["used_bytes"]
        )
        return self._used_bytes


def add_asset(url: str, name: str, size: int) -> tuple[Repository, Iterator[Work]]:
    api = Repository(url, name)
    path = f"releases/{api('POST', 'releases', tag_name='v1', body=_notes())['id']}/assets"

    def upload(number: int) -> Any:
        return api("POST", f"{path}?name=app-{number}.tar.gz", content=number)

    def works() -> Iterator[Work]:
        added = list[Any]()
        for number in count(size):
            yield lambda: added.append(upload(number))  # noqa: B023
            api("DELETE", f"releases/assets/{added.pop()['id']}")

    _fill(upload, size)
    return api, works()


def delete_release(url: str, name: str, size: int) -> tuple[Repository, Iterator[Work]]:
    api = Repository(url, name)
    ids = deque[int]()

    def create(number: int) -> None:
        ids.append(api("POST", "releases", tag_name=f"v{number}", draft=True, body=_notes())["id"])

    def works() -> Iterator[Work]:
        for number in count(size):
            yield partial(api, "DELETE", f"releases/{ids.popleft()}")
            create(number)

    _fill(create, size)
    return api, works()


def add_status(url: str, name: str, size: int, *, few: bool) -> tuple[Repository, Iterator[Work]]:
    """With few commits, the rounds write to one of them, so that its log is compacted within the
    default number of rounds."""
    api = Repository(url, name, 4 if few else size // 5, size)

    def post(number: int, commit: str) -> None:
        api(
            "POST",
            f"statuses/{commit}",
            state="success",
            context=_context(number),
            target_url=_job_url(),
        )

    return api, map(
        partial, repeat(post), count(size), cycle(api.commits[:1] if few else api.commits)
    )


WORKLOADS: dict[
    str, tuple[Callable[[str, str, int], tuple[Repository, Iterator[Work]]], int, int]
] = {
    "add an asset": (add_asset, 90, 60),
    "delete a release": (delete_release, 60, 60),
    "add a status, 4 commits": (partial(add_status, few=True), 1000, 520),
    "add a status, 5 per commit": (partial(add_status, few=False), 1000, 200),
}
"""Each workload with its smaller size and its number of rounds."""


def _status_logs(
    commits: Sequence[str], size: int
) -> tuple[bytes, Mapping[RefName, MetadataCommit]]:
    """Builds the pack and the refs that ``size`` writes would leave.
    Sending each status to a node would take minutes."""
    now = Now.exactly(time.time_ns() // 10**6 - size)
    register = Register(RepoId("bench/any"), VoterSet((NodeId("any"),)))
    builder = PackBuilder(register.object_format, now.best_ms)
    tips = dict[RefName, MetadataCommit]()
    for number, commit in zip(range(size), cycle(commits)):
        edit = adding(Status(commit, "success", _context(number), None, _job_url(), "operator"))
        tip = tips.get(edit.ref)
        if chains.has_doubled(tip):
            tip = builder.commit(
                retention.compacted(chains.text_of(tip), register, None, crowded=False)
            )
        tips[edit.ref] = edit.apply(tip, Attempt(register, builder, now)).tip
    return builder.finish(tips.values())[1].pack, tips


def _context(number: int) -> str:
    return f"ci/{number // 4 % 20}"


def _job_url() -> str:
    return f"https://ci.example.org/{os.urandom(8).hex()}"


def _notes() -> str:
    return b64encode(os.urandom(7500)).decode()


def _fill(write: Callable[[int], object], size: int) -> None:
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(size)))


def _weighed(api: Repository, works: Iterator[Work], growths: list[int]) -> Iterator[Work]:
    for work in works:
        before = api.used_bytes()
        yield work
        growth = api.used_bytes() - before
        if growth > 0:
            growths.append(growth)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--scale", type=float, default=1.0, help="multiplies the sizes and the numbers of rounds"
    )
    parser.add_argument("--only", choices=WORKLOADS, help="runs one workload")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    rows = {}
    lines = []
    # A time limit must also stop the nodes.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with lab(access="tokens") as cluster, keeping_logs(cluster):
        for number, (title, (prepare, base, rounds)) in enumerate(WORKLOADS.items()):
            if options.only not in (None, title):
                continue
            sizes = [round(base * options.scale) * factor for factor in (1, 10)]
            growths = {size: list[int]() for size in sizes}
            works = {
                it: _weighed(
                    *prepare(cluster.node(1).url, f"bench/r{number}-{it}", it), growths[it]
                )
                for it in sizes
            }
            seconds = measure(works, round(rounds * options.scale), QUIET_S)
            ms = [round(1000 * statistics.mean(seconds[size]), 2) for size in sizes]
            added = [round(statistics.mean(growths[size])) for size in sizes]
            time_ratio = round(ms[1] / ms[0], 2)
            bytes_ratio = round(added[1] / added[0], 2)
            rows[title] = {
                "sizes": sizes,
                "ms": ms,
                "bytes": added,
                "time_ratio": time_ratio,
                "bytes_ratio": bytes_ratio,
            }
            verdict = "" if max(time_ratio, bytes_ratio) <= RATIO_MAX else f"  ABOVE {RATIO_MAX}"
            lines.append(
                f"{title}, beside {sizes}: {ms} ms, ratio {time_ratio}; {added} bytes, "
                f"ratio {bytes_ratio}{verdict}"
            )
            sys.stderr.write(f"{time.strftime('%T')} {lines[-1]}\n")
    tell({"rows": rows, **machine()}, options.json, "\n".join([*lines, json.dumps(machine())]))


if __name__ == "__main__":
    main()
