"""Counts what a push, a fetch and a creation cost on three nodes together, including all the work
that the nodes defer.

The nodes have real journals, files and git processes, and get the requests that stock git sends.
Time is simulated, so the counts depend neither on the machine nor on its load.

    messages       requests and replies between nodes, except heartbeats, and checks of the rights
                   while no client waits
    transactions   of the journals; each is one sync, which the next column leaves out. Those with
                   only periodic bookkeeping are omitted: their timers are due at the same moments,
                   so the rounding of the clock decides which of them share a transaction
    syncs          of files and folders
    processes      those that a node starts, including prestarted ones, but not their own children
"""

import asyncio
import os
import re
import subprocess
from collections import Counter
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from dulwich.protocol import pkt_line

from api.app import create_app
from api.git.smart_http import SmartHttp
from node.protocol.messages import Message, Ping, Pong, Query, Status
from node.protocol.model.ids import ZERO_OID, NodeId
from node.records.access.records import ACCESS_REPOSITORY
from node.service.records.access_edits import TokenRequest
from node.storage.journal.group_commit import GroupCommit
from tests.support.asgi import ask
from tests.support.in_process.git_node import git
from tests.support.in_process.lockstep import cluster_in_lockstep
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    OPERATOR,
    A,
    B,
    C,
    InProcessCluster,
    simulated,
)


class Costs(NamedTuple):
    messages: int
    transactions: int
    syncs: int
    processes: int


# Lower a number when a change saves work. Raise one only if the commit says why the work is needed.
EXPECTED = {
    "nothing": Costs(messages=0, transactions=0, syncs=0, processes=0),
    "push": Costs(messages=8, transactions=9, syncs=15, processes=2),
    "push_through_another_node": Costs(messages=12, transactions=12, syncs=15, processes=2),
    "ten_pushes_a_second_apart": Costs(messages=120, transactions=66, syncs=69, processes=13),
    "fetch": Costs(messages=4, transactions=0, syncs=0, processes=1),
    "push_and_fetch_at_once": Costs(messages=12, transactions=9, syncs=15, processes=3),
    "creation": Costs(messages=14, transactions=18, syncs=24, processes=0),
}

IDLE_AFTER_S = 60.0
"""By then, a node has done all the work that it has deferred."""
NO_TIMERS = dict.fromkeys(
    ("scrub_interval_s", "anti_entropy_interval_s", "join_quiet_s", "access_max_age_s"), 86_400.0
)
COMMITS = 12


class Client:
    """Has a token and a line of commits.
    Its public methods without arguments are the rows of ``EXPECTED``."""

    def __init__(self, cluster: InProcessCluster, folder: Path) -> None:
        self._cluster = cluster
        self._pushed = 0
        self._headers = dict[str, str]()
        self._apps = {node: _app(cluster, node) for node in cluster.nodes}
        self._commits, self._packs = _history(folder)

    async def prepare(self) -> None:
        """Creates an account and a repository, and pushes two commits through ``A``."""
        edits = self._cluster[A].service.edits
        await edits.edit(OPERATOR, {NAME.owner: {"kind": "user"}})
        token = await edits.create_token(
            OPERATOR, TokenRequest(NAME.owner, "laptop", "all", None, False)
        )
        self._headers = {"Authorization": f"Bearer {token.secret}"}
        await self._create(str(NAME))
        await self.push()
        await self.push()

    async def nothing(self) -> None:
        """Shows that no timer adds to the other rows."""

    async def push(self, node: NodeId = A) -> None:
        old, new = self._commits[self._pushed : self._pushed + 2]
        await self._get_refs(node, "git-receive-pack")
        command = pkt_line(f"{old} {new} {MAIN}\0 report-status side-band-64k".encode())
        answer = await self._post(
            node, "git-receive-pack", command + b"0000" + self._packs[self._pushed]
        )
        assert f"ok {MAIN}".encode() in answer, answer
        self._pushed += 1

    async def push_through_another_node(self) -> None:
        await self.push(B)

    async def ten_pushes_a_second_apart(self) -> None:
        for number in range(10):
            await self.push((B, C, A)[number % 3])
            # Jobs wake one second after a push, and timers that are due together fire in any order.
            await asyncio.sleep(1.03)

    async def fetch(self) -> None:
        """Fetches the last commit from ``B``, with version 2 of git's protocol."""
        old, new = self._commits[self._pushed - 1 : self._pushed + 1]
        version = {"Git-Protocol": "version=2"}
        await self._get_refs(B, "git-upload-pack", **version)
        assert new.encode() in await self._post(
            B, "git-upload-pack", _command("ls-refs", "peel", "symrefs"), **version
        )
        request = _command(
            "fetch",
            "thin-pack",
            "no-progress",
            "include-tag",
            "ofs-delta",
            f"want {new}",
            f"have {old}",
        )
        assert b"PACK" in await self._post(B, "git-upload-pack", request, **version)

    async def push_and_fetch_at_once(self) -> None:
        await self.push()
        await self.fetch()

    async def creation(self) -> None:
        await self._create(f"{NAME.owner}/another")

    async def _create(self, name: str) -> None:
        answer = await ask(
            self._apps[A], "POST", "/repos", headers=self._headers, json_body={"repo_id": name}
        )
        assert answer.status == 201, answer.body

    async def _get_refs(self, node: NodeId, service: str, **headers: str) -> None:
        answer = await ask(
            self._apps[node],
            "GET",
            f"/{NAME}.git/info/refs?service={service}",
            headers=self._headers | headers,
        )
        assert answer.status == 200, answer.body

    async def _post(self, node: NodeId, service: str, body: bytes, **headers: str) -> bytes:
        headers |= self._headers | {"Content-Type": f"application/x-{service}-request"}
        return (await ask(self._apps[node], "POST", f"/{NAME}.git/{service}", body, headers)).body


@pytest.mark.parametrize("operation", EXPECTED)
@simulated
async def test_an_operation_costs_exactly_what_the_table_says(
    operation: str, tmp_path: Path
) -> None:
    async with cluster_in_lockstep(tmp_path / "nodes", access="tokens", **NO_TIMERS) as cluster:
        client = Client(cluster, tmp_path / "client")
        await client.prepare()
        await asyncio.sleep(IDLE_AFTER_S)
        kinds = await _count(cluster, getattr(client, operation))
    counted = Costs(**{column: found.total() for column, found in kinds.items()})
    details = [
        f"{times:5} {column}: {kind}"
        for column, found in kinds.items()
        for kind, times in sorted(found.items())
    ]
    assert counted == EXPECTED[operation], "\n".join([f'"{operation}": {counted},', *details])


async def _count(
    cluster: InProcessCluster, operation: Callable[[], Any]
) -> dict[str, Counter[str]]:
    """Returns the costs of the operation by column and kind."""
    syncs = Counter[str]()
    processes = Counter[str]()
    transactions = Counter[str]()
    start = subprocess.Popen.__init__
    write = GroupCommit._write
    nodes = {box.journal._writer: node for node, box in cluster.boxes.items()}

    def sync(descriptor: int) -> None:
        path = re.sub(r".*/nodes/node-\d/?", "", os.readlink(f"/proc/self/fd/{descriptor}"))
        syncs[re.sub(r"[0-9a-f]{12,}", "…", path) or "."] += 1

    def spawn(process: Any, command: list[str], *args: Any, **kwargs: Any) -> None:
        processes[" ".join([Path(command[0]).name, *command[1:2]])] += 1
        start(process, command, *args, **kwargs)

    def transact(writer: GroupCommit, writes: Any, notes: Any) -> Any:
        before = writer.commits
        results = write(writer, writes, notes)
        if notes or any(each.urgent or each.later for each in writes):
            transactions[nodes[writer]] += writer.commits - before
        return results

    log = cluster.network.log
    log.clear()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", sync)
        patch.setattr(os, "fdatasync", sync)
        patch.setattr(subprocess.Popen, "__init__", spawn)
        patch.setattr(GroupCommit, "_write", transact)
        await operation()
        answered = len(log)
        await asyncio.sleep(IDLE_AFTER_S)
    sent = [each for at, (*_, each) in enumerate(log) if at < answered or not _checks_rights(each)]
    messages = Counter(type(each).__name__ for each in sent if not isinstance(each, Ping | Pong))
    return {
        "messages": messages,
        "transactions": transactions,
        "syncs": syncs,
        "processes": processes,
    }


def _checks_rights(message: Message) -> bool:
    return isinstance(message, Query | Status) and message.repository == ACCESS_REPOSITORY.key


def _app(cluster: InProcessCluster, node: NodeId) -> Any:
    service = cluster[node].service
    config = cluster.config(node)
    return create_app(service, config, smart_http=SmartHttp(service, config))


def _history(folder: Path) -> tuple[list[str], list[bytes]]:
    """Returns the values that the branch will have, and the pack that leads from each to the
    next."""
    head = (
        f"commit {MAIN}\ncommitter Ada <ada@example.org> 1700000000 +0000\ndata 0\n"
        "M 644 inline file\ndata 3\n"
    )
    git("init", "--quiet", "--bare", "--template=", str(folder))
    git(
        "fast-import",
        "--quiet",
        cwd=folder,
        stdin="".join(f"{head}{number:03}\n" for number in range(COMMITS)).encode(),
    )
    commits = git("rev-list", "--reverse", MAIN, cwd=folder).decode().split()
    ranges = [f"{commits[0]}\n", *(f"{new}\n^{old}\n" for old, new in pairwise(commits))]
    packs = [
        git("pack-objects", "--quiet", "--revs", "--stdout", cwd=folder, stdin=each.encode())
        for each in ranges
    ]
    return [ZERO_OID, *commits], packs


def _command(name: str, *arguments: str) -> bytes:
    lines = b"".join(pkt_line(f"{argument}\n".encode()) for argument in arguments)
    return pkt_line(f"command={name}\n".encode()) + b"0001" + lines + b"0000"
