"""Runs many clones at once, as a CI system does, from a cluster and from ``git http-backend`` on the same machine.

Both serve the same repository, and rounds alternate. All clones of a round start together, at low priority, because a build
farm has its own processors. One more client requests a clone and never reads it. In each side's last round, small pushes
go to another repository, one after the other. The output shows failed clones, wall times and their ratio, the processor
time of each side's servers, the time of a small push with and without clones, and the number of ``git upload-pack`` processes.
If the clients share the machine, they use most of the wall time. Everything runs on loopback, and is removed at the end.

    .venv/bin/python -m bench.crowd --repository FOLDER [--pushes 20] [--clones 48] [--through 3] [--rounds 3] [--json]

A repository that arrived in one push is one pack, which git sends unchanged. A repository that grew over many pushes has many
packs, and git looks for deltas between them for every clone that it serves.
"""

import argparse
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import urlsplit

import psutil

from api.git.pkt import pkt
from node.command.cluster.selfcheck import git_environment
from node.command.local import processes
from tests.support.cluster.backend import http_backend
from tests.support.cluster.lab import lab, machine, tell
from tests.support.cluster.stock_git import git

CLONE_S = 900
PAUSE_S = 0.3
"""The pause between small pushes. Without it, the pushes would starve the clones."""
ALONE = 20
"""The number of small pushes before the first round."""

FARM = """
[ -w /proc/self/autogroup ] && echo 19 >/proc/self/autogroup
for url; do
    n=$((n + 1))
    { nice -n 19 git clone --quiet --branch grown "$url" $n 2>$n.failed && rm $n.failed; } &
done
wait
"""
"""Runs in its own session, because Linux divides CPU time among sessions first, and ``nice`` applies only within a session. In
this process's session, 200 clones would get three times the CPU share of the timed ``git push``, whatever the server does."""


@dataclass(frozen=True, slots=True)
class Crowd:
    """One round of one side."""

    seconds: float
    failed: tuple[str, ...]
    """git's error output for each failed clone."""
    served_s: float
    """Processor time of the servers, and of every process that they started and that has ended."""
    pushes_ms: tuple[float, ...] = ()


class Pusher:
    """A working copy that pushes one small commit at a time."""

    def __init__(self, folder: Path, name: str, url: str) -> None:
        self._home = folder
        self._work = folder / name
        git(folder, folder, "init", "--quiet", str(self._work))
        git(folder, self._work, "remote", "add", "origin", url)

    def push(self) -> float:
        """Pushes one commit, and returns the milliseconds it took."""
        git(self._home, self._work, "commit", "--quiet", "--allow-empty", "--message", "more")
        began = time.perf_counter()
        git(self._home, self._work, "push", "--quiet", "origin", "HEAD:main")
        return (time.perf_counter() - began) * 1000

    def alone(self) -> float:
        return statistics.median([self.push() for _ in range(ALONE)])


def main() -> int:
    options = _options()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-crowd-")))
        farm = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-farm-", dir=options.into)))
        count = stack.enter_context(counted(folder))
        cluster = stack.enter_context(lab(options.broker))
        server = stack.enter_context(http_backend(folder / "backend", options.clones + 4))
        backend = server.create("bench/crowd")
        name = cluster.create("bench/crowd")
        nodes = [f"{node.url}/{name}.git" for node in cluster.nodes[: options.through]]
        for url in (nodes[0], backend):
            fill(folder, options.repository, url, options.pushes)
        pusher = Pusher(folder, "ours", f"{cluster.nodes[-1].url}/{cluster.create('bench/small')}.git")
        other = Pusher(folder, "theirs", server.create("bench/small"))
        alone_ms = pusher.alone(), other.alone()
        members = [found for node in cluster.nodes if (found := processes.running(node))]
        others = [child for child in psutil.Process().children() if child not in members]
        servers = [*others, *(worker for each in others for worker in each.children())]
        ours, theirs, started = list[Crowd](), list[Crowd](), list[int]()
        for number in range(options.rounds):
            for side in ("ours", "theirs") if number % 2 else ("theirs", "ours"):
                if side == "theirs":
                    theirs.append(crowd(farm, [backend], options.clones, servers))
                    continue
                before = count()
                with unread(nodes[0], options.repository):
                    ours.append(crowd(farm, nodes, options.clones, members))
                started.append(count() - before)
        pushed = crowd(farm, nodes, options.clones, members, pusher)
        pushed_there = crowd(farm, [backend], options.clones, servers, other)
    ratio = statistics.median(mine.seconds / other.seconds for mine, other in zip(ours, theirs, strict=True))
    served = statistics.median(mine.served_s / other.served_s for mine, other in zip(ours, theirs, strict=True))
    push_ms, backend_push_ms = (
        {"alone": round(alone, 1), "meanwhile": round(statistics.median(each.pushes_ms), 1)}
        for alone, each in zip(alone_ms, (pushed, pushed_there), strict=True)
    )
    failed = sum(len(each.failed) for each in (*ours, pushed))
    result = {
        "clones": options.clones,
        "through": options.through,
        "pushes": options.pushes,
        "ratio": round(ratio, 3),
        "served_ratio": round(served, 3),
        "failed": failed,
        "upload_packs": started,
        "push_ms": push_ms,
        "http_backend_push_ms": backend_push_ms,
        "cluster": [asdict(each) for each in ours],
        "http_backend": [asdict(each) for each in theirs],
        **machine(),
    }
    sentence = (
        f"{options.clones} clones at once through {options.through} nodes, and one that does not read: {failed} failed, "
        f"{ratio:.2f} of git http-backend's time and {served:.2f} of its processor time, "
        f"{started} upload-packs a round; a small push takes {push_ms['alone']} ms alone, {push_ms['meanwhile']} ms meanwhile "
        f"({backend_push_ms['alone']} and {backend_push_ms['meanwhile']} ms to git http-backend)"
    )
    tell(result, options.json, sentence)
    return bool(failed)


def fill(folder: Path, repository: Path, url: str, pushes: int) -> None:
    """Pushes the history in ``pushes`` steps, as it would have grown. The last step adds the other branches and the tags."""
    commits = subprocess.run(
        ["git", "rev-list", "--first-parent", "--reverse", "HEAD"], cwd=repository, capture_output=True, check=True, text=True
    ).stdout.split()
    for number in range(1, pushes):
        git(folder, repository, "push", "--quiet", url, f"{commits[len(commits) * number // pushes]}:refs/heads/grown")
    git(
        folder,
        repository,
        "push",
        "--quiet",
        url,
        "HEAD:refs/heads/grown",
        "refs/heads/*:refs/heads/*",
        "refs/tags/*:refs/tags/*",
    )


def crowd(
    folder: Path, urls: Sequence[str], clones: int, servers: Sequence[psutil.Process], pusher: Pusher | None = None
) -> Crowd:
    """Runs all clones at once, and times them from the first start to the last finish."""
    target = folder / "clones"
    target.mkdir()
    busy = sum(sum(server.cpu_times()[:4]) for server in servers)
    began = time.perf_counter()
    command, pushes = ["sh", "-c", FARM, "farm", *(urls[number % len(urls)] for number in range(clones))], []
    with subprocess.Popen(command, cwd=target, env=git_environment(folder), start_new_session=True) as farm:
        try:
            while pusher is not None and farm.poll() is None and time.perf_counter() < began + CLONE_S:
                pushes.append(pusher.push())
                time.sleep(PAUSE_S)
            farm.wait(CLONE_S)
        finally:
            if farm.poll() is None:
                os.killpg(farm.pid, signal.SIGKILL)
    seconds = time.perf_counter() - began
    busy = sum(sum(server.cpu_times()[:4]) for server in servers) - busy
    failed = tuple(file.read_text() for file in target.glob("*.failed"))
    shutil.rmtree(target)
    return Crowd(round(seconds, 2), failed, round(busy, 2), tuple(round(each, 1) for each in pushes))


@contextmanager
def unread(url: str, repository: Path) -> Iterator[None]:
    """One more client that asks for a clone, and does not read the answer."""
    oids = subprocess.run(["git", "for-each-ref", "--format=%(objectname)"], cwd=repository, capture_output=True, check=True)
    wants = b"".join(pkt(b"want " + oid) for oid in dict.fromkeys(oids.stdout.split()))
    body = pkt(b"command=fetch") + b"0001" + wants + pkt(b"done") + b"0000"
    parts = urlsplit(url)
    head = (
        f"POST {parts.path}/git-upload-pack HTTP/1.1\r\nHost: localhost\r\nGit-Protocol: version=2\r\n"
        f"Content-Type: application/x-git-upload-pack-request\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    with socket.create_connection((parts.hostname, parts.port)) as client:
        client.sendall(head.encode() + body)
        yield


@contextmanager
def counted(folder: Path) -> Iterator[Callable[[], int]]:
    """Wraps git on ``PATH``, and yields a function that counts the ``git upload-pack`` processes started through it."""
    log, real = folder / "started", shutil.which("git")
    (folder / "bin").mkdir()
    wrapper = folder / "bin" / "git"
    wrapper.write_text(f'#!/bin/sh\ncase "$1" in upload-pack) echo >>"{log}";; esac\nexec "{real}" "$@"\n')
    wrapper.chmod(0o755)
    log.touch()
    before = os.environ["PATH"]
    os.environ["PATH"] = f"{wrapper.parent}:{before}"
    try:
        yield lambda: log.stat().st_size
    finally:
        os.environ["PATH"] = before


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Many clones at once, as a ratio to git http-backend.")
    parser.add_argument("--repository", type=Path, required=True, help="a git repository, pushed to both")
    parser.add_argument("--pushes", type=int, default=1, help="in how many pushes its history arrives")
    parser.add_argument("--clones", type=int, default=48)
    parser.add_argument("--through", type=int, default=1, choices=(1, 2, 3), help="how many of the three nodes serve them")
    parser.add_argument("--into", type=Path, help="where the clones go, such as /dev/shm; default: the disk of the servers")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--broker", default=os.environ.get("GITQUORUM_BROKER", "direct"))
    parser.add_argument("--json", action="store_true")
    return parser.parse_args()


if __name__ == "__main__":
    sys.exit(main())
