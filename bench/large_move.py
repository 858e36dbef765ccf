"""Imports, collects, backs up, restores and clones two large repositories on three real nodes, with
the default limits.

python -m bench.large_move [--mib 3072] [--commit-mib 32] [--refs 100000] [--pack-bytes-max N]

One repository has many bytes, and the other has many refs. The import runs undisturbed for its
time. Then each step is killed partway through, and repeated. A sweep is interrupted by killing the
nodes. TMPDIR needs twelve times --mib.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.protocol.repack import PIECE_BYTES
from tests.support.cluster.harness import Work, git, git_environment, run
from tests.support.cluster.lab import Lab, lab, machine, peak_mib, tell
from tests.support.waiting import wait

MIB = 1024**2
NODES = (1, 2, 3)
TIMEOUT_S = 4 * 3600.0
NODE_MIB_MAX = 250
IMPORT_RATIO_MAX = 2.0


def many_bytes(path: Path, mib: int, commit_mib: int) -> Path:
    """The files are random, so git is told not to compress them or to look for deltas."""
    work = Work.init(path)
    work.git("config", "core.compression", "0")
    work.git("config", "core.bigFileThreshold", "512k")
    with subprocess.Popen(
        ["git", "fast-import", "--quiet"], cwd=path, env=git_environment(), stdin=subprocess.PIPE
    ) as process:
        assert process.stdin is not None
        for at in range(0, mib, commit_mib):
            process.stdin.write(
                b"commit refs/heads/main\ncommitter Ada <ada@example.org> %d +0000\ndata 0\n" % at
            )
            for part in range(min(commit_mib, mib - at)):
                process.stdin.write(
                    b"M 644 inline part-%d\ndata %d\n%s\n" % (part, MIB, os.urandom(MIB))
                )
    assert process.returncode == 0
    return path


def many_refs(path: Path, count: int) -> Path:
    """Every tag has a commit of its own."""
    Work.init(path)
    commit = (
        b"commit refs/heads/main\nmark :%d\ncommitter Ada <ada@example.org> %d +0000\ndata 0\n"
        b"M 644 inline f\ndata 8\n%08d\n"
    )
    stream = b"".join(commit % (n, n, n) for n in range(1, count + 1))
    git("fast-import", "--quiet", cwd=path, stdin=stream, timeout_s=TIMEOUT_S)
    commits = git("rev-list", "main", cwd=path, timeout_s=TIMEOUT_S).out.split()
    # git would first write one file for each ref, which takes minutes.
    (path / ".git" / "packed-refs").write_text(
        "".join(f"{oid} refs/tags/v{n}\n" for n, oid in enumerate(commits))
    )
    return path


def fingerprint(repository: Path) -> str:
    """A digest of all refs, and of the objects that they reach."""
    listings = ("for-each-ref",), ("rev-list", "--objects", "--no-object-names", "--all")
    lines = sorted(
        line
        for each in listings
        for line in git(*each, cwd=repository, timeout_s=TIMEOUT_S).out.splitlines()
    )
    return sha256("\n".join(lines).encode()).hexdigest()


def stock_git_s(source: Path, folder: Path) -> float:
    """The time that stock git needs to copy and to check the repository."""
    copy = folder / "stock.git"
    took_s = git(
        "clone",
        "-q",
        "--mirror",
        "--no-local",
        str(source),
        str(copy),
        cwd=folder,
        timeout_s=TIMEOUT_S,
    ).seconds
    (pack,) = copy.glob("objects/pack/*.pack")
    took_s += git(
        "index-pack",
        "--strict",
        "-o",
        str(copy / "checked.idx"),
        str(pack),
        cwd=copy,
        timeout_s=TIMEOUT_S,
    ).seconds
    shutil.rmtree(copy)
    return took_s


class Move:
    """Takes one repository through all steps."""

    def __init__(self, cluster: Lab, folder: Path, source: Path) -> None:
        self._cluster = cluster
        self._folder = folder
        self._source = source
        self._name = f"acme/{source.name}"
        self._url = cluster.node(1).url
        self._environment = git_environment(
            HOME=str(folder), TMPDIR=str(folder), GITQUORUM_HOME=str(cluster.home.folder)
        )
        self._steps: dict[str, dict[str, float | bool]] = {}
        self._node_mib = 0

    def run(self) -> dict[str, object]:
        name = self._name
        backups = self._folder / "backups"
        clone = self._folder / "clone.git"
        stock_s = stock_git_s(self._source, self._folder)
        importing = self._gitquorum("repo", "import", str(self._source), name)
        import_s = self._time(importing)
        self._erase()
        self._step("import", importing, import_s / 3)
        self._sweep()
        self._step("backup", self._gitquorum("backup", str(backups)), stock_s / 8)
        self._erase()
        self._step(
            "restore", self._gitquorum("restore", str(backups), "--only", name), import_s / 3
        )
        cloning = ["git", "clone", "--quiet", "--mirror", f"{self._url}/{name}.git", str(clone)]
        self._step("clone", cloning, stock_s / 8, lambda: shutil.rmtree(clone, ignore_errors=True))
        equal = fingerprint(clone) == fingerprint(self._source)
        self._note_memory()
        self._erase()
        for path in (backups, clone, self._source):
            shutil.rmtree(path)
        times = {
            "stock_git_s": round(stock_s, 1),
            "import_s": import_s,
            "ratio": round(import_s / stock_s, 2),
        }
        return {"equal": equal, "node_mib": self._node_mib, **times, **self._steps}

    def _gitquorum(self, *arguments: str) -> list[str]:
        return [sys.executable, "-P", "-m", "node", *arguments, "--node", self._url]

    def _time(self, command: list[str]) -> float:
        return round(run(command, self._environment, self._folder, TIMEOUT_S).seconds, 2)

    def _step(
        self,
        step: str,
        command: list[str],
        kill_s: float,
        clean_up: Callable[[], None] = lambda: None,
    ) -> None:
        """``killed`` is false in the result if the command ended before the kill."""
        with subprocess.Popen(
            command,
            env=self._environment,
            cwd=self._folder,
            stdout=subprocess.DEVNULL,
            process_group=0,
        ) as process:
            try:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(kill_s)
            finally:
                killed = process.poll() is None
                if killed:
                    os.killpg(process.pid, signal.SIGKILL)
        clean_up()
        self._record(step, killed, kill_s, self._time(command))

    def _record(self, step: str, killed: bool, kill_s: float, again_s: float) -> None:
        self._note_memory()
        self._steps[step] = {
            "killed": killed,
            "killed_after_s": round(kill_s, 2),
            "again_s": round(again_s, 2),
        }
        sys.stderr.write(f"{self._name}: {step} {self._steps[step]}, {self._node_mib} MiB so far\n")

    def _sweep(self) -> None:
        """Kills the nodes when the sweep has stored its first piece. A small repository has no
        pieces, and is killed at once."""
        cluster = self._cluster
        path = f"/repos/{self._name}/sweep"
        marked_at = time.monotonic()
        assert request(self._url, "POST", path, body={"now": False}).ok

        def has_begun() -> bool:
            state = request(self._url, "GET", path).body
            return bool(state["done_bytes"] or not state["running"] or state["size"] <= PIECE_BYTES)

        wait(has_begun, TIMEOUT_S, "the sweep has stored a piece", 0.2)
        killed = request(self._url, "GET", path).body["running"]
        kill_s = time.monotonic() - marked_at
        self._note_memory()
        for number in NODES:
            cluster.kill(number)
        began_at = min([cluster.start(number) for number in NODES])
        cluster.wait_well()
        wait(
            lambda: cluster.local(1, path).get("running") is False,
            TIMEOUT_S,
            "the sweep has ended",
            1,
        )
        self._record("sweep", killed, kill_s, time.monotonic() - began_at)

    def _erase(self) -> None:
        self._time(self._gitquorum("repo", "delete", self._name, "--permanent", "--yes"))

    def _note_memory(self) -> None:
        running = filter(None, map(processes.running, self._cluster.nodes))
        self._node_mib = max(self._node_mib, *(peak_mib(process.pid) for process in running))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.large_move", description=__doc__)
    parser.add_argument(
        "--mib", type=int, default=3072, help="of the repository with many bytes; 0 leaves it out"
    )
    parser.add_argument("--commit-mib", type=int, default=32, help="that each of its commits adds")
    parser.add_argument(
        "--refs",
        type=int,
        default=100_000,
        help="of the repository with many refs; 0 leaves it out",
    )
    parser.add_argument(
        "--pack-bytes-max",
        type=int,
        help="a lower limit for the nodes, to try the benchmark with small sizes",
    )
    options = parser.parse_args()
    if options.pack_bytes_max:
        os.environ["GITQUORUM_PACK_BYTES_MAX"] = str(options.pack_bytes_max)
    results: dict[str, dict[str, object]] = {}
    with tempfile.TemporaryDirectory() as name, lab() as cluster:
        folder = Path(name)
        if options.mib:
            results["bytes"] = Move(
                cluster, folder, many_bytes(folder / "bytes", options.mib, options.commit_mib)
            ).run()
        if options.refs:
            results["refs"] = Move(cluster, folder, many_refs(folder / "refs", options.refs)).run()
    tell(
        {**results, "goals": {"node_mib": NODE_MIB_MAX, "ratio": IMPORT_RATIO_MAX}, **machine()},
        True,
        "",
    )
    if not all(each["equal"] for each in results.values()):
        sys.exit("a clone differs from its source")


if __name__ == "__main__":
    main()
