"""A load test: clients push, clone and fetch continuously, while nodes are killed and packs are
repacked and swept.

    # As in production:
    python -m tests.longruns.nemesis.standalone.busy_day --pushes 10000 --kill-every 120 \\
        --sweep-every 30
    python -m tests.longruns.nemesis.standalone.busy_day --pushes 500 --repack-packs 8 \\
        --keep 1 --quiet 2

One more client repeatedly deletes a branch and pushes it again with the same pack (K4). No read may
fail, unless its node was killed meanwhile. In the end all nodes must have the same packs, at most
20 of them, and no stray files next to the packs.
"""

import argparse
import json
import re
import shutil
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256
from itertools import compress, count, cycle
from pathlib import Path
from typing import Any

from node.cli.client.rest import NodeSilent
from node.cli.diagnose.drill.load import Lane
from node.cli.diagnose.drill.push import ZERO, Client, Fate, Pushed, commit
from tests.support.cluster.harness import NODES, Cluster, git
from tests.support.waiting import wait

PACKS_MAX = 20
MAINTENANCE = ("packs joined", "packs swept", "replaced packs deleted", "bitmap made")
AROUND_S = 0.1
"""A push counts as overlapping maintenance work if it begins within this many seconds of that
work."""


@dataclass(frozen=True)
class LoadOptions:
    pushes: int = 10_000
    pushers: int = 8
    readers: int = 16
    pause: float = 0.0
    """Seconds between two pushes of a client."""
    again: int = 1
    """Set this to 0 to disable the client that re-pushes a branch.
    It slows other clients down by switching nodes each time."""
    kill_every: float = 0.0
    sweep_every: float = 0.0
    join_packs: int = 128
    keep: float = 600.0
    quiet: float = 120.0
    bitmap_objects: int = 50_000


class LoadRun:
    """One run on one repository."""

    def __init__(self, cluster: Cluster, load: LoadOptions) -> None:
        self.cluster = cluster
        self.load = load
        self.name = cluster.create()
        self.counts: Counter[str] = Counter()
        self.violations: list[str] = []
        self._upkeep: list[tuple[float, float]] = []
        """The ``time.monotonic`` intervals in which a node repacked, swept or deleted packs."""
        self.over = threading.Event()
        self._turns = dict.fromkeys(NODES, 0)
        """A counter for each node, which is odd while the node is down."""

    def client(self, number: int) -> Client:
        node = NODES[number % len(NODES)]
        return Client(f"node-{node}", self.cluster.url(node), self.name, 60.0)

    def read(self, number: int) -> None:
        """Repeatedly clones and then fetches three times. git verifies that all reachable objects
        have arrived."""
        node = NODES[number % len(NODES)]
        copy = self.cluster.folder / f"reader-{number}"
        for turn in count():
            if self.over.is_set():
                return
            before = self._turns[node]
            kind = "fetch" if turn % 4 and copy.exists() else "clone"
            if kind == "clone":
                shutil.rmtree(copy, ignore_errors=True)
            words = (
                ("-C", str(copy), "fetch", "-p")
                if kind == "fetch"
                else ("clone", "--mirror", self.url(node), str(copy))
            )
            ran = git(*words, "--quiet", cwd=self.cluster.folder, ok=False, timeout_s=300)
            if not ran.code:
                self.counts[kind] += 1
            elif before % 2 or self._turns[node] != before:
                self.counts["reads of a dead node"] += 1
                self.over.wait(0.5)
            else:
                self.violations.append(f"{kind} from node-{node}: {ran.err[-300:]}")

    def url(self, node: int) -> str:
        return self.cluster.url(node, self.name)

    def again(self) -> None:
        """Repeatedly pushes and deletes one branch. The branch exists at the end."""
        tip, pack = commit(ZERO, "again and again")
        for turn in count():
            with closing(self.client(turn)) as client:
                there = client.push("refs/heads/again", ZERO, tip, pack).fate is Fate.ACKNOWLEDGED
                self.counts["pushed again"] += there
                if self.over.wait(0.1 if self.load.again else None) and there:
                    return
                client.push("refs/heads/again", tip, ZERO, b"")

    def kill(self) -> None:
        while self.load.kill_every and not self.over.wait(self.load.kill_every):
            node = NODES[self.counts["kills"] % len(NODES)]
            self._turns[node] += 1
            self.cluster.kill(node)
            self.counts["kills"] += 1
            self.over.wait(self.load.kill_every / 4)
            self.cluster.start(node)
            wait(self.cluster.ready, 120, "all nodes are ready")
            self._turns[node] += 1

    def sweep(self) -> None:
        """Starts sweeps at a fixed interval, whether or not the previous one has finished."""
        for node in cycle(NODES):
            if not self.load.sweep_every or self.over.wait(self.load.sweep_every):
                return
            with suppress(NodeSilent):
                self.counts["marks"] += (
                    self.cluster.post(node, f"/repos/{self.name}/sweep", {}).status == 200
                )

    def packs(self, node: int) -> dict[str, str]:
        """Returns the checksum of each pack file, or an empty dict if a file vanished meanwhile."""
        folder = self.cluster.folder_of(node, self.name) / "objects" / "pack"
        try:
            return {
                file.name: sha256(file.read_bytes()).hexdigest() for file in folder.glob("pack-*")
            }
        except FileNotFoundError:
            return {}

    def tidy(self) -> bool:
        if any(
            any(self.cluster.folder_of(node, self.name).glob("objects/pack/*.replaced"))
            for node in NODES
        ):
            # There may be thousands of packs, and checksumming them would occupy a core.
            return False
        first, *others = map(self.packs, NODES)
        shown = sum(name.endswith(".idx") for name in first)
        if self.cluster.get(NODES[0], f"/repos/{self.name}/sweep").body.get("running", True):
            return False
        return (
            0 < shown <= PACKS_MAX
            and len(first) == 2 * shown
            and all(other == first for other in others)
        )

    def run(self) -> dict[str, Any]:
        load = self.load
        began_at = time.monotonic()
        lanes = [
            Lane([self.client(number)], f"b{number}", load.pause) for number in range(load.pushers)
        ]
        lanes[0].once()  # create the default branch, which cannot be deleted
        with ThreadPoolExecutor(load.readers + 3) as pool:
            jobs = [pool.submit(job) for job in (self.again, self.kill, self.sweep)]
            jobs += [pool.submit(self.read, number) for number in range(load.readers)]
            try:
                for lane in lanes:
                    lane.start()
                pushing_again, killing = jobs[:2]
                while not pushing_again.done():
                    is_enough = sum(len(lane.acknowledged()) for lane in lanes) >= load.pushes
                    # A fast machine would otherwise finish before a killed node has returned.
                    if is_enough and (killing.done() or max(self._turns.values()) >= 2):
                        break
                    time.sleep(0.5)
            finally:
                self.over.set()
                for lane in lanes:
                    lane.end()
            pushed = [each for lane in lanes for each in lane.stop()]
            for job in jobs:
                job.result()
        ended_at = time.monotonic()
        try:
            wait(
                self.tidy, load.quiet * 2 + load.keep + 240, "each node has the same few packs", 0.5
            )
        except AssertionError as late:
            self.violations.append(str(late))
        tidy_s = time.monotonic() - ended_at
        acknowledged = [each for each in pushed if each.fate is Fate.ACKNOWLEDGED]
        self._judge({each.new for each in acknowledged})
        during = [
            any(begin <= each.began_at <= end for begin, end in self._upkeep)
            for each in acknowledged
        ]
        return {
            "seconds": round(ended_at - began_at),
            "pushes": dict(Counter(each.fate.value for each in pushed)),
            "refusals": dict(
                Counter(
                    re.sub(r"\S*\d\S*", "…", it.reason)[:120]
                    for it in pushed
                    if it.fate is Fate.REFUSED
                )
            ),
            "push_ms": _times(
                each for each, then in zip(acknowledged, during, strict=True) if not then
            ),
            "push_ms_during_upkeep": _times(compress(acknowledged, during)),
            **self.counts,
            "tidy_after_s": round(tidy_s),
            "packs": len(self.packs(NODES[0])) // 2,
            "violations": self.violations,
        }

    def _judge(self, acknowledged: set[str]) -> None:
        for node in NODES:
            copy = self.cluster.clone(
                node, self.name, self.cluster.folder / f"last-{node}", "--mirror"
            )
            copy.git("fsck", "--strict")
            lost = acknowledged - set(copy.git("rev-list", "--all").out.split())
            if lost:
                self.violations.append(f"node-{node} lacks {len(lost)} acknowledged commits")
            if "refs/heads/again" not in copy.refs():
                self.violations.append(f"node-{node} lacks the branch that was pushed again")
            for line in self.cluster.log(node).splitlines():
                said = json.loads(line) if line.startswith("{") and line.endswith("}") else {}
                if (event := said.get("event")) in MAINTENANCE:
                    self.counts[event] += said["count"] if event == "replaced packs deleted" else 1
                    at = (
                        datetime.fromisoformat(said["timestamp"]).timestamp()
                        - time.time()
                        + time.monotonic()
                    )
                    self._upkeep.append((at - said.get("ms", 0) / 1000 - AROUND_S, at + AROUND_S))
                elif event in (
                    "packs not joined",
                    "packs not swept",
                    "packing called off",
                    "taking a snapshot",
                ):
                    self.counts[event] += 1
                elif said.get("level") == "error" or event == "files changed by others":
                    self.violations.append(f"node-{node}: {line[:400]}")
        faults = ("packs joined", "replaced packs deleted", "pushed again")
        if self.load.kill_every:
            faults += ("kills",)
        if self.load.sweep_every:
            faults += ("packs swept",)
        if self.load.readers:
            faults += ("clone",)
        self.violations += [f"never happened: {what}" for what in faults if not self.counts[what]]


def _times(pushed: Iterable[Pushed]) -> dict[str, float]:
    took_ms = sorted(round(each.took_s * 1000) for each in pushed)
    shares = {"median": 0.5, "p99": 0.99, "max": 1.0} if took_ms else {}
    return {
        "count": len(took_ms),
        **{name: took_ms[int(share * (len(took_ms) - 1))] for name, share in shares.items()},
    }


def busy_day(folder: Path, load: LoadOptions) -> dict[str, Any]:
    settings = {
        "JOIN_PACKS": load.join_packs,
        "REPLACED_PACKS_KEEP_S": load.keep,
        "JOIN_QUIET_S": load.quiet,
    }
    settings["BITMAP_OBJECTS"] = load.bitmap_objects
    with closing(
        Cluster(folder, "direct", settings={f"GITQUORUM_{k}": str(v) for k, v in settings.items()})
    ) as cluster:
        cluster.up()
        return LoadRun(cluster, load).run()


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.longruns.nemesis.standalone.busy_day", description=__doc__
    )
    for name, usual in vars(LoadOptions()).items():
        parser.add_argument(
            f"--{name.replace('_', '-')}", type=type(usual), default=usual, help=f"({usual})"
        )
    load = LoadOptions(**vars(parser.parse_args()))
    folder = Path(tempfile.mkdtemp(prefix="busy-day-"))
    sys.stderr.write(f"the cluster is in {folder}; it stays there if the run fails\n")
    result = busy_day(folder, load)
    sys.stdout.write(json.dumps(result, indent=2) + "\n")
    if not result["violations"]:
        shutil.rmtree(folder)
    return 1 if result["violations"] else 0


if __name__ == "__main__":
    sys.exit(main())
