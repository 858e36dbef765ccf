"""Cuts the power of a node's ext4 disk during pushes and uploads, restarts the node, and checks
that nothing acknowledged is lost.

    python -m tests.longruns.crash.powercut --cuts 500 --seed 7 [--json]

The same disk is used for all cuts, so everything acknowledged earlier is checked again after each
one. Small and large pushes go to three repositories at once, which are also deleted and recreated.
Several small files of Git LFS are uploaded at a time. Halfway through, the cluster is raised to the
highest level, which writes such files together.

The seed determines when the cuts happen. With ``LD_PRELOAD`` of libeatmydata (fsync does nothing),
data must be lost: that shows that the test can detect a missing fsync.
"""

import argparse
import asyncio
import contextlib
import json
import logging
import os
import random
import select
import signal
import socket
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import structlog

from node.protocol.levels import FINAL
from node.protocol.model.ids import RefName
from node.protocol.model.names import RepositoryName
from tests.longruns.crash import checks
from tests.longruns.crash.ext4 import Ext4, release_stale, why_not
from tests.longruns.crash.subject import Subject, hurry
from tests.longruns.crash.values import A, packed
from tests.support.values.git import LARGE_BYTES, MEDIUM_BYTES

REPOSITORIES = tuple(RepositoryName("alice", f"r{number}") for number in range(3))
BRANCHES = 4
SMALL_PACKS = 24
LARGE_PACKS = 4
UPLOADS_AT_ONCE = 4
STEPS_MAX = 24
DELAY_S_MAX = 0.06
"""The power is cut after a random number of request events plus a random delay, which suits both
slow and fast machines."""
LIFE_S_MAX = 8.0
PATIENCE_S = 60.0
PREFIX = "gitquorum-power-"


@dataclass
class Report:
    cuts: int = 0
    seed: int = 0
    seconds: float = 0.0
    acknowledged: Counter[str] = field(default_factory=Counter)
    """The number of acknowledged requests of each kind, over all runs."""
    in_flight: int = 0
    """The number of requests that were in flight during a power cut.
    Such a request may or may not have taken effect."""
    survived: int = 0
    """The number of requests that were in flight during a power cut and still took effect."""
    busy_cuts: int = 0
    """The number of cuts during which a request was in flight."""
    wrong: list[str] = field(default_factory=list)


class Memory:
    """Tracks what the clients know about each repository: acknowledged changes, and the request in
    flight."""

    def __init__(self) -> None:
        self.exists: dict[str, bool] = {str(name): False for name in REPOSITORIES}
        self.refs: dict[str, dict[str, str]] = {str(name): {} for name in REPOSITORIES}
        self.digests: dict[str, dict[int, str]] = {str(name): {} for name in REPOSITORIES}
        self.asked: dict[str, dict[str, Any]] = {}
        """The request in flight for each repository, if any."""

    def hear(self, message: dict[str, Any], report: Report) -> None:
        repository = message.get("repository", "")
        if message["kind"] == "asked":
            self.asked[repository] = message
        elif message["kind"] == "done":
            asked = self.asked.pop(repository)
            report.acknowledged[asked["what"]] += 1
            self.digests[repository][message["version"]] = message["digest"]
            self.take(asked)
        elif message["kind"] == "uploaded":
            report.acknowledged[message["what"]] += 1
            self.digests[repository][message["version"]] = message["digest"]
        elif message["kind"] == "refused":
            self.asked.pop(repository)

    def take(self, asked: dict[str, Any]) -> None:
        repository = asked["repository"]
        if asked["what"] in ("create", "delete"):
            self.exists[repository] = asked["what"] == "create"
            self.refs[repository] = {}
        else:
            self.refs[repository][asked["ref"]] = asked["oid"]


class Cuts:
    """Runs a series of power cuts on one disk."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.chance = random.Random(seed)
        self.report = Report(seed=seed)
        self.memory = Memory()
        self.packs = [
            packed(folder / "packs", f"small-{n}", size=1500)[0] for n in range(SMALL_PACKS)
        ]
        self.packs += [
            packed(folder / "packs", f"large-{n}", size=LARGE_BYTES if n % 2 else MEDIUM_BYTES)[0]
            for n in range(LARGE_PACKS)
        ]
        self.disk = Ext4(folder)
        self.data = self.disk.path / "data"
        self.epoch = 0
        self.is_upgraded = False

    def run(self, cuts: int) -> Report:
        began = time.monotonic()
        with self.disk:
            for number in range(cuts):
                self.is_upgraded = number >= cuts // 2
                self.one()
                if self.report.cuts % 50 == 0:
                    sys.stderr.write(
                        f"{self.report.cuts} cuts, {sum(self.report.acknowledged.values())} "
                        "acknowledged\n"
                    )
                if self.report.wrong:
                    break
        self.report.seconds = round(time.monotonic() - began, 1)
        return self.report

    def one(self) -> None:
        self.epoch += 1
        self._live_and_die()
        self.disk.unmount()
        self.disk.mount()
        self.epoch += 1
        told = self._child(self._look, None)
        found = next((one for one in told if one["kind"] == "found"), None)
        problems = [one["error"] for one in told if one["kind"] == "broke"]
        if found is None:
            problems.append(f"the node does not start again: {told[-1:]}")
        else:
            problems += [*found["problems"], *self._compare(found)]
        self.report.cuts += 1
        self.report.wrong += [
            f"seed {self.report.seed} cut {self.report.cuts}: {problem}" for problem in problems
        ]

    # ------------------------------------------------------------ before a cut

    def _live_and_die(self) -> None:
        """Runs pushes until the power is cut."""
        cut_at = self.chance.randrange(1, STEPS_MAX), self.chance.random() * DELAY_S_MAX
        seed = self.chance.random()
        told = self._child(lambda tell: self._push(tell, seed), cut_at)
        for message in told:
            self.memory.hear(message, self.report)
        self.report.busy_cuts += bool(self.memory.asked)
        self.report.in_flight += len(self.memory.asked)

    async def _push(self, tell: Callable[..., None], seed: float) -> None:
        node = Subject(self.data, (A,), lambda kind, **facts: None, None, [], f"life {self.epoch}")
        await node.start()
        if self.is_upgraded:
            await node.journal.levels.raise_to(FINAL)
        tell("started")
        async with asyncio.TaskGroup() as group:
            for name in REPOSITORIES:
                group.create_task(self._writer(node, tell, name, random.Random(f"{seed} {name}")))

    async def _writer(
        self, node: Subject, tell: Callable[..., None], name: RepositoryName, chance: random.Random
    ) -> None:
        """Sends requests until one fails. A request must fail once the disk has lost power."""
        key = str(name)
        while True:
            exists = (await node.register(name.key)).exists
            if exists and chance.random() < 0.25:
                uploads = (self._upload(node, tell, name, chance) for _ in range(UPLOADS_AT_ONCE))
                if not all(await asyncio.gather(*uploads)):
                    return
            told: list[dict[str, Any]] = []
            node_tell = lambda kind, told=told, **facts: told.append({"kind": kind, **facts})  # noqa: E731
            if not exists or chance.random() < 0.04:
                tell("asked", repository=key, what="delete" if exists else "create")
                outcome = await (
                    node.delete(name, node_tell) if exists else node.create(name, node_tell)
                )
            else:
                ref = RefName(f"refs/heads/b{chance.randrange(BRANCHES)}")
                large = chance.random() < 0.1
                pack = chance.choice(
                    self.packs[SMALL_PACKS:] if large else self.packs[:SMALL_PACKS]
                )
                tell(
                    "asked",
                    repository=key,
                    what="large push" if large else "small push",
                    ref=ref,
                    oid=pack.tip,
                )
                outcome = await node.push(ref, pack, name, node_tell)
            committed = next((one for one in told if one["kind"] == "committed"), None)
            if outcome and committed:
                tell(
                    "done", repository=key, version=committed["version"], digest=committed["digest"]
                )
            elif any(one["kind"] in ("rejected", "no") for one in told):
                tell("refused", repository=key)
            else:
                # The outcome is unknown, or the power cut aborted the request; the next start
                # checks it.
                return

    async def _upload(
        self, node: Subject, tell: Callable[..., None], name: RepositoryName, chance: random.Random
    ) -> bool:
        what = "small file at the highest level" if self.is_upgraded else "small file"

        def node_tell(kind: str, **facts: Any) -> None:
            if kind == "committed":
                tell("uploaded", repository=str(name), what=what, **facts)

        return await node.upload(chance.randbytes(chance.randrange(20_000)), name, node_tell)

    def _child(
        self, function: Callable[[Callable[..., None]], Any], cut_after: tuple[int, float] | None
    ) -> list[dict[str, Any]]:
        """Runs ``function`` in a child process.
        ``cut_after=(n, s)`` cuts the power s seconds after message number n + 1."""
        ours, theirs = socket.socketpair()
        pid = os.fork()
        if pid == 0:
            ours.close()
            _in_child(function, theirs)
        theirs.close()
        told: list[dict[str, Any]] = []
        held = b""
        cut_at: float | None = None
        give_up_at = time.monotonic() + PATIENCE_S
        try:
            while True:
                now = time.monotonic()
                if (cut_at is not None and now >= cut_at) or now > give_up_at:
                    break
                ready, _, _ = select.select([ours], [], [], (cut_at or give_up_at) - now)
                if not ready:
                    continue
                data = ours.recv(65536)
                if not data:
                    break
                *lines, held = (held + data).split(b"\n")
                told += [json.loads(line) for line in lines]
                if cut_after is not None and told and cut_at is None:
                    give_up_at = min(give_up_at, time.monotonic() + LIFE_S_MAX)
                if cut_after is not None and cut_at is None and len(told) > cut_after[0]:
                    cut_at = time.monotonic() + cut_after[1]
            if cut_after is not None:
                self.disk.cut()
                # The child may have sent messages just before the cut. Read them before killing it.
                ours.setblocking(False)
                with contextlib.suppress(BlockingIOError):
                    while data := ours.recv(65536):
                        held += data
                told += [json.loads(line) for line in held.split(b"\n")[:-1]]
        finally:
            _end(pid)
            ours.close()
        return told

    # ------------------------------------------------------------ after a cut

    async def _look(self, tell: Callable[..., None]) -> None:
        node = Subject(self.data, (A,), lambda kind, **facts: None, None, [], f"life {self.epoch}")
        await node.start()
        await node.settle()
        problems = (
            await checks.leftovers(node)
            + await checks.visible(node, [])
            + await node.settle_doubts()
        )
        found: dict[str, Any] = {}
        await node.runtime.service.access.refresh()
        for name in REPOSITORIES:
            # The node would finish an interrupted deletion a little later.
            await node.runtime.service.names.transitions.finish(name.key)
            register = await node.register(name.key)
            problems += checks.large_files(node, register)
            entries = []
            while page := await node.journal.history(name.key, len(entries), 256):
                entries += page
            found[str(name)] = {
                "exists": register.exists,
                "refs": {ref: value.oid for ref, value in register.refs.items()},
                "digests": [entry.change.position.digest for entry in entries],
            }
        await node.settle()
        problems += await checks.visible(node, [])
        await node.stop()
        tell("found", problems=problems, repositories=found)

    def _compare(self, found: dict[str, Any]) -> list[str]:
        """Compares the recovered state with what the clients were told.
        No request is still in doubt at this point."""
        wrong = []
        for name, there in found["repositories"].items():
            for version, digest in self.memory.digests[name].items():
                if there["digests"][version - 1 : version] != [digest]:
                    wrong.append(f"{name} version {version} was acknowledged and is lost")
            asked = self.memory.asked.pop(name, None)
            if (there["exists"], there["refs"]) != self._known(name) and asked is not None:
                self.memory.take(asked)
                self.report.survived += 1
            if (there["exists"], there["refs"]) != self._known(name):
                wrong.append(
                    f"{name} is {there['exists'], there['refs']}, "
                    f"acknowledged was {self._known(name)}"
                )
        return wrong

    def _known(self, name: str) -> tuple[bool, dict[str, str]]:
        return self.memory.exists[name], self.memory.refs[name]


def _in_child(function: Callable[[Callable[..., None]], Any], link: socket.socket) -> None:
    """Runs ``function`` in the forked child, and exits without returning."""
    os.setsid()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def tell(kind: str, **facts: Any) -> None:
        link.sendall(json.dumps({"kind": kind, **facts}).encode() + b"\n")

    try:
        asyncio.run(function(tell))
    except BaseException as error:
        with contextlib.suppress(OSError):
            tell("broke", error=repr(error))
    finally:
        os._exit(0)


def _end(pid: int) -> None:
    """Kills the process and its git processes, so that nothing keeps the disk busy."""
    for other in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(other) == pid and other != pid:
                os.kill(other, signal.SIGKILL)
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="tests.longruns.crash.powercut",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("--cuts", type=int, default=50)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--json", action="store_true")
    asked = parser.parse_args(arguments)
    hurry()
    why = why_not()
    if why:
        sys.stderr.write(f"cannot be run here: {why}\n")
        return 2
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    # Exit cleanly on SIGTERM, so that the disk is unmounted.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    release_stale(PREFIX)
    base = Path("/dev/shm") if os.access("/dev/shm", os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix=f"{PREFIX}{os.getpid()}-", dir=base) as folder:
        report = Cuts(Path(folder), asked.seed).run(asked.cuts)
    if asked.json:
        sys.stdout.write(json.dumps(vars(report)) + "\n")
    else:
        known = ", ".join(
            f"{number} × {what}" for what, number in sorted(report.acknowledged.items())
        )
        sys.stdout.write(
            f"{report.cuts} cuts (seed {report.seed}) in {report.seconds} s; acknowledged: "
            f"{known}\n"
        )
        sys.stdout.write(
            f"under way at a cut: {report.in_flight}, "
            f"of which {report.survived} were there afterwards\n"
        )
        for wrong in report.wrong:
            sys.stdout.write(f"WRONG {wrong}\n")
    return 1 if report.wrong else 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
