"""Measures the bytes that a CI job and a push leave on a node. Fails if a job leaves over 3 kB.

A job gets a token, and reports two statuses with it. Each push has one tiny commit, and five jobs.
Requests are sent one at a time to three nodes, so none shares a change with another.

The run does not wait a month. It stops a node, and does with the product's own code what time would
do: it compresses the history, and archives the access records. Objects count as one pack. What has
a fixed limit is left out, such as the write-ahead log and the records of recent transactions.
"""

import argparse
import shutil
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.diagnose.drill.push import ZERO, Fate, commit
from node.protocol.model.ids import Oid
from node.records.access.archive import blocks_of, content_of, tags_by_blob
from node.records.access.credentials.new_tokens import PURGED_MAX
from node.records.access.records import ACCESS_REPOSITORY
from node.service.access.list_follower import SAVE_DELAY_S
from node.storage.git.process import Git, GitLimits
from node.storage.git.read.blobs import read_blobs
from node.storage.journal.codec import read_change
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.tables import blocks, versions
from node.storage.list_index import FOLDER as LIST_FOLDER
from node.storage.threads import Threads
from tests.support.cluster.harness import git_environment
from tests.support.cluster.lab import Lab, keeping_logs, lab, tell

REPOSITORY = "acme/web"
JOB_BYTES_MAX = 3000
JOBS_PER_PUSH = 5
TIMEOUT_S = 60.0
RECENT = "history before compression"

_HISTORY_BYTES = """
    SELECT sum(pgsize) FROM dbstat JOIN sqlite_schema USING (name) WHERE tbl_name LIKE 'history%'"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=500, help="how many pushes, and how many jobs")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    count = options.count
    with lab(access="tokens") as cluster, keeping_logs(cluster):
        cluster.create(REPOSITORY)
        empty = _measure(cluster)
        commits = _push(cluster, count)
        pushed = _measure(cluster)
        for number in range(count):
            _run_job(cluster, number, commits[number // JOBS_PER_PUSH])
        _expire_tokens(cluster, count)
        built = _measure(cluster)

    job = _cost(built - pushed, count)
    figures: dict[str, object] = {"push": _cost(pushed - empty, count), "job": job}
    tell(figures, options.json, "\n".join(f"{name} {cost}" for name, cost in figures.items()))
    if job["total"] > JOB_BYTES_MAX:
        sys.exit(f"a job leaves more than {JOB_BYTES_MAX:,} bytes")


def _cost(growth: Counter[str], count: int) -> dict[str, int]:
    cost = {name: round(size_bytes / count) for name, size_bytes in growth.items()}
    return cost | {"total": sum(cost.values()) - cost[RECENT]}


def _push(cluster: Lab, count: int) -> list[str]:
    commits = [ZERO]
    with closing(cluster.client(1, REPOSITORY, TIMEOUT_S)) as client:
        for number in range(count):
            new, pack = commit(commits[-1], f"Change {number}\n")
            pushed = client.push("refs/heads/main", commits[-1], new, pack)
            assert pushed.fate is Fate.ACKNOWLEDGED, pushed
            commits.append(new)
    return commits[1:]


def _run_job(cluster: Lab, number: int, tested: str) -> None:
    url = cluster.node(1).url
    name = f"job-{10_000_000 + number}"
    headers = {"Authorization": f"Bearer {_new_token(url, name)}"}
    path = f"/api/v3/repos/{REPOSITORY}/statuses/{tested}"
    for state, description in (("pending", "The build has begun"), ("success", "All tests pass")):
        status = {
            "state": state,
            "context": f"ci/test-{number % JOBS_PER_PUSH}",
            "description": description,
            "target_url": f"https://ci.example.org/{REPOSITORY}/{name}",
        }
        answer = request(url, "POST", path, body=status, headers=headers, timeout_s=TIMEOUT_S)
        answer.require("no status")


def _new_token(url: str, name: str) -> str:
    wish = {"for": REPOSITORY, "name": name, "minutes": 1}
    answer = request(url, "POST", "/tokens", body=wish, timeout_s=TIMEOUT_S)
    return str(answer.require("no token")["token"])


def _expire_tokens(cluster: Lab, count: int) -> None:
    """Waits until the tokens have expired, and lets new ones purge them."""
    time.sleep(62)
    for number in range(count // PURGED_MAX + 1):
        _new_token(cluster.node(1).url, f"later-{number}")
    time.sleep(2 * SAVE_DELAY_S)


def _measure(cluster: Lab) -> Counter[str]:
    node = cluster.node(1)
    process = processes.running(node)
    assert process is not None
    process.terminate()
    processes.wait_gone([process], TIMEOUT_S)

    sizes = Counter[str]()
    with TemporaryDirectory() as folder:
        data = Path(shutil.copytree(node.data, f"{folder}/data"))
        with closing(sqlite3.connect(data / FOLDER_NAME / FILE_NAME)) as db:
            sizes["access records"] = _archive_bytes(db, data)
            (sizes[RECENT],) = db.execute(_HISTORY_BYTES).fetchone()
            _compress(db)
            (sizes["history"],) = db.execute(_HISTORY_BYTES).fetchone()
        sizes["objects"] = _pack_bytes(data)
        sizes["index"] = sum(file.stat().st_size for file in (data / LIST_FOLDER).glob("*"))
    cluster.start(1)
    cluster.wait_well()
    return sizes


def _archive_bytes(db: sqlite3.Connection, data: Path) -> int:
    tags = dict[Oid, str]()
    for row in versions.plain(db, ACCESS_REPOSITORY.key, 0, versions.HIGHEST):
        tags |= tags_by_blob(read_change(row.change))
    oids = sorted(tags, key=tags.__getitem__)
    with closing(Threads(1)) as threads, TemporaryDirectory() as home:
        git = Git(Path(home), GitLimits(), threads)
        blobs = read_blobs(git, data / f"{ACCESS_REPOSITORY}.git", oids)
    return len(content_of(blocks_of(oids, blobs)))


def _compress(db: sqlite3.Connection) -> None:
    for repository in (ACCESS_REPOSITORY.key, REPOSITORY):
        rows = list(versions.plain(db, repository, 0, versions.HIGHEST))
        for first in range(0, len(rows), blocks.ROWS_MAX):
            block = blocks.Block.of(rows[first : first + blocks.ROWS_MAX])
            db.execute("INSERT INTO history_blocks VALUES (?, ?, ?, ?, ?)", block)
        db.execute("DELETE FROM history WHERE repository = ?", (repository,))


def _pack_bytes(data: Path) -> int:
    """Includes superseded statuses, although a garbage collection would remove them."""
    git = ["git", "-C", str(data / f"{REPOSITORY}.git")]
    listing = [*git, "cat-file", "--batch-all-objects", "--batch-check=%(objectname)"]
    oids = subprocess.check_output(listing, env=git_environment())
    packing = [*git, "pack-objects", "--quiet", "--delta-base-offset", str(data / "all")]
    subprocess.check_output(packing, input=oids, env=git_environment())
    return sum(file.stat().st_size for file in data.glob("all-*"))


if __name__ == "__main__":
    main()
