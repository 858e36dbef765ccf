"""Damages a node's files while sixteen clients use the node. Each fault must be repaired
automatically within seconds.

    python -m tests.longruns.repair.damages --count 200 --seed 1

There are three real nodes. All clients are stock git and use node-1, whose files are damaged in
turn: a byte is flipped, a file is emptied, removed or made unreadable, or a folder is removed.
Clients continuously clone, fetch, list refs and push, and one repository has a long history
(``tests/support/values/history.py``). For each damage, the run measures the time from the start of
the first request for that repository to the end of the repair, and records which requests failed:

    begun after the damage     none may fail: nothing has been sent yet, so the request must wait
                               for the repair
    under way already          may fail, since corrupt bytes may have been sent; failures must not
                               outnumber the damages

If a push rewrites the damaged file before the node checks it, the damage counts as ``overwritten``.
Afterwards a full scrub of every node must find nothing, the replicas must be equal, and
``git fsck --strict`` must pass.
"""

import argparse
import json
import os
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from node.cli.client.rest import request
from tests.support.cluster.harness import NODES, Cluster, Work, git
from tests.support.cluster.remote import Branch, Remote
from tests.support.values.git import LARGE_BYTES
from tests.support.values.history import long_history
from tests.support.waiting import wait

VICTIM = 1
CLIENTS = 16
DEPTH_MAX = 1_000_000
REPAIRED_S = 5.0
OVERLOADED = "quorum not reach"
"""A push gets this error if the machine is so busy that the healthy nodes answer too late.
These failures count separately."""

LOOKED_S = 120.0
"""The timeout for scrubbing one repository while the clients pause.
The scrub is throttled and has a low priority."""

MET_S = 2.0
"""How long to wait for a client to request the damaged repository. All readers may be in the middle
of slow clones of the long history, so after this time the run makes the request itself."""

PACKS = "objects/pack/*"
FILES = {
    "pack": f"{PACKS}.pack",
    "idx": f"{PACKS}.idx",
    "multi-pack-index": "objects/pack/multi-pack-index",
    "loose ref": "refs/**/*",
    "packed-refs": "packed-refs",
    "HEAD": "HEAD",
    "config": "config",
}
HOW = ("flipped", "emptied", "removed", "unreadable")
FOLDERS = {"repository": ".", "packs": "objects/pack", "refs": "refs"}
KINDS = [
    f"{file} {how}"
    for file in FILES
    for how in HOW
    if (file, how) != ("multi-pack-index", "removed")
]
KINDS += [f"folder of {folder} {how}" for folder in FOLDERS for how in ("removed", "unreadable")]
"""git works without a multi-pack index, so removing it does not count as damage."""


@dataclass
class Asked:
    """One request of a client."""

    repository: str
    what: str
    began: float
    ended: float = 0.0
    error: str = ""


@dataclass
class Damage:
    """One injected damage and its outcome."""

    number: int
    kind: str
    repository: str
    file: str
    at: float
    outcome: str = ""
    repaired_s: float = 0.0
    """The time to repair, from the start of the first request that could encounter the damage."""
    found: list[str] = field(default_factory=list)


class Damages:
    """Runs a cluster and its clients, and damages one node."""

    def __init__(self, cluster: Cluster, folder: Path, seed: int, only: str = "") -> None:
        self._all_kinds = [kind for kind in KINDS if only in kind]
        self.cluster = cluster
        self.folder = folder
        self.chance = random.Random(seed)
        self.names: list[str] = []
        self.works: dict[str, Work] = {}
        self.asked: list[Asked] = []
        self.done: list[Damage] = []
        self.ending = threading.Event()
        self.going = threading.Event()
        """Clients run only while this event is set."""
        self.going.set()
        self._kinds: list[str] = []
        self._reports: list[dict[str, Any]] = []

    def prepare(self) -> None:
        """Creates a long history, and two small repositories with many packs, loose refs and packed
        refs."""
        self.cluster.up()
        self._add("starlette", Work(long_history(self.folder / "starlette")))
        for label in ("small", "other"):
            work = Work.init(self.folder / label)
            work.commit("first", 300)
            name = self._add(label, work)
            for number in range(24):
                work.git("tag", "-a", "-m", "tagged", f"v{number}")
            work.git("push", "--quiet", self.cluster.url(2, name), "--tags")
            for number in range(8):
                work.commit(f"more {number}", 20_000 if number % 4 else LARGE_BYTES)
                work.git(
                    "push",
                    "--quiet",
                    self.cluster.url(1 + number % 3, name),
                    "HEAD:refs/heads/main",
                )
        for name in self.names:
            self.cluster.agree(name, timeout_s=60)

    def age(self, pushes: int) -> None:
        """Adds ``pushes`` more packs to each small repository."""
        for name in self.names[-2:]:
            branch = Branch(Remote(self.cluster.url(VICTIM, name), {}), "old")
            for _ in range(pushes):
                branch.next_push()()

    def _add(self, label: str, work: Work) -> str:
        name = self.cluster.create(VICTIM, label)
        work.git(
            "push",
            "--quiet",
            self.cluster.url(VICTIM, name),
            "refs/heads/*:refs/heads/*",
            "refs/tags/*:refs/tags/*",
        )
        self.names.append(name)
        self.works[name] = work
        return name

    # ------------------------------------------------------------ clients

    def client(self, number: int) -> None:
        """Runs one client until the end.
        One client in four pushes to its own branch, and the others read."""
        chance = random.Random(number)
        place = self.folder / f"client-{number}"
        place.mkdir()
        small = [name for name in self.names if not name.startswith("starlette")]
        pushes = number % 4 == 0
        work = None
        if pushes:
            name = small[number // 4 % len(small)]
            work = self.cluster.clone(2, name, place / "work")
        while not self.ending.is_set():
            self.going.wait()
            if work is not None:
                work.commit(f"client {number}", 2000)
                self.ask(
                    name,
                    "push",
                    "push",
                    "--quiet",
                    self.cluster.url(VICTIM, name),
                    f"HEAD:refs/heads/c{number}",
                    cwd=work.path,
                )
                time.sleep(0.2)
                continue
            name = (
                self.names[number % len(self.names)]
                if chance.random() < 0.7
                else chance.choice(self.names)
            )
            what = chance.choice(("clone", "shallow clone", "shallow clone", "ls-remote"))
            if what == "ls-remote":
                self.ask(name, what, "ls-remote", self.cluster.url(VICTIM, name), cwd=place)
            elif what == "clone":
                self.clone(name, place)
            else:
                self.clone(name, place, depth=chance.randrange(1, DEPTH_MAX))

    def clone(self, name: str, place: Path, depth: int | None = None) -> None:
        """Clones into ``place``, and removes the clone.
        Give a unique depth, because a node reuses its answer for identical requests."""
        what = "shallow clone" if depth else "clone"
        options = ["--quiet", "--bare", *([f"--depth={depth}"] if depth else [])]
        into = place / "clone"
        url = self.cluster.url(VICTIM, name)
        self.ask(name, what, "clone", *options, url, str(into), cwd=place)
        shutil.rmtree(into, ignore_errors=True)

    def ask(self, name: str, what: str, *arguments: str, cwd: Path) -> None:
        asked = Asked(name, what, time.time())
        self.asked.append(asked)
        ran = git(*arguments, cwd=cwd, ok=False, timeout_s=120)
        if ran.code or "empty repository" in ran.err:
            asked.error = ran.err.strip()[-400:] or f"exit code {ran.code}"
        asked.ended = time.time()

    # ------------------------------------------------------------ one damage

    def round(self) -> Damage:
        self._kinds = self._kinds or self.chance.sample(self._all_kinds, len(self._all_kinds))
        kind = self._kinds.pop()
        name = self.chance.choice(self.names)
        if "multi-pack-index" in kind:
            git("multi-pack-index", "write", cwd=self.cluster.folder_of(VICTIM, name), ok=False)
            time.sleep(0.5)  # let the node notice the new file and verify it
        before = len(self.reports())
        path = self._damage(kind, name)
        damage = Damage(len(self.done) + 1, kind, name, str(path), time.time())
        self.done.append(damage)
        removed = self.folder / "removed"
        if removed.exists():
            # Deleting is slow, so the damage was done by renaming the folder.
            shutil.rmtree(removed)
        first = self._meet(damage)
        give_up_at = time.time() + REPAIRED_S + 10
        while time.time() < give_up_at:
            reports = [
                each for each in self.reports()[before:] if each["repository"] == name.lower()
            ]
            if reports and not reports[-1]["problem"]:
                damage.outcome = "repaired"
                damage.found = reports[-1]["found"]
                # An earlier request may have found the damage.
                met_at = min(first.began, reports[0]["found_at_ms"] / 1000)
                damage.repaired_s = round(reports[-1]["ended_at_ms"] / 1000 - met_at, 3)
                return damage
            time.sleep(0.05)
        self.going.clear()
        plan = request(self.cluster.url(VICTIM), "GET", f"/repair/{name}", timeout_s=LOOKED_S).body
        self.going.set()
        late = [each for each in self.reports()[before:] if each["repository"] == name.lower()]
        damage.found = late[0]["found"] if late else plan.get("found", [str(plan)])
        damage.outcome = "missed" if damage.found else "overwritten"
        return damage

    def _meet(self, damage: Damage) -> Asked:
        """Returns the first request that can encounter the damage, and makes it if nobody does."""
        while (first := self._first(damage)) is None:
            if time.time() < damage.at + MET_S:
                time.sleep(0.02)
            else:
                self.clone(damage.repository, self.folder, depth=DEPTH_MAX + damage.number)
        return first

    def _first(self, damage: Damage) -> Asked | None:
        """Returns the first push or shallow clone since the damage.
        Other kinds of request may never read the disk."""
        later = (
            each
            for each in self.asked
            if each.repository == damage.repository and each.began > damage.at
        )
        return next((each for each in later if each.what in ("push", "shallow clone")), None)

    def reports(self) -> list[dict[str, Any]]:
        """Returns all repair reports since the node started.
        They are collected here, as the node keeps only the last 100."""
        seen = {(each["repository"], each["found_at_ms"]) for each in self._reports}
        new = self.cluster.get(VICTIM, "/scrub").body["reports"]
        self._reports += [
            each for each in new if (each["repository"], each["found_at_ms"]) not in seen
        ]
        return self._reports

    def _damage(self, kind: str, name: str) -> Path:
        bare = self.cluster.folder_of(VICTIM, name)
        if kind.startswith("folder"):
            path = bare / FOLDERS[kind.split()[2]]
            if kind.endswith("unreadable"):
                path.chmod(0)
                return path
            path.rename(self.folder / "removed")  # atomic, so no client sees a half-removed folder
            return path
        what, how = kind.rsplit(" ", 1)
        files = sorted(
            path for path in bare.glob(FILES[what]) if path.is_file() and path.suffix != ".lock"
        )
        if not files:  # after a repair there are no loose refs until the next push
            return self._damage(f"packed-refs {how}", name)
        path = self.chance.choice(files)
        if how == "removed":
            path.unlink()
        elif how == "unreadable":
            path.chmod(0)
        elif how == "emptied":
            os.truncate(path, 0)
        else:
            with open(path, "r+b", buffering=0) as file:
                offset = self.chance.randrange(path.stat().st_size)
                file.seek(offset)
                (byte,) = file.read(1)
                file.seek(offset)
                file.write(bytes([byte ^ (1 << self.chance.randrange(8))]))
        return path

    # ------------------------------------------------------------ afterwards

    def failures(self) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
        """Returns two lists of failed requests: those that began after the damage, and those that
        were already in flight."""
        late = list[dict[str, Any]]()
        early = list[dict[str, Any]]()
        for asked in (each for each in self.asked if each.error and OVERLOADED not in each.error):
            during = [
                d
                for d in self.done
                if d.repository == asked.repository and asked.began < d.at < asked.ended
            ]
            shown = {**asdict(asked), "damages": [f"{d.number} {d.kind}" for d in during]}
            (early if during else late).append(shown)
        return late, early

    def judge(self) -> list[str]:
        """Returns the problems that remain after the last repair."""
        wrong = []
        for node in NODES:
            before = self.cluster.get(node, "/scrub").body["found"]
            run = self.cluster.post(node, "/scrub", {}).body["run"]

            def looked(node: int = node, run: int = run) -> dict[str, Any] | None:
                state: dict[str, Any] = self.cluster.get(node, "/scrub").body
                return state if state["run"] >= run and not state["running"] else None

            state = wait(looked, 120, f"node-{node} has looked", 0.2)
            if state["found"] > before:
                new_reports = state["reports"][before - state["found"] :]
                wrong += [f"node-{node}: {report['found']}" for report in new_reports]
        for name in self.names:
            self.cluster.agree(name, timeout_s=30)
            said = git(
                "fsck",
                "--strict",
                "--full",
                "--no-dangling",
                cwd=self.cluster.folder_of(VICTIM, name),
                ok=False,
            )
            if said.code:
                wrong.append(f"{name}: {said.err[-300:]}")
        return wrong

    def summary(self) -> dict[str, Any]:
        late, early = self.failures()
        times = sorted(damage.repaired_s for damage in self.done if damage.outcome == "repaired")
        by_kind: dict[str, Counter[str]] = {}
        for damage in self.done:
            by_kind.setdefault(damage.kind, Counter())[damage.outcome] += 1
        return {
            "damages": len(self.done),
            "outcomes": dict(Counter(damage.outcome for damage in self.done)),
            "repaired_s": {"median": times[len(times) // 2], "worst": times[-1]} if times else {},
            "late": [
                asdict(d) for d in self.done if d.outcome == "missed" or d.repaired_s > REPAIRED_S
            ],
            "requests": dict(Counter(asked.what for asked in self.asked)),
            "overloaded": sum(OVERLOADED in asked.error for asked in self.asked),
            "failed_begun_after": late,
            "failed_under_way": early,
            "most_failed_for_one_damage": max(
                Counter(each["damages"][-1] for each in early).values(), default=0
            ),
            "by_kind": {kind: dict(counts) for kind, counts in sorted(by_kind.items())},
        }


def run(
    count: int,
    seed: int,
    folder: Path,
    say: Callable[[str], None] | None = None,
    clients: int = CLIENTS,
    keep_log: Path | None = None,
    only: str = "",
    pushes: int = 0,
) -> dict[str, Any]:
    """Runs the test and returns a summary.
    Its ``wrong`` entry lists the problems found by the final checks."""
    began = time.monotonic()
    cluster = Cluster(folder / "cluster", "direct")
    damages = Damages(cluster, folder, seed, only)
    threads = [threading.Thread(target=damages.client, args=(number,)) for number in range(clients)]
    try:
        damages.prepare()
        damages.age(pushes)
        damages._reports = []
        for thread in threads:
            thread.start()
        time.sleep(2)
        for _ in range(count):
            damage = damages.round()
            if say:
                found = "; ".join(damage.found)[:120]
                say(
                    f"{damage.number:4} {damage.kind:28} {damage.repository:18} {damage.outcome} "
                    f"{damage.repaired_s} s {found}"
                )
            time.sleep(damages.chance.random())
        damages.ending.set()
        for thread in threads:
            thread.join()
        return {
            "seed": seed,
            "seconds": round(time.monotonic() - began, 1),
            **damages.summary(),
            "wrong": damages.judge(),
        }
    finally:
        damages.ending.set()
        damages.going.set()
        for thread in threads:
            if thread.ident is not None:
                thread.join()
        if keep_log is not None:
            keep_log.write_text(cluster.log(VICTIM))
        cluster.close()


def flaws(result: dict[str, Any]) -> list[str]:
    """Returns the reasons why the run failed, if any."""
    found = [f"late: {damage}" for damage in result["late"]]
    for asked in result["failed_begun_after"]:
        found.append(f"failed, though begun after the damage: {asked}")
    if len(result["failed_under_way"]) > result["damages"]:
        found.append(f"{len(result['failed_under_way'])} failed under way")
    found += result["wrong"]
    if not result["outcomes"].get("repaired"):
        found.append("nothing was damaged")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n\n")[0])
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--clients", type=int, default=CLIENTS)
    parser.add_argument(
        "--only", default="", help="damages whose kind has these words in it, such as 'folder of'"
    )
    parser.add_argument(
        "--pushes", type=int, default=0, help="so many pushes into each small repository first"
    )
    parser.add_argument("--log", type=Path, help="where the log of the damaged node is kept")
    given = parser.parse_args()
    # Exit cleanly, so that the cleanup code stops the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="damages-") as folder:
        say = lambda line: print(line, file=sys.stderr, flush=True)  # noqa: T201, E731
        result = run(
            given.count,
            given.seed,
            Path(folder),
            say,
            given.clients,
            given.log,
            given.only,
            given.pushes,
        )
    print(json.dumps(result, indent=2))  # noqa: T201
    found = flaws(result)
    print("\n".join(found) or "no flaw", file=sys.stderr)  # noqa: T201
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
