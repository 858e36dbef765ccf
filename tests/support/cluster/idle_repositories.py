"""Makes idle repositories in the data directory of a stopped node: each is created, pushed to once, and synced.

All data is written by the journal's own functions, but without votes and without an fsync per change. The store creates the
first repository's folder, and the other folders are copies. The changes depend only on the repository's number, so they match
on all nodes. Signatures are zeros, since no node has to learn these changes from a peer.
"""

import asyncio
import json
import os
import shutil
import sqlite3
import subprocess
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from hashlib import sha256
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory

from node.access.records import REGISTER
from node.catalog.repositories import entry_tag, key_of
from node.command.client import request
from node.command.drill.push import ZERO, commit
from node.config import Config
from node.protocol.consensus.acceptor import AcceptOp, CommitOp, PromiseOp
from node.protocol.messages import InlinePack
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import UPDATES_PER_REQUEST_MAX, Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ORIGIN, ZERO_OID, Ballot, Digest, NodeId, Oid, RefName, RepoId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import DEFAULT_HEAD, Register
from node.storage.git.locations import STAGE
from node.storage.git.packs.pack_files import Sources
from node.storage.git.repositories import Repositories
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables.rows import read_row, row_sum, write_row
from node.storage.journal.tables.stored_list import Row, Totals, write_totals
from node.storage.list_index import FOLDER
from tests.support.cluster.lab import Lab
from tests.support.in_process import insides

AT_ONCE = 500
BULK_PAGE = 50_000
OWNERS = 50
SEED = "bench/seed"
AT_MS = 1_800_000_000_000


def name_of(number: int) -> str:
    return f"team-{number % OWNERS}/project-{number:07}"


def seed(cluster: Lab) -> None:
    """Prepares a running cluster for ``list_idlers``, which needs the same repository list on all nodes."""
    cluster.create(SEED)
    assert all(request(node.url, "GET", "/-/trash").ok for node in cluster.nodes)


async def list_idlers(config: Config, numbers: range) -> None:
    """Adds the idle repositories to the repository list. All share ``SEED``'s blob, like real entries with equal voters."""
    journal = SqliteJournal.open(config.data_dir, node=config.me, cluster=config.cluster)
    try:
        register = (await journal.load(REGISTER.key, config.voters)).register
        blob, position = register.refs[entry_tag(SEED)].oid, register.position
        for first in range(0, len(numbers), UPDATES_PER_REQUEST_MAX):
            batch = numbers[first : first + UPDATES_PER_REQUEST_MAX]
            updates = tuple(RefUpdate(entry_tag(name_of(number)), ZERO_OID, blob) for number in batch)
            asked = Request(TxnId(f"20270115-e{batch[0]:019}"), "bench", config.voters.nodes[0], AT_MS, updates)
            change = Change(REGISTER.key, position, ChangeKind.UPDATE, (asked,))
            await journal.write(CommitOp(REGISTER.key, change), at_ms=AT_MS)
            position = change.position
    finally:
        await journal.close()


async def list_idlers_in_bulk(configs: Sequence[Config], numbers: range) -> None:
    """Like ``list_idlers`` for all nodes, but ten times as fast. It writes only the rows of the refs, so the history lacks the
    entries, and no node could catch up or rejoin. The indexes of the list are deleted, because they lack the entries too."""
    async with AsyncExitStack() as stack:
        journals = [SqliteJournal.open(each.data_dir, node=each.me, cluster=each.cluster) for each in configs]
        for journal, config in zip(journals, configs, strict=True):
            stack.push_async_callback(journal.close)
            shutil.rmtree(config.data_dir / FOLDER, ignore_errors=True)
        refs = (await journals[0].load(REGISTER.key, configs[0].voters)).register.refs
        blob, listed = refs[entry_tag(SEED)].oid, ((tag, ref.oid) for tag, ref in refs.items() if key_of(tag))
        totals = Totals().counting(_row(*each) for each in listed)
        in_order = (number for owner in range(OWNERS) for number in numbers[owner::OWNERS])
        while rows := [_row(entry_tag(name_of(number)), blob) for number in islice(in_order, BULK_PAGE)]:
            before, totals = totals, totals.counting(rows)
            add = partial(_add_rows, rows, before.checksum ^ totals.checksum, totals)
            await asyncio.gather(*(insides.within(journal, add) for journal in journals))


def _row(tag: RefName, blob: Oid) -> Row:
    return tag, blob, None, row_sum("refs", REGISTER.key, tag, blob, None)


def _add_rows(rows: Sequence[Row], checksum: int, totals: Totals, db: sqlite3.Connection) -> None:
    columns = f"'{REGISTER.key}', key, ?, NULL, value"
    db.execute(
        f"INSERT INTO refs SELECT {columns} FROM json_each(?)", (rows[0][1], json.dumps({row[0]: row[3] for row in rows}))
    )
    register, _ = read_row(db, REGISTER.key)
    assert register is not None
    write_row(db, register._replace(refs_sum=register.refs_sum ^ checksum))
    write_totals(db, totals)


class Idlers:
    """Creates idle repositories, which all have the same commit."""

    def __init__(self, voters: VoterSet) -> None:
        self._voters = voters
        tip, pack = commit(ZERO, "idle\n")
        with TemporaryDirectory() as folder:
            Path(folder, "one.pack").write_bytes(pack)
            subprocess.run(["git", "index-pack", "one.pack"], cwd=folder, capture_output=True, check=True)
            index = Path(folder, "one.idx").read_bytes()
        self._tip = Oid(tip)
        self._pack = PackRef(f"pack-{pack[-20:].hex()}", _digest(pack), len(pack), _digest(index), len(index))
        self._inline = InlinePack(self._pack.sha256, pack, index)
        self._files: dict[str, tuple[int, bytes | None]] = {}
        """The mode and content of each path in the first repository. Folders have no content."""

    async def add(self, data_dir: Path, node: NodeId, cluster: str, numbers: range, *, folders: bool = True) -> None:
        journal = SqliteJournal.open(data_dir, node=node, cluster=cluster)
        try:
            for first in range(0, len(numbers), AT_ONCE):
                pairs = [self._changes(number) for number in numbers[first : first + AT_ONCE]]
                await asyncio.gather(*(write for pair in pairs for write in self._writes(journal, *pair)))
                for create, push in pairs:
                    if folders:
                        self._place(data_dir, create, push)
                    await journal.mark_synced(push.repository, push.position.version)
        finally:
            await journal.close()

    def _changes(self, number: int) -> tuple[Change, Change]:
        name, by = name_of(number), self._voters.nodes[0]
        creation = Request(TxnId(f"20270115-c{number:019}"), "anonymous", by, AT_MS, head=DEFAULT_HEAD)
        create = Change(RepoId(name), ORIGIN, ChangeKind.CREATE, (creation,), name, self._voters)
        update = RefUpdate(DEFAULT_HEAD, ZERO_OID, self._tip)
        request = Request(TxnId(f"20270115-d{number:019}"), "anonymous", by, AT_MS, (update,), packs=(self._pack,))
        return create, Change(RepoId(name), create.position, ChangeKind.UPDATE, (request,))

    def _writes(self, journal: SqliteJournal, create: Change, push: Change) -> list["asyncio.Future[object]"]:
        key, ballot = create.repository, Ballot(1, self._voters.nodes[0], 0)
        writes = [
            journal.write(PromiseOp(key, ballot), at_ms=AT_MS),
            journal.write(CommitOp(key, create), at_ms=AT_MS, certificate=self._certificate(create, ballot)),
            journal.write(AcceptOp(key, ballot, push.base, push), at_ms=AT_MS, packs=(self._inline,)),
            journal.write(CommitOp(key, push), at_ms=AT_MS, certificate=self._certificate(push, ballot)),
        ]
        return writes  # type: ignore[return-value]

    def _certificate(self, change: Change, ballot: Ballot) -> Certificate:
        voters = self._voters
        votes = tuple(SignedVote(node, 1, bytes(64)) for node in voters.nodes)
        return Certificate(change.repository, voters.digest, voters.majority, change.position, ballot, votes, votes[0])

    def _place(self, data_dir: Path, create: Change, push: Change) -> None:
        folder = f"{data_dir}/{create.name}.git"
        for below, (mode, content) in self._files.items():
            if content is None:
                os.makedirs(folder + below, mode)
            else:
                os.write(file := os.open(folder + below, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), content)
                os.close(file)
        if not self._files:
            after = Register(create.repository, self._voters).applied(create).applied(push)
            Repositories(data_dir).apply((create, push), after, Sources({self._pack.sha256: self._inline}, data_dir / STAGE))
            for path in (Path(folder), *sorted(Path(folder).rglob("*"))):
                content = path.read_bytes() if path.is_file() else None
                self._files[str(path).removeprefix(folder)] = path.stat().st_mode & 0o777, content


def _digest(content: bytes) -> Digest:
    return Digest(sha256(content).hexdigest())
