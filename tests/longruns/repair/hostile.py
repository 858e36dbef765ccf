"""Sends bad requests that cause the same errors as disk damage. The node must not keep searching
for damage because of them.

    python -m tests.longruns.repair.hostile --count 10000

Eight clients send one node a mix of requests: a fetch of an object that never existed, a push whose
pack is truncated or depends on such objects, and a fetch that disconnects after the first bytes.
The node's log shows how often it checked the whole repository (``looking for damage``), and what it
repaired, which must be nothing. Then a pack is really damaged, without changing its modification
time, and the damage must be found as soon as git reports it.
"""

import argparse
import http.client
import json
import os
import random
import signal
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from api.git.pkt import pkt
from tests.support.cluster.harness import Cluster, Work
from tests.support.waiting import wait
from tests.support.wire import ZERO, call, push

LOOKS_MAX = 8
"""The most full checks that a run may trigger.
The node checks at once, again after a minute, and then doubles the interval."""

CLIENTS = 8
V2 = {"Content-Type": "application/x-git-upload-pack-request", "Git-Protocol": "version=2"}


class Hostile:
    """Sends bad requests for one repository to one node."""

    def __init__(self, cluster: Cluster, name: str, work: Work) -> None:
        self.url = cluster.url(1)
        self.name = name
        self.tip = work.tip()
        work.commit("not pushed", 5000)
        work.commit("on what was not pushed", 5000)
        self.next = work.tip()
        self.thin = work.pack(self.next, work.tip("HEAD~1"))
        self.struck: Counter[str] = Counter()

    def client(self, seed: int, count: int) -> None:
        chance = random.Random(seed)
        for _ in range(count):
            kind = chance.choice(
                (self.absent, self.broken, self.standing_on_nothing, self.hanging_up)
            )
            # A separate statement, because other threads update the counter meanwhile.
            struck = kind(chance)
            self.struck[kind.__name__] += struck

    def absent(self, chance: random.Random) -> bool:
        try:
            data = call(
                self.url,
                "POST",
                f"/{self.name}.git/git-upload-pack",
                _fetch(chance.randbytes(20).hex()),
                V2,
            ).data
        except http.client.IncompleteRead as cut:
            # git sent its error, but then took over a second to exit.
            data = cut.partial
        return b"not our ref" in data

    def broken(self, chance: random.Random) -> bool:
        pack = self.thin[: chance.randrange(12, len(self.thin) - 1)]
        return push(self.url, self.name, [(ZERO, self.next, "refs/heads/x")], pack).unpack != "ok"

    def standing_on_nothing(self, chance: random.Random) -> bool:
        report = push(self.url, self.name, [(ZERO, self.next, "refs/heads/x")], self.thin)
        return "not receive expected object" in report.unpack or "unresolved delta" in report.unpack

    def hanging_up(self, chance: random.Random) -> bool:
        parts = urlsplit(self.url)
        connection = http.client.HTTPConnection(parts.hostname or "", parts.port, timeout=30)
        try:
            connection.request("POST", f"/{self.name}.git/git-upload-pack", _fetch(self.tip), V2)
            return bool(connection.getresponse().read(100))
        finally:
            connection.close()


def _fetch(oid: str) -> bytes:
    return (
        pkt(b"command=fetch") + b"0001" + pkt(f"want {oid}\n".encode()) + pkt(b"done\n") + b"0000"
    )


def _events(cluster: Cluster, event: str) -> list[dict[str, Any]]:
    lines = (json.loads(line) for line in cluster.log(1).splitlines() if f'"{event}"' in line)
    return [line for line in lines if line["event"] == event]


def run(count: int, folder: Path) -> dict[str, Any]:
    """Returns how many bad requests had their intended effect, and how the node reacted."""
    began = time.monotonic()
    cluster = Cluster(folder / "cluster", "direct")
    try:
        cluster.up()
        name = cluster.create(1, "calm")
        work = Work.init(folder / "work")
        for size in (300, 400_000, 400_000):
            work.commit("work", size)
            work.git("push", "--quiet", cluster.url(1, name), "HEAD:refs/heads/main")
        cluster.agree(name)
        hostile = Hostile(cluster, name, work)
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(hostile.client, range(CLIENTS), [-(-count // CLIENTS)] * CLIENTS))
        looks = _events(cluster, "looking for damage")
        repaired = _events(cluster, "damage found")
        seconds = round(time.monotonic() - began, 1)
        return {
            "requests": count,
            "seconds": seconds,
            "struck": dict(hostile.struck),
            "looks": Counter(str(look["sign"])[:60] for look in looks),
            "repairs": repaired,
            "found_all_the_same_s": _found(cluster, name, folder),
        }
    finally:
        cluster.close()


def _found(cluster: Cluster, name: str, folder: Path) -> float:
    """Silently corrupts a pack, and then clones repeatedly until the node repairs it.
    Returns the elapsed seconds."""
    pack = max(
        cluster.bare(1, name).glob("objects/pack/*.pack"), key=lambda path: path.stat().st_size
    )
    kept = pack.stat()
    content = bytearray(pack.read_bytes())
    # Corrupt the first entry's type and size, so that git cannot parse the pack.
    content[12:14] = b"\x9f\x9f"
    with pack.open("r+b") as file:
        file.write(content)
    os.utime(pack, ns=(kept.st_atime_ns, kept.st_mtime_ns))
    began = time.monotonic()

    def repaired() -> bool:
        Work(folder).git(
            "clone", "--quiet", cluster.url(1, name), f"clone-{time.monotonic_ns()}", ok=False
        )
        return bool(_events(cluster, "repaired"))

    wait(repaired, 60, "damage is found after all that")
    return round(time.monotonic() - began, 2)


def flaws(result: dict[str, Any]) -> list[str]:
    """Returns the reasons why the run failed, if any."""
    kinds = ("absent", "broken", "standing_on_nothing", "hanging_up")
    looks = sum(result["looks"].values())
    found = [f"{kind} never struck" for kind in kinds if not result["struck"].get(kind)]
    if looks > LOOKS_MAX:
        found.append(f"{looks} looks at everything")
    return found + [f"repaired: {repair}" for repair in result["repairs"]]


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n\n")[0])
    parser.add_argument("--count", type=int, default=10_000)
    given = parser.parse_args()
    # Exit cleanly, so that the cleanup code stops the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="hostile-") as folder:
        result = run(given.count, Path(folder))
    print(json.dumps(result, indent=2))  # noqa: T201
    found = flaws(result)
    print("\n".join(found) or "no flaw", file=sys.stderr)  # noqa: T201
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
