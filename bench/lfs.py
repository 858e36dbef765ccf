"""Measures the cost of large files and forks on three real nodes with git-lfs, for ``docs/performance.md``.

python -m bench.lfs [--mb 1000] [--files 1000] [--last-mb 4000]
"""

import argparse
import os
import shutil
import tempfile
import time
from contextlib import closing
from hashlib import sha256
from pathlib import Path
from statistics import median

from bench.ssh import seconds
from node.command.client import connection_to, request
from tests.support.cluster.harness import Work, git
from tests.support.cluster.lab import Lab, lab, machine, tell
from tests.support.waiting import wait

ROUNDS = 40
NODES = (1, 2, 3)
MB = 10**6


def url(cluster: Lab, name: str) -> str:
    return f"{cluster.node(1).url}/{name}.git"


def lfs_push_s(cluster: Lab, folder: Path, name: str, count: int, size: int) -> float:
    cluster.create(name)
    work = Work.init(folder / "large")
    work.git("lfs", "install", "--local")
    work.git("lfs", "track", "*.bin")
    for number in range(count):
        with (work.path / f"{number}.bin").open("wb") as file:
            file.writelines(os.urandom(min(MB, size - at)) for at in range(0, size, MB))
    git("add", ".", cwd=work.path, timeout_s=600)
    work.git("commit", "-q", "-m", "large")
    took_s = git("lfs", "push", url(cluster, name), "main", cwd=work.path, timeout_s=600).seconds
    shutil.rmtree(work.path)
    return round(took_s, 1)


def last_byte_s(cluster: Lab, mb: int) -> float:
    cluster.create("ada/film")
    piece, seen = os.urandom(MB), sha256()
    for _ in range(mb):
        seen.update(piece)
    with closing(connection_to(cluster.node(1).url, 30)) as to:  # the same timeout as git-lfs
        to.request("PUT", f"/ada/film.git/info/lfs/objects/{seen.hexdigest()}", [piece] * mb, {"Content-Length": str(mb * MB)})
        sent_at = time.monotonic()
        assert to.getresponse().status == 200
    return round(time.monotonic() - sent_at, 2)


def push_more_ms(cluster: Lab, folder: Path, with_files: str) -> float:
    """Returns the extra time of a small push without pointers, compared with a repository that never had large files."""
    cluster.create("ada/plain")
    work, more = Work.init(folder / "small"), []
    for _ in range(ROUNDS):
        work.commit()
        times = [work.git("push", "-q", url(cluster, name), "main").seconds for name in (with_files, "ada/plain")]
        more.append(times[0] - times[1])
    return round(1000 * median(more), 1)


def fork(cluster: Lab, folder: Path, mb: int) -> dict[str, float]:
    cluster.create("acme/web")
    work = Work.init(folder / "parent")
    work.git("config", "core.compression", "0")
    work.git("config", "core.bigFileThreshold", "1m")
    for _ in range(0, mb, 100):
        work.commit(size=min(mb, 100) * MB)
        git("push", "-q", url(cluster, "acme/web"), "main", cwd=work.path, timeout_s=600)
    git("update-ref", "--stdin", cwd=work.path, stdin=b"".join(b"create refs/tags/v%d main\n" % n for n in range(999)))
    work.git("push", "-q", "--tags", url(cluster, "acme/web"))
    wait(lambda: all(cluster.local(node, "/repos/acme/web").get("size", 0) > mb * MB for node in NODES), 120, "all have it")
    # A pack that is still staged after its push would not be read again.
    wait(lambda: not any(any(node.data.glob(".stage/*.pack")) for node in cluster.nodes), 300, "the stages are empty", 1)
    before, body = _used(cluster), {"repo_id": "ada/web", "from": "acme/web"}
    took_s = seconds(lambda: request(cluster.node(1).url, "POST", "/repos", body=body, timeout_s=600).body["parent"])
    wait(lambda: all(cluster.local(node, "/repos/ada/web").get("size", 0) > mb * MB for node in NODES), 120, "all have it")
    return {"fork_s": round(took_s, 2), "fork_mb_each_node": round((_used(cluster) - before) / 3 / MB, 2)}


def _used(cluster: Lab) -> int:
    files = (path.lstat() for node in NODES for path in cluster.node(node).data.rglob("*"))
    return 512 * sum({each.st_ino: each.st_blocks for each in files}.values())


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.lfs", description=__doc__)
    parser.add_argument("--mb", type=int, default=1000, help="of the large file, and of the repository that is forked")
    parser.add_argument("--files", type=int, default=1000, help="of 100 KB")
    parser.add_argument("--last-mb", type=int, default=4000, help="of the upload that is timed from its last byte")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, lab() as cluster:
        result: dict[str, object] = {
            "many_files_s": lfs_push_s(cluster, folder := Path(name), "ada/many", options.files, 100_000),
            "push_more_ms": push_more_ms(cluster, folder, "ada/many"),
            "one_file_s": lfs_push_s(cluster, folder, "ada/one", 1, options.mb * MB),
            "last_byte_s": last_byte_s(cluster, options.last_mb),
            **fork(cluster, folder, options.mb),
        }
    tell(result | machine(), True, "")


if __name__ == "__main__":
    main()
