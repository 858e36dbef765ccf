"""Makes idle repositories in the data directory of a stopped node: each is created, pushed to once,
and synced.

All data is written by the journal's own functions, but without votes and without an fsync per
change. The store creates the first repository's folder, and the other folders are copies. The
changes depend only on the repository's number, so they match on all nodes. Signatures are zeros,
unless the caller gives the nodes' keys so that a peer can learn the changes.
"""

import asyncio
import json
import os
import sqlite3
import subprocess
import zlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from functools import partial, reduce
from hashlib import sha256
from itertools import islice
from operator import xor
from pathlib import Path
from tempfile import TemporaryDirectory

from node.cli.client.rest import request
from node.cli.diagnose.drill.push import ZERO, commit
from node.common.crypto.keys import Keyring, public_text, read_private
from node.config import Config
from node.protocol.consensus.acceptor import AcceptOp, CommitOp, PromiseOp
from node.protocol.messages import InlinePack
from node.protocol.model.certificate import Certificate, SignedVote, StatementKind
from node.protocol.model.change import (
    UPDATES_PER_REQUEST_MAX,
    Change,
    ChangeKind,
    PackRef,
    RefUpdate,
    Request,
)
from node.protocol.model.ids import ORIGIN, ZERO_OID, Ballot, Digest, NodeId, Oid, RepoId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import DEFAULT_HEAD, Register
from node.protocol.model.table import MODULUS, entry_hash
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.index import terms_of
from node.records.catalog.repositories import ENTRY_PREFIX, Entry, Listing, entry_tag, stays_on_disk
from node.storage.git.locations import STAGE
from node.storage.git.packs.pack_files import Sources
from node.storage.git.repositories import Repositories
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables.rows import read_row, row_sum, write_row
from node.storage.journal.tables.stored_list import Totals, write_totals
from node.storage.list_index import FOLDER
from tests.support.cluster.lab import Lab
from tests.support.in_process import insides

AT_ONCE = 500
BULK_PAGE = 50_000
OWNERS = 50
SEED = "bench/seed"
AT_MS = 1_800_000_000_000

Keys = Mapping[NodeId, Keyring]


def name_of(number: int) -> str:
    return f"team-{number % OWNERS}/project-{number:07}"


def seed(cluster: Lab) -> None:
    """Makes the repository list identical on all nodes of a running cluster, as ``list_idlers``
    requires."""
    cluster.create(SEED)
    assert all(request(node.url, "GET", "/-/trash").ok for node in cluster.nodes)


def keys_of(configs: Sequence[Config]) -> Keys:
    private = {each.me: read_private(each.private_key) for each in configs}
    return {node: Keyring(node, key, {node: [public_text(key)]}) for node, key in private.items()}


async def list_idlers(
    config: Config,
    numbers: range,
    *,
    like: Callable[[int], str] = lambda _: SEED,
    per_change: int = UPDATES_PER_REQUEST_MAX,
    keys: Keys | None = None,
) -> None:
    """Adds the idle repositories to the repository list. Entry ``n`` shares its blob with the
    repository ``like(n)``, just as real entries with the same voters share a blob. If ``keys`` are
    given, the changes get certificates."""
    journal = SqliteJournal.open(config.data_dir, node=config.me, cluster=config.cluster)
    try:
        register = (await journal.load(ACCESS_REPOSITORY.key, config.voters)).register
        blobs = {name: register.refs[entry_tag(name)].oid for name in set(map(like, numbers))}
        position = register.position
        for first in range(0, len(numbers), per_change):
            batch = numbers[first : first + per_change]
            updates = tuple(
                RefUpdate(entry_tag(name_of(number)), ZERO_OID, blobs[like(number)])
                for number in batch
            )
            asked = Request(
                TxnId(f"20270115-e{batch[0]:019}"),
                "bench",
                register.voters.nodes[0],
                AT_MS,
                updates,
            )
            change = Change(ACCESS_REPOSITORY.key, position, ChangeKind.UPDATE, (asked,))
            certificate = _certificate(change, register.voters, keys) if keys else None
            writing = journal.write(
                CommitOp(ACCESS_REPOSITORY.key, change), at_ms=AT_MS, certificate=certificate
            )
            if first % UPDATES_PER_REQUEST_MAX < per_change or batch[-1] == numbers[-1]:
                await writing
            position = change.position
        assert (
            await journal.load(ACCESS_REPOSITORY.key, config.voters)
        ).register.position == position
    finally:
        await journal.close()


async def list_idlers_in_bulk(configs: Sequence[Config], numbers: range) -> None:
    """Has the effect of ``list_idlers`` on every node, but is ten times as fast. It writes refs but
    no history, so no node can catch up or rejoin afterwards. It also updates each node's index of
    the repository list, if the node has one."""
    async with AsyncExitStack() as stack:
        journals = [
            SqliteJournal.open(each.data_dir, node=each.me, cluster=each.cluster)
            for each in configs
        ]
        for journal in journals:
            stack.push_async_callback(journal.close)
        paths = (path for each in configs for path in (each.data_dir / FOLDER).glob("*.sqlite"))
        indexes = [
            stack.enter_context(closing(sqlite3.connect(path, check_same_thread=False)))
            for path in paths
        ]
        refs = (await journals[0].load(ACCESS_REPOSITORY.key, configs[0].voters)).register.refs
        listed = ((tag, ref.oid) for tag, ref in refs.items() if stays_on_disk(tag))
        totals = Totals().counting(
            (tag, oid, None, row_sum("refs", ACCESS_REPOSITORY.key, tag, oid, None))
            for tag, oid in listed
        )
        blob = refs[entry_tag(SEED)].oid
        value = str(refs[entry_tag(SEED)])
        prefixes = [
            term.removesuffix(SEED)
            for term in terms_of(SEED, Entry(Listing(configs[0].voters.nodes)))
        ]
        in_order = (number for owner in range(OWNERS) for number in numbers[owner::OWNERS])
        writing: asyncio.Future[list[None]] | None = None
        # Overlaps with the write of the previous page.
        while names := list(map(name_of, islice(in_order, BULK_PAGE))):
            tags = (ENTRY_PREFIX + name for name in names)
            sums = {tag: row_sum("refs", ACCESS_REPOSITORY.key, tag, blob, None) for tag in tags}
            checksum = reduce(xor, sums.values())
            total = sum(entry_hash(tag, value) for tag in sums)
            totals = Totals(
                totals.rows + len(sums),
                totals.checksum ^ checksum,
                (totals.total + total) % MODULUS,
            )
            terms = [prefix + name for prefix in prefixes for name in names]
            add_rows = partial(_add_rows, json.dumps(sums), blob, checksum, totals)
            add_terms = partial(
                _add_terms, json.dumps(terms), sum(map(zlib.crc32, map(str.encode, terms)))
            )
            if writing is not None:
                await writing
            rows = (insides.within(journal, add_rows) for journal in journals)
            writing = asyncio.gather(
                *rows, *(asyncio.to_thread(add_terms, index) for index in indexes)
            )
            await asyncio.sleep(0)
        if writing is not None:
            await writing


def _add_rows(sums: str, blob: Oid, checksum: int, totals: Totals, db: sqlite3.Connection) -> None:
    db.execute(
        "INSERT INTO refs SELECT ?, key, ?, NULL, value FROM json_each(?)",
        (ACCESS_REPOSITORY.key, blob, sums),
    )
    register, _ = read_row(db, ACCESS_REPOSITORY.key)
    assert register is not None
    write_row(db, register._replace(refs_sum=register.refs_sum ^ checksum))
    write_totals(db, totals)


def _add_terms(terms: str, checksum: int, db: sqlite3.Connection) -> None:
    with db:
        db.execute("INSERT INTO terms SELECT value FROM json_each(?)", (terms,))
        db.execute("UPDATE state SET terms_sum = terms_sum + ?", (checksum,))


class Idlers:
    """Creates idle repositories, which all have the same commit."""

    def __init__(
        self, voters: VoterSet, keys: Keys | None = None, content: tuple[str, bytes] | None = None
    ) -> None:
        """``content`` is the commit and its pack.
        Instances that write the same repositories must use the same content."""
        self._voters = voters
        self._keys = keys
        tip, pack = content or commit(ZERO, "idle\n")
        with TemporaryDirectory() as folder:
            Path(folder, "one.pack").write_bytes(pack)
            subprocess.run(
                ["git", "index-pack", "one.pack"], cwd=folder, capture_output=True, check=True
            )
            index = Path(folder, "one.idx").read_bytes()
        self._tip = Oid(tip)
        self._pack = PackRef(
            f"pack-{pack[-20:].hex()}", _digest(pack), len(pack), _digest(index), len(index)
        )
        self._inline = InlinePack(self._pack.sha256, pack, index)
        self._files: dict[str, tuple[int, bytes | None]] = {}
        """The mode and content of each path in the first repository. Folders have no content."""

    async def add(
        self,
        data_dir: Path,
        node: NodeId,
        cluster: str,
        numbers: Sequence[int],
        *,
        folders: bool = True,
    ) -> None:
        journal = SqliteJournal.open(data_dir, node=node, cluster=cluster)
        try:
            for first in range(0, len(numbers), AT_ONCE):
                pairs = [self._changes(number) for number in numbers[first : first + AT_ONCE]]
                await asyncio.gather(
                    *(write for pair in pairs for write in self._writes(journal, *pair))
                )
                for create, push in pairs:
                    if folders:
                        self._place(data_dir, create, push)
                    await journal.mark_synced(push.repository, push.position.version)
        finally:
            await journal.close()

    def _changes(self, number: int) -> tuple[Change, Change]:
        name = name_of(number)
        by = self._voters.nodes[0]
        creation = Request(
            TxnId(f"20270115-c{number:019}"), "anonymous", by, AT_MS, head=DEFAULT_HEAD
        )
        create = Change(RepoId(name), ORIGIN, ChangeKind.CREATE, (creation,), name, self._voters)
        update = RefUpdate(DEFAULT_HEAD, ZERO_OID, self._tip)
        request = Request(
            TxnId(f"20270115-d{number:019}"), "anonymous", by, AT_MS, (update,), packs=(self._pack,)
        )
        return create, Change(RepoId(name), create.position, ChangeKind.UPDATE, (request,))

    def _writes(
        self, journal: SqliteJournal, create: Change, push: Change
    ) -> list[asyncio.Future[object]]:
        key = create.repository
        ballot = Ballot(1, self._voters.nodes[0], 0)
        writes = [
            journal.write(PromiseOp(key, ballot), at_ms=AT_MS),
            journal.write(
                CommitOp(key, create),
                at_ms=AT_MS,
                certificate=_certificate(create, self._voters, self._keys),
            ),
            journal.write(
                AcceptOp(key, ballot, push.base, push), at_ms=AT_MS, packs=(self._inline,)
            ),
            journal.write(
                CommitOp(key, push),
                at_ms=AT_MS,
                certificate=_certificate(push, self._voters, self._keys),
            ),
        ]
        return writes  # type: ignore[return-value]

    def _place(self, data_dir: Path, create: Change, push: Change) -> None:
        folder = f"{data_dir}/{create.name}.git"
        for below, (mode, content) in self._files.items():
            if content is None:
                os.makedirs(folder + below, mode)
            else:
                file = os.open(folder + below, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
                os.write(file, content)
                os.close(file)
        if not self._files:
            after = Register(create.repository, self._voters).applied(create).applied(push)
            Repositories(data_dir).apply(
                (create, push), after, Sources({self._pack.sha256: self._inline}, data_dir / STAGE)
            )
            for path in (Path(folder), *sorted(Path(folder).rglob("*"))):
                content = path.read_bytes() if path.is_file() else None
                self._files[str(path).removeprefix(folder)] = path.stat().st_mode & 0o777, content


def _certificate(change: Change, voters: VoterSet, keys: Keys | None) -> Certificate:
    def signed(node: NodeId, kind: StatementKind) -> SignedVote:
        return SignedVote(
            node, 1, keys[node].sign(blank.statement(kind, 1).encode()) if keys else bytes(64)
        )

    owner = voters.nodes[0]
    ballot = Ballot(voters.first_round + 1, owner, 0)
    blank = Certificate(
        change.repository,
        voters.digest,
        voters.majority,
        change.position,
        ballot,
        (),
        SignedVote(owner, 1, b""),
    )
    votes = tuple(signed(node, StatementKind.YES_CHANGE) for node in voters.nodes)
    return replace(blank, votes=votes, decision=signed(owner, StatementKind.DECISION))


def _digest(content: bytes) -> Digest:
    return Digest(sha256(content).hexdigest())
