"""How fast ``gitquorum audit`` reads a long history, and how much memory it takes.

    .venv/bin/python -m bench.audit [--changes 100000] [--json]

The history is generated directly, with real signatures of three nodes, which saves an hour of pushing. Then one of its changes
is edited, and the audit has to report it.
"""

import argparse
import asyncio
import os
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bench.journal import MEMBERS, Repository
from node.command.local.home import Cluster, Home
from node.command.local.init import init
from node.crypto.keys import read_private
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.model.certificate import Certificate, SignedVote, StatementKind
from node.protocol.model.change import Change
from node.protocol.model.ids import Ballot, NodeId
from node.storage.journal.journal import SqliteJournal
from tests.support.cluster.lab import machine, tell

REPOSITORIES = 100
AT_LEAST_PER_S = 2_000


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.audit", description="Rate and memory of gitquorum audit.")
    parser.add_argument("--changes", type=int, default=100_000)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="gitquorum-audit-") as folder:
        home = Home(Path(folder) / "state")
        cluster = init(home, nodes=3)
        asyncio.run(write(cluster, options.changes))
        code, seconds, memory_mb, last = audit(home)
        assert code == 0, last
        edit(cluster, options.changes // 2)
        edited, _, _, last = audit(home)
        named = edited == 1 and "1 entries on node-1 cannot be believed" in last
    rate = options.changes / seconds
    result = {"changes": options.changes, "per_s": round(rate), "memory_mb": round(memory_mb), "edited_is_named": named}
    sentence = f"{options.changes} changes, {rate:.0f} a second (at least {AT_LEAST_PER_S}), {memory_mb:.0f} MB at most; "
    tell({**result, **machine()}, options.json, sentence + f"an edited change is {'named' if named else 'MISSED'}: {last}")
    return int(not named or rate < AT_LEAST_PER_S)


async def write(cluster: Cluster, changes: int) -> None:
    """Writes changes into the journal of node-1, as if all three nodes had voted."""
    keys = {NodeId(node.id): read_private(node.key) for node in cluster.nodes}
    journal = SqliteJournal.open(cluster.nodes[0].data, node=MEMBERS.nodes[0], cluster=cluster.name)
    repositories = [Repository(f"bench/of-{number}") for number in range(REPOSITORIES)]
    for _ in range(0, changes, REPOSITORIES):
        made = []
        for repository in repositories:
            made.append(repository.change())
            repository.position = made[-1].position
        ops = [journal.write(CommitOp(each.repository, each), at_ms=1, certificate=prove(each, keys)) for each in made]
        await asyncio.gather(*ops)
    await journal.close()


def prove(change: Change, keys: dict[NodeId, Ed25519PrivateKey]) -> Certificate:
    def signed(kind: StatementKind, nodes: Sequence[NodeId]) -> tuple[SignedVote, ...]:
        message = empty.statement(kind, 1).encode()
        return tuple(SignedVote(node, 1, keys[node].sign(message)) for node in nodes)

    ballot, first = Ballot(1, MEMBERS.nodes[0], 1), MEMBERS.nodes[:1]
    nobody = SignedVote(first[0], 1, b"")
    empty = Certificate(change.repository, MEMBERS.digest, 2, change.position, ballot, (), nobody)
    (decision,) = signed(StatementKind.DECISION, first)
    votes = signed(StatementKind.YES_CHANGE, MEMBERS.nodes[:2])
    return Certificate(change.repository, MEMBERS.digest, 2, change.position, ballot, votes, decision)


def audit(home: Home) -> tuple[int, float, float, str]:
    """Runs the audit. Returns its exit code, seconds, peak megabytes and last line of stderr."""
    command = [sys.executable, "-P", "-m", "node", "-C", str(home.folder), "audit", "--json"]
    began = time.perf_counter()
    with tempfile.TemporaryFile("w+") as said, subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=said) as process:
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        said.seek(0)
        last = (said.read().strip() or "-").splitlines()[-1]
    return process.returncode, time.perf_counter() - began, used.ru_maxrss / 1000, last


def edit(cluster: Cluster, sequence: int) -> None:
    """Edits a change directly in the journal, as the machine's owner could."""
    journal = cluster.nodes[0].data / ".journal" / "journal.sqlite"
    with closing(sqlite3.connect(journal)) as db, db:
        statement = "UPDATE history SET change = replace(change, '\"bench\"', '\"eve\"') WHERE sequence = ?"
        assert db.execute(statement, (sequence,)).rowcount == 1


if __name__ == "__main__":
    raise SystemExit(main())
