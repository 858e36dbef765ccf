"""Measures the space saved by compressing old history (K7), and checks that clients see no difference.

    .venv/bin/python -m bench.old_history [--pushes 3000] [--json]

Three real nodes receive pushes, each in a change of its own. Then node-1 starts with a tiny ``history_days``, and is killed
after its first block. It starts again and finishes. Finally a bit of a block is flipped, and the scrub has to repair it.
"""

import argparse
import os
import re
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import patch
from urllib.request import urlopen

from node.command.client import request
from node.command.drill.load import Lane
from node.command.drill.push import Fate
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME, connect_reader
from node.storage.journal.tables.blocks import ROWS_MAX
from node.storage.journal.tables.compaction import NEWEST_PLAIN
from tests.support.cluster.lab import Lab, lab, machine, tell
from tests.support.waiting import wait

NAME = "bench/old-history"
PAGE = 100
TIMEOUT_S = 300.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.old_history", description="What compressing old history saves.")
    parser.add_argument("--pushes", type=int, default=3000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.pushes < NEWEST_PLAIN + 2 * ROWS_MAX:
        parser.error(f"two blocks need {NEWEST_PLAIN + 2 * ROWS_MAX} pushes")
    with lab() as cluster:
        result, checks = measure(cluster, options.pushes)
    lines = [f"{name}: {value}" for name, value in (result | checks).items()]
    tell({**result, **checks, **machine()}, options.json, "\n".join(lines))
    return int(not all(checks.values()))


def measure(cluster: Lab, pushes: int) -> tuple[dict[str, object], dict[str, bool]]:
    file = cluster.node(1).data / FOLDER_NAME / FILE_NAME
    push(cluster, pushes)
    changes = version(cluster)
    due = (changes - NEWEST_PLAIN) // ROWS_MAX
    pages, audited, before = list(history(cluster, changes)), audit(cluster), space(file)
    cluster.kill(1)
    with patch.dict(os.environ, GITQUORUM_HISTORY_DAYS="0.00001"):
        cluster.start(1)
        wait(lambda: blocks(file) > 0, TIMEOUT_S, "the first block is made", 0.005)
        cluster.kill(1)
        at_kill = blocks(file)
        cluster.start(1)
        wait(lambda: blocks(file) >= due, TIMEOUT_S, "all blocks are made")
    cluster.wait_well(TIMEOUT_S)
    due = blocks(file)
    after, old = space(file), due * ROWS_MAX
    plain_bytes = sum(size for table, size in before.items() if "history" in table) / changes
    old_bytes = plain_bytes - (sum(before.values()) - sum(after.values())) / old
    result = {"changes": changes, "blocks": due, "blocks_at_kill": at_kill, "before": before, "after": after}
    checks = {
        "a_third": 3 * old_bytes <= plain_bytes,
        "same_history": list(history(cluster, changes)) == pages,
        "same_audit": audit(cluster) == audited,
    }
    sys.stderr.write(f"compressed at versions {changes} to {version(cluster)}: {checks}; now a bit is flipped\n")
    checks["flip_repaired"] = flip_is_repaired(cluster, file, due)
    return result | {"bytes_plain": round(plain_bytes), "bytes_old": round(old_bytes)}, checks


def push(cluster: Lab, pushes: int) -> None:
    with closing(cluster.client(1, cluster.create(NAME), 60.0)) as client:
        lane = Lane([client], "main")
        for number in range(1, pushes + 1):
            assert lane.once().fate is Fate.ACKNOWLEDGED
            if number % 500 == 0:
                sys.stderr.write(f"{number} of {pushes} pushes\n")


def flip_is_repaired(cluster: Lab, file: Path, due: int) -> bool:
    audited = audit(cluster)
    cluster.signal(1, signal.SIGTERM)  # after a SIGKILL, the edit below would remove the log, and the node would rejoin
    wait(lambda: not cluster.alive(1), TIMEOUT_S, "node-1 has stopped")
    with closing(sqlite3.connect(file)) as db, db, db.blobopen("history_blocks", "packed", 1) as blob:
        blob[1000] ^= 1
    assert b"changes are missing" in audit(cluster, code=1)
    with patch.dict(os.environ, GITQUORUM_HISTORY_DAYS="0.00001"):
        cluster.start(1)
    cluster.wait_well(TIMEOUT_S)
    assert request(cluster.node(1).url, "POST", "/scrub", body={}).ok
    wait(lambda: cluster.local(1, "/scrub").get("repaired") and blocks(file) == due, TIMEOUT_S, "the block is made again")
    return audit(cluster) == audited


def version(cluster: Lab) -> int:
    return int(request(cluster.node(1).url, "GET", f"/repos/{NAME}").body["version"])


def history(cluster: Lab, changes: int) -> Iterator[bytes]:
    """Yields all pages but the last. The current version is stripped from each, because a repack may raise it at any time."""
    for since in range(0, changes - PAGE, PAGE):
        with urlopen(f"{cluster.node(1).url}/repos/{NAME}/history?since={since}&limit={PAGE}", timeout=60) as answer:
            yield re.sub(rb'"version": ?\d+', b"", answer.read(), count=1)


def audit(cluster: Lab, code: int = 0) -> bytes:
    command = [sys.executable, "-P", "-m", "node", "-C", str(cluster.home.folder), "audit", "--json"]
    done = subprocess.run(command, capture_output=True, check=False)
    assert done.returncode == code, done.stderr
    return done.stdout


def space(file: Path) -> dict[str, int]:
    """Returns the size in bytes of each table's pages, including its indexes."""
    with closing(connect_reader(file)) as db:
        return dict(db.execute("SELECT tbl_name, SUM(pgsize) FROM dbstat JOIN sqlite_schema USING (name) GROUP BY tbl_name"))


def blocks(file: Path) -> int:
    with closing(connect_reader(file)) as db:
        return int(db.execute("SELECT COUNT(*) FROM history_blocks").fetchone()[0])


if __name__ == "__main__":
    raise SystemExit(main())
