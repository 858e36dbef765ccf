"""Measures a cluster in which every repository has a description and a grant. Like ``bench.names``,
it gives each size a cluster of its own, measures them in interleaved rounds, and fails if a figure
exceeds 1.5 times that of the smallest size.

edit       changes a repository's description
list       lists an ordinary account's repositories, right after an edit
export     reads a page of 100 access records as an operator
push       a small push; fetch is a clone of one commit. Both use an account whose role comes
           from a group
cold       the same, right after an edit, with a token that the node has not read since it started
flood      the same, while other clients keep sending unknown tokens

``--release`` adds a cluster of an earlier release that has none of the generated records, to
compare pushes and fetches with.
"""

import argparse
import asyncio
import os
import secrets
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from multiprocessing import get_context
from pathlib import Path
from types import SimpleNamespace

import aiohttp

from api.git.pkt import FLUSH_PKT, pkt
from bench.growth.idle import process_of
from bench.names import BUILD_TIMEOUT_S, RATIO_MAX, TIMEOUT_S, restart, settle
from node.cli.client.rest import Connection, acting_with, request
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import Home
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.config import Config
from node.records.access.credentials.tokens import sha256_of
from node.service.access.authorizer import PAUSE_S
from node.storage.list_index import FOLDER
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.idle_records import add_records, write_pack
from tests.support.cluster.idle_repositories import SEED, list_idlers_in_bulk, seed
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, peak_mib, tell
from tests.support.waiting import wait

COMPARED = ("start_s", "memory_mb", "edit_ms", "list_ms", "export_ms")
STARTS = 3
LISTED = 20
FLOODERS = 20
TIP, PACK = commit(ZERO, "first\n")

Work = Callable[[Lab, int], float]
"""Performs one round on a cluster, and returns the seconds that the measured part took."""


def _as_operator(cluster: Lab) -> AbstractContextManager[object]:
    return acting_with(CredentialStore(cluster.home))


def _as_account(number: int) -> AbstractContextManager[object]:
    return acting_with(SimpleNamespace(secret=lambda _: f"gqt_pusher-{number}"))


def _patch(cluster: Lab, records: dict[str, object]) -> None:
    answer = request(cluster.node(1).url, "PATCH", "/access", body=records)
    assert answer.status == 200, answer


def _prepare(cluster: Lab, rounds: int) -> None:
    """Creates the repositories and accounts that are measured.
    Account 0 is the one that the node has cached."""
    seed(cluster)
    accounts = {
        f"pusher-{number}": sha256_of(f"gqt_pusher-{number}") for number in range(2 * rounds + 1)
    }
    _patch(
        cluster,
        {
            name: {"kind": "user", "tokens": {"git": {"sha256": each}}}
            for name, each in accounts.items()
        },
    )
    _patch(cluster, {"pushers": {"kind": "group", "members": dict.fromkeys(accounts, "read")}})
    names = [cluster.create(f"bench/listed-{number}") for number in range(LISTED - 1)]
    _patch(
        cluster,
        {name: {"about": "Measured", "grants": {"pushers": "write"}} for name in (SEED, *names)},
    )
    with closing(cluster.client(1, names[0])) as client:
        assert client.push("refs/heads/main", ZERO, TIP, PACK).fate is Fate.ACKNOWLEDGED


def _add_records(cluster: Lab, size: int) -> dict[str, float]:
    """Adds the repositories with their records.
    Node-1 builds the index, as in a migration, and the others get a copy."""
    settle(cluster)
    processes.stop(cluster.nodes, TIMEOUT_S)
    began_at = time.monotonic()
    first = cluster.node(1)
    configs = [Config.from_file(node.config) for node in cluster.nodes]
    for node in cluster.nodes:
        shutil.rmtree(node.data / FOLDER)
    with tempfile.TemporaryDirectory() as folder:
        pack = write_pack(size, Path(folder))
        asyncio.run(list_idlers_in_bulk(configs, range(size)))
        for config in configs:
            asyncio.run(add_records(config, size, pack, Path(folder), replay=False))
    os.sync()
    figures = {"seed_s": time.monotonic() - began_at}
    began_at = time.monotonic()
    for node in cluster.nodes:
        processes.start(node)
        if node is first:
            wait(
                lambda: cluster.local(1, f"/repos/{SEED}"),
                BUILD_TIMEOUT_S,
                "node-1 has its index",
                0.5,
            )
            figures |= {
                "index_s": time.monotonic() - began_at,
                "index_peak_mib": peak_mib(process_of(cluster, 1).pid),
            }
            processes.stop([first], TIMEOUT_S)
            for other in cluster.nodes[1:]:
                shutil.copytree(first.data / FOLDER, other.data / FOLDER)
            processes.start(first)
    return figures | {
        "data_mb": sum(path.stat().st_size for path in first.data.rglob("*.sqlite")) / 1e6
    }


def _timed(work: Callable[[], object]) -> float:
    # Otherwise the request would wait out the pause between two queries of a majority.
    time.sleep(PAUSE_S)
    began_at = time.monotonic()
    work()
    return time.monotonic() - began_at


def _edit(cluster: Lab, _: int) -> float:
    with _as_operator(cluster):
        return _timed(lambda: _patch(cluster, {SEED: {"about": secrets.token_hex(8)}}))


def _get(cluster: Lab, path: str, field: str, count: int) -> None:
    answer = request(cluster.node(1).url, "GET", path)
    assert len(answer.body.get(field, ())) == count, answer


def _list(cluster: Lab, number: int) -> float:
    _edit(cluster, number)
    with _as_account(0):
        return _timed(
            lambda: _get(cluster, f"/repos?limit={LISTED - 1}", "repositories", LISTED - 1)
        )


def _export(cluster: Lab, _: int) -> float:
    with _as_operator(cluster):
        return _timed(lambda: _get(cluster, "/access?limit=100", "records", 100))


def _push(cluster: Lab, account: int = 0) -> float:
    word = secrets.token_hex(8)
    with _as_account(account), closing(cluster.client(1, SEED)) as client:
        pushed = client.push(f"refs/heads/{word}", ZERO, *commit(ZERO, word))
    assert pushed.fate is Fate.ACKNOWLEDGED, pushed
    return pushed.took_s


def _fetch(cluster: Lab, account: int = 0) -> float:
    headers = {
        "Authorization": f"Bearer gqt_pusher-{account}",
        "Content-Type": "application/x-git-upload-pack-request",
    }
    path = "/bench/listed-0.git"
    wants = pkt(f"want {TIP}\n".encode()) + FLUSH_PKT + pkt(b"done\n")
    began_at = time.monotonic()
    with closing(Connection(cluster.node(1).url, TIMEOUT_S)) as connection:
        with connection.request(
            "GET", f"{path}/info/refs?service=git-upload-pack", headers, None
        ) as answer:
            assert TIP.encode() in answer.read(1 << 20)
        with connection.request("POST", f"{path}/git-upload-pack", headers, wants) as answer:
            assert b"PACK" in answer.read(1 << 20)
    return time.monotonic() - began_at


def _cold(work: Callable[[Lab, int], float], first_account: int) -> Work:
    def after_an_edit(cluster: Lab, number: int) -> float:
        _edit(cluster, number)
        time.sleep(PAUSE_S)  # the node applies the edit after it has answered
        return work(cluster, first_account + 2 * number)

    return after_an_edit


def _send_unknown_tokens(urls: Sequence[str]) -> None:
    async def send(session: aiohttp.ClientSession, url: str) -> None:
        while True:
            headers = {"Authorization": f"Bearer gqt_{secrets.token_hex()}"}
            async with session.get(
                f"{url}/{SEED}.git/info/refs?service=git-upload-pack", headers=headers
            ) as answer:
                await answer.read()
                assert answer.status in (401, 503), answer

    async def send_all() -> None:
        async with aiohttp.ClientSession() as session:
            await asyncio.gather(*(send(session, url) for url in urls for _ in range(FLOODERS)))

    asyncio.run(send_all())


@contextmanager
def _flood(clusters: Sequence[Lab]) -> Iterator[None]:
    process = get_context("spawn").Process(
        target=_send_unknown_tokens, args=([each.node(1).url for each in clusters],)
    )
    process.start()
    try:
        time.sleep(5)
        yield
        assert process.is_alive(), "the flood has ended early"
    finally:
        process.kill()
        process.join()


def measure(clusters: Sequence[Lab], sized: int, rounds: int) -> list[dict[str, float]]:
    """Returns the figures of each cluster.
    Only the first ``sized`` clusters have the generated records."""
    results: list[dict[str, float]] = [{} for _ in clusters]

    def in_turns(
        figure: str, work: Work, count: int = len(clusters), rounds: int = rounds, unit: int = 1000
    ) -> None:
        times = [[0.0] * rounds for _ in range(count)]
        for number in range(rounds):
            for at in ((number + turn) % count for turn in range(count)):
                times[at][number] = work(clusters[at], number)
        for figures, seconds in zip(results, times, strict=False):
            figures[figure] = unit * statistics.median(seconds)

    def start(cluster: Lab, _: int) -> float:
        with _as_operator(cluster):
            return restart(cluster)[0]

    in_turns("start_s", start, sized, STARTS, 1)
    for cluster in clusters:
        with _as_operator(cluster):
            settle(cluster)
    warm: dict[str, Work] = {
        "push": lambda cluster, _: _push(cluster),
        "fetch": lambda cluster, _: _fetch(cluster),
    }
    for name, work in (
        warm | {"cold_push": _cold(_push, 1), "cold_fetch": _cold(_fetch, 2)}
    ).items():
        in_turns(f"{name}_ms", work)
    for name, work in {"edit": _edit, "list": _list, "export": _export}.items():
        in_turns(f"{name}_ms", work, sized)
    with _flood(clusters):
        for name, work in warm.items():
            in_turns(f"flood_{name}_ms", work)
    for figures, cluster in zip(results, clusters, strict=True):
        figures["memory_mb"] = process_of(cluster, 1).memory_info().rss / 1e6
    return results


@contextmanager
def released_cluster(release: Path, nodes: int) -> Iterator[Lab]:
    """Yields a new cluster of an earlier release, and stops it afterwards.
    Requests in the block are made as an operator."""

    def gitquorum(*arguments: str) -> None:
        python = release.resolve() / ".venv/bin/python"
        subprocess.run(
            [python, "-P", "-m", "node", "-C", home.folder, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            timeout=BUILD_TIMEOUT_S,
            check=True,
        )

    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-records-"))
        home = Home(Path(folder) / "state")
        stack.callback(gitquorum, "down")
        ports = str(free_port_range(nodes))
        gitquorum("up", "--nodes", str(nodes), "--broker", "direct", "--base-port", ports)
        stack.enter_context(acting_with(CredentialStore(home)))
        yield Lab(home, home.load())


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=[2000, 1_000_000])
    parser.add_argument("--rounds", type=int, choices=range(1, 201), default=40, metavar="1..200")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    parser.add_argument("--release", type=Path, help="a checkout with its own .venv")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with ExitStack() as stack:
        sizes = sorted(options.sizes)
        clusters = []
        added = []
        for size in sizes:
            cluster = stack.enter_context(lab(nodes=options.nodes, access="tokens"))
            clusters.append(cluster)
            stack.enter_context(keeping_logs(cluster))
            _prepare(cluster, options.rounds)
            sys.stderr.write(f"adding {size:,} repositories with their records\n")
            added.append({"repositories": size, **_add_records(cluster, size)})
        if options.release:
            clusters.append(stack.enter_context(released_cluster(options.release, options.nodes)))
            _prepare(clusters[-1], options.rounds)
            added.append({"repositories": 0, "release": 1})
        results = measure(clusters, len(sizes), options.rounds)
        for seeded, measured in zip(added, results, strict=True):
            figures = {
                name: round(value, 2) for name, value in (seeded | measured).items()
            } | machine()
            tell(
                figures,
                options.json,
                ", ".join(f"{name} {value}" for name, value in figures.items()),
            )
        missed = {
            name
            for each in results[: len(sizes)]
            for name in COMPARED
            if each[name] > RATIO_MAX * results[0][name]
        }
        if missed:
            sys.exit(
                f"more than {RATIO_MAX} times the figure of the smallest size: "
                f"{', '.join(sorted(missed))}"
            )


if __name__ == "__main__":
    main()
