"""Upgrades a cluster of 0.4.0 with many access records while clients push and edit, and kills each
node while it migrates.

The decisions for sampled pairs of a credential and a repository must be the same before and after,
on every node, and must match what the records grant. Meanwhile, no allowed request may be refused
with 401, 403 or 404, and no write may be lost.
"""

import argparse
import asyncio
import json
import random
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count, cycle
from pathlib import Path
from threading import Event

import aiohttp

from bench.long_list import gitquorum, python_of, released_cluster, try_push, while_stopped
from bench.placement import PATIENCE_S
from node.client.rest import NodeSilent, request
from node.config import Config
from node.deploy.local import processes
from node.diagnose.drill.push import ZERO, Pushed, commit
from node.protocol.model.change import PackRef
from tests.support.cluster.idle_records import (
    PEOPLE,
    add_records,
    is_disabled,
    is_public,
    role_of,
    secret_of,
    write_pack,
)
from tests.support.cluster.idle_repositories import OWNERS, SEED, Idlers, list_idlers, name_of, seed
from tests.support.cluster.lab import Lab, keeping_logs, machine
from tests.support.waiting import wait

BUILDING = '"building the list index"'
BUILT = '"list index built"'
NODES = (1, 2, 3)
AT_ONCE = 100

Pair = tuple[int, str, int]
"""A person, the scope of the person's token or ``unknown``, and a repository's number."""


def _write(
    size: int,
    numbers: range,
    pack: PackRef,
    folder: Path,
    content: tuple[str, bytes],
    _: list[Path],
    file: Path,
) -> None:
    config = Config.from_file(file)
    asyncio.run(list_idlers(config, range(size)))
    asyncio.run(add_records(config, size, pack, folder, replay=True))
    asyncio.run(
        Idlers(config.voters, None, content).add(
            config.data_dir, config.me, config.cluster, numbers
        )
    )


def _sample(numbers: range, pairs: int) -> list[Pair]:
    """Picks a repository's grantee, a member of its owner, or anybody, each for a third of the
    pairs."""
    chance = random.Random(0)
    found = set[Pair]()
    while len(found) < pairs:
        number = chance.choice(numbers)
        anybody = chance.randrange(PEOPLE)
        member = anybody - anybody % OWNERS + (number - 1) % OWNERS
        found.add(
            (
                chance.choice((number % PEOPLE, member, anybody)),
                chance.choice(("read", "write", "write", "unknown")),
                number,
            )
        )
    return sorted(found, key=lambda _: chance.random())


def _expected(person: int, may: str, number: int) -> int:
    """Returns the status with which a node answers a request to push."""
    if may == "unknown" or is_disabled(person):
        return 401
    role = role_of(person, number)
    if role == may == "write":
        return 200
    return 403 if role or is_public(number) else 404


async def _decisions(urls: list[str], pairs: list[Pair]) -> list[int]:
    """Asks the nodes in turn.
    It repeats a request that is answered with 503, which is no decision."""
    turns = asyncio.Semaphore(AT_ONCE)

    async def ask(
        session: aiohttp.ClientSession, url: str, person: int, may: str, number: int
    ) -> int:
        headers = {"Authorization": f"Bearer {secret_of(person, may)}"}
        for _ in range(10):
            async with (
                turns,
                session.get(
                    f"{url}/{name_of(number)}.git/info/refs?service=git-receive-pack",
                    headers=headers,
                ) as got,
            ):
                await got.read()
            if got.status != 503:
                break
            await asyncio.sleep(1)
        return got.status

    async with aiohttp.ClientSession() as session:
        return await asyncio.gather(
            *(ask(session, url, *pair) for url, pair in zip(cycle(urls), pairs))
        )


def _logged(cluster: Lab, number: int) -> tuple[int, int]:
    """Counts the builds of an index that the node has begun, and those that it has finished."""
    text = cluster.node(number).log.read_text(errors="replace")
    return text.count(BUILDING), text.count(BUILT)


def _upgrade_node(cluster: Lab, number: int, delay_s: float) -> None:
    """Starts the new release, kills it ``delay_s`` into its migration, and starts it again."""
    processes.stop([cluster.node(number)], PATIENCE_S)
    begun, finished = _logged(cluster, number)
    cluster.start(number)
    wait(lambda: _logged(cluster, number)[0] > begun, PATIENCE_S, "the migration begins", 0.01)
    time.sleep(delay_s)
    cluster.kill(number)
    assert _logged(cluster, number)[1] == finished, (
        "the migration ended before the kill: use more --records"
    )
    cluster.start(number)
    wait(lambda: _logged(cluster, number)[1] > finished, PATIENCE_S, "the migration ends", 0.2)
    cluster.wait_well(PATIENCE_S)


def run(cluster: Lab, options: argparse.Namespace) -> dict[str, object]:
    seed(cluster)
    size = options.records
    urls = [node.url for node in cluster.nodes]
    # A step of 1, 11, 21... reaches most owners.
    numbers = range(0, size, max(1, size // options.repositories) // 10 * 10 + 1)
    with tempfile.TemporaryDirectory() as folder:
        write = partial(
            _write,
            size,
            numbers,
            write_pack(size, Path(folder)),
            Path(folder),
            commit(ZERO, "idle\n"),
        )
        while_stopped(cluster, python_of(options.release), write)
    pairs = _sample(numbers, options.pairs)
    before = asyncio.run(_decisions(urls, pairs))
    assert before == [_expected(*pair) for pair in pairs], Counter(
        zip(before, (_expected(*pair) for pair in pairs), strict=True)
    )
    allowed = [pair for pair, status in zip(pairs, before, strict=True) if status == 200]
    ended = Event()
    pushed = list[Pushed]()
    edited = list[str]()
    statuses = Counter[int]()

    def push(step: int) -> None:
        pushed.append(try_push(cluster, NODES[step % 3], SEED))

    def edit(step: int) -> None:
        time.sleep(0.5)
        if (
            request(
                urls[step % 3], "PATCH", "/access", body={f"late-{step}": {"kind": "user"}}
            ).status
            == 200
        ):
            edited.append(f"late-{step}")

    def ask(step: int) -> None:
        time.sleep(0.02)
        person, may, number = allowed[step % len(allowed)]
        headers = {"Authorization": f"Bearer {secret_of(person, may)}"}
        statuses[
            request(
                urls[step % 3], "GET", f"/repos/{name_of(number)}", headers=headers, timeout_s=2
            ).status
        ] += 1

    def repeat(work: Callable[[int], None]) -> None:
        for step in count():
            with suppress(NodeSilent):
                work(step)
            if ended.is_set():
                return

    began_at = time.monotonic()
    with ThreadPoolExecutor(3) as pool:
        clients = [pool.submit(repeat, work) for work in (push, edit, ask)]
        try:
            for number in NODES:
                _upgrade_node(cluster, number, (number - 1) * size / 90_000)
            gitquorum(sys.executable, cluster.home, "upgrade", "finalize")
        finally:
            ended.set()
        for client in clients:
            client.result()
    figures: dict[str, object] = {
        "records": size + PEOPLE + OWNERS,
        "upgrade_s": round(time.monotonic() - began_at, 1),
    }
    after = asyncio.run(_decisions(urls, pairs))
    figures |= {
        "pairs": len(pairs),
        "decisions": Counter(after),
        "different": sum(a != b for a, b in zip(before, after, strict=True)),
    }
    figures |= {
        "reads": statuses,
        "edits": len(edited),
        "pushes": Counter(each.fate.value for each in pushed),
    }
    assert after == before, figures
    assert statuses[200], figures
    assert statuses.keys() <= {200, 503}, figures
    assert edited, figures
    assert not any(
        each.reason.startswith(("HTTP 401", "HTTP 403", "HTTP 404")) for each in pushed
    ), figures
    for number, url in zip(NODES, urls, strict=True):
        assert not cluster.lost(number, SEED, pushed), figures
        # Fails if one is absent.
        assert request(url, "PATCH", "/access", body={name: {} for name in edited[-500:]}).ok, (
            figures
        )
        assert '"alarm"' not in cluster.node(number).log.read_text(errors="replace"), figures
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--release", type=Path, required=True, help="a checkout of 0.4.0 with its own .venv"
    )
    parser.add_argument(
        "--records",
        type=int,
        default=90_000,
        help="how many repositories have settings; at least 10,000",
    )
    parser.add_argument(
        "--repositories",
        type=int,
        default=1000,
        help="about how many of them have content, and are sampled",
    )
    parser.add_argument("--pairs", type=int, default=10_000)
    options = parser.parse_args()
    with released_cluster(options.release) as cluster, keeping_logs(cluster):
        sys.stdout.write(json.dumps({**run(cluster, options), **machine()}) + "\n")


if __name__ == "__main__":
    main()
