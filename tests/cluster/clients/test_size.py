"""Pushes, fetches, repairs and clones large files through three nodes with default settings.

The first push contains one file of ``GITQUORUM_TEST_SIZE_MIB`` MiB (default 256). Two more pushes
together add 50 %. The test stores six copies (three replicas, the client, a clone and a spare), so
it needs 9 times the first file's size on disk.
"""

import os
import shutil
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from threading import Event, Thread

import pytest

from tests.support.cluster.harness import GIT, NODES, Cluster, Work, git, git_environment, timed

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1800)]

MIB = 1024**2
TIMEOUT_S = 900.0
PUSH_MIB = int(os.environ.get("GITQUORUM_TEST_SIZE_MIB", "256"))
FILES = {1: (1, PUSH_MIB), 2: (1, PUSH_MIB // 4), 3: (4, PUSH_MIB // 16)}
"""For each push, the number of files and the size of each in MiB."""

COPIES = 6
"""The disk must fit this many copies of the pushed data: the client's copy, three replicas, one
clone and one spare."""

NODE_BYTES_MAX = 200 * MIB
GIT_BYTES_MAX = 100 * MIB
"""Memory limits for a node and for each of its git processes.
Both limits are smaller than the largest file."""


class Memory(Thread):
    """Samples the memory allocated by nodes and their git processes, and records the peaks."""

    def __init__(self, nodes: list[int]) -> None:
        super().__init__(name="memory", daemon=True)
        self._nodes = nodes
        self._ended = Event()
        self.peaks: dict[str, int] = defaultdict(int)
        """The peak memory use in bytes. The key is "node" or the name of a git command."""
        self.start()

    def run(self) -> None:
        while not self._ended.wait(0.1):
            for node in self._nodes:
                self._look(node, "node")

    def _look(self, pid: int, kind: str = "") -> None:
        with suppress(OSError):  # the process exited between two reads
            words = Path(f"/proc/{pid}/cmdline").read_bytes().decode().split("\0")
            kind = kind or next(
                (word for word in words[1:] if word and not word.startswith("-")), "git"
            )
            _, found, rest = Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")
            self.peaks[kind] = max(self.peaks[kind], int(rest.split()[0]) * 1024 if found else 0)
            for task in Path(f"/proc/{pid}/task").iterdir():
                for child in (task / "children").read_text().split():
                    self._look(int(child))

    def close(self) -> None:
        self._ended.set()
        self.join()


@pytest.fixture
def roomy(tmp_path: Path) -> Iterator[Path]:
    """Yields a folder with enough free space, and always removes it afterwards."""
    needed = COPIES * sum(files * size_mib for files, size_mib in FILES.values()) * MIB
    free = shutil.disk_usage(tmp_path).free
    assert free > needed, (
        f"this test needs {needed / 1e9:.0f} GB in {tmp_path}, where {free / 1e9:.0f} are free: "
        "make room, give pytest another --basetemp, "
        f"or set GITQUORUM_TEST_SIZE_MIB to less than {PUSH_MIB}"
    )
    yield tmp_path
    shutil.rmtree(tmp_path, ignore_errors=True)


def grow(source: Path, number: int) -> str:
    """Adds a commit of incompressible files, and returns its ID."""
    files, size_mib = FILES[number]
    settings = (
        "-c",
        "core.compression=0",
        "-c",
        "core.bigFileThreshold=1m",
        "-c",
        "fastimport.unpackLimit=0",
    )
    command = [GIT, *settings, "fast-import", "--quiet", "--force"]
    with subprocess.Popen(
        command, cwd=source, env=git_environment(), stdin=subprocess.PIPE
    ) as importing:
        assert importing.stdin is not None
        write = importing.stdin.write
        write(
            b"commit refs/heads/main\ncommitter Ada <ada@example.org> 1700000000 +0000\ndata 1\nx\n"
        )
        write(b"from refs/heads/main^0\n" if number > 1 else b"")
        for file in range(files):
            write(b"M 644 inline %d/%d\ndata %d\n" % (number, file, size_mib * MIB))
            for _ in range(size_mib):
                write(os.urandom(MIB))
            write(b"\n")
    assert importing.returncode == 0
    return git("rev-parse", "main", cwd=source).out.strip()


def damage(pack: Path) -> None:
    """Flips one bit in the middle of the pack."""
    pack.chmod(0o644)
    with pack.open("r+b") as file:
        file.seek(pack.stat().st_size // 2)
        (byte,) = file.read(1)
        file.seek(-1, os.SEEK_CUR)
        file.write(bytes([byte ^ 1]))


def test_nodes_use_little_memory_to_transfer_large_files(roomy: Path) -> None:
    source = roomy / "source.git"
    copy = roomy / "copy.git"
    git("init", "--quiet", "--bare", str(source), cwd=roomy)
    git("init", "--quiet", "--bare", str(copy), cwd=roomy)
    with closing(Cluster(roomy / "cluster", "direct")) as cluster, timed() as elapsed:
        cluster.up()

        def step(what: str) -> None:
            print(f"{elapsed():5.0f} s  {what}", flush=True)  # noqa: T201  # pytest shows it with a failure

        with closing(Memory([cluster.pid(node) for node in NODES])) as memory:
            name = cluster.create()
            for node, reader in zip(NODES, (2, 3, 1), strict=True):
                tip = grow(source, node)
                step("{} files of {} MiB made".format(*FILES[node]))
                pushed = git(
                    "push", cluster.url(node, name), "main", cwd=source, timeout_s=TIMEOUT_S
                )
                assert "committed on" in pushed.err
                # The third node may lag by more than a read's 5 s timeout.
                cluster.agree(name, timeout_s=TIMEOUT_S)
                step(f"pushed through node-{node}")
                git(
                    "-c",
                    "fetch.unpackLimit=1",
                    "fetch",
                    "--quiet",
                    cluster.url(reader, name),
                    "main:main",
                    cwd=copy,
                    timeout_s=TIMEOUT_S,
                )
                assert Work(copy).tip("main") == tip
                step(f"fetched through node-{reader}")
            for node in NODES:
                packs = sorted((cluster.bare(node, name) / "objects" / "pack").glob("*.pack"))
                damage(packs[node % len(packs)])
            found = cluster.cli("verify", name, ok=False, timeout_s=TIMEOUT_S)
            assert "damage found: 3, repaired: 3" in found.err, found.said
            step("another pack damaged on each node, found and repaired by gitquorum verify")
            for node in NODES:
                shutil.rmtree(copy)
                git(
                    "clone",
                    "--quiet",
                    "--bare",
                    cluster.url(node, name),
                    str(copy),
                    cwd=roomy,
                    timeout_s=TIMEOUT_S,
                )
                assert Work(copy).tip("main") == tip
                step(f"all cloned through node-{node}")
    for what, most in sorted(memory.peaks.items()):
        print(f"{most / MIB:7.0f} MiB at most: {what}")  # noqa: T201
    assert {"node", "index-pack", "upload-pack", "pack-objects"} <= memory.peaks.keys()
    assert memory.peaks.pop("node") < NODE_BYTES_MAX
    assert max(memory.peaks.values()) < GIT_BYTES_MAX
