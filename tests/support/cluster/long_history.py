"""Gives a stopped cluster the history of years under a build farm.

    with lab(access="tokens") as cluster:
        age(cluster, 50_000)

The journal's own functions write and compress the changes, and the nodes' keys sign them. Only one
journal is written, and its rows are copied to the others, so every node must vote on every
repository. ``farm_changes.py`` says what the history contains.

The changes that founded the cluster keep their real dates, as if a fast clock had stamped them.
"""

import asyncio
import shutil
import sqlite3
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import partial
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory

from node.cli.client.rest import request
from node.cli.command.local.up import UpOptions, up
from node.cli.command.output import Output
from node.cli.deploy.local.down import down
from node.cli.diagnose.audit.audit import records_of
from node.config import Config, StoredConfig
from node.protocol.consensus.acceptor import CommitOp, WriteVerdict
from node.protocol.model.certificate import Certificate, SignedVote, Statement, StatementKind
from node.protocol.model.change import Change
from node.protocol.model.ids import Ballot, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.git.repositories import Repositories
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME, connect_reader
from node.storage.list_index import FOLDER as LIST_FOLDER
from tests.support.cluster.farm_changes import DAY_MS, OWNER, PER_DAY, FarmChanges
from tests.support.cluster.idle_repositories import Keys, keys_of
from tests.support.cluster.lab import Lab
from tests.support.in_process import insides
from tests.support.values.old_history import LATE_MS

REPOSITORIES = tuple(RepoId(f"{OWNER}/app-{number}") for number in range(4))
AT_ONCE = 500


def age(
    cluster: Lab, changes: int, per_day: float = PER_DAY, start: Callable[[], object] | None = None
) -> None:
    """Creates ``REPOSITORIES``, and restarts the cluster with about this many more changes.
    ``start`` can start it with another release."""
    made = request(cluster.node(1).url, "PATCH", "/access", body={OWNER: {"kind": "user"}})
    assert made.ok, made
    for name in REPOSITORIES:
        cluster.create(name)
    for node in cluster.nodes:
        for path in ("/-/trash", *(f"/repos/{name}" for name in REPOSITORIES)):
            assert request(node.url, "GET", path).ok

    output = Output(as_json=True)
    down(cluster.home, output)
    configs = [StoredConfig.from_file(node.config) for node in cluster.nodes]
    asyncio.run(add_history(configs, changes, per_day))
    if start:
        start()
    else:
        up(cluster.home, UpOptions(), output)
    cluster.wait_well()


async def add_history(configs: Sequence[Config], changes: int, per_day: float = PER_DAY) -> None:
    """Adds a history that ends now. The nodes must be stopped, with empty ``REPOSITORIES``."""
    first = configs[0]
    now_ms = time.time_ns() // 1_000_000
    with TemporaryDirectory() as folder, records_of(first.data_dir) as read:
        journal = _open(first)
        try:
            access, *others = [
                (await journal.load(key, first.voters)).register
                for key in (ACCESS_REPOSITORY.key, *REPOSITORIES)
            ]
            farm = FarmChanges(access, others, read, Path(folder))
            made = farm.changes(changes, per_day, now_ms)
            await _write(journal, made, configs, now_ms - first.history_days * DAY_MS)
        finally:
            await journal.close()

        for config in configs:
            if config is not first:
                await _copy_journal(first, config)
            for register in farm.registers.values():
                Repositories(config.data_dir).write_refs(register)
                packs = Path(f"{register.name}.git/objects/pack")
                shutil.copytree(folder / packs, config.data_dir / packs, dirs_exist_ok=True)
            shutil.rmtree(config.data_dir / LIST_FOLDER, ignore_errors=True)


def _open(config: Config) -> SqliteJournal:
    return SqliteJournal.open(config.data_dir, node=config.me, cluster=config.cluster)


async def _write(
    journal: SqliteJournal, changes: Iterable[Change], configs: Sequence[Config], old_ms: float
) -> None:
    """Commits the changes, and compresses those from before ``old_ms``."""
    certify = partial(_certificate, configs[0].voters, keys_of(configs))
    while page := [(change, certify(change)) for change in islice(changes, AT_ONCE)]:
        writes = [
            journal.write(
                CommitOp(change.repository, change),
                at_ms=change.requests[0].at_ms,
                certificate=certificate,
            )
            for change, certificate in page
        ]
        assert {verdict for verdict, _ in await asyncio.gather(*writes)} == {WriteVerdict.DONE}
        for repository, change in {change.repository: change for change, _ in page}.items():
            await journal.mark_synced(repository, change.position.version)
            if change.requests[0].at_ms < old_ms:
                while await journal.integrity.compress(repository, LATE_MS) is not None:
                    pass


def _certificate(voters: VoterSet, keys: Keys, change: Change) -> Certificate:
    """Has a majority sign the change."""
    ballot = Ballot(voters.first_round + 1, voters.nodes[0], 0)
    subject = (change.repository, voters.digest, voters.majority, change.position, ballot)
    vote = Statement(StatementKind.YES_CHANGE, *subject, 1).encode()
    decision = Statement(StatementKind.DECISION, *subject, 1).encode()
    signers = voters.nodes[: voters.majority]
    votes = tuple(SignedVote(node, 1, keys[node].sign(vote)) for node in signers)
    decided = SignedVote(ballot.node, 1, keys[ballot.node].sign(decision))
    return Certificate(*subject, votes, decided)


async def _copy_journal(source: Config, target: Config) -> None:
    """Copies the rows of all repositories, but not the node's identity and epochs."""

    def copy(db: sqlite3.Connection) -> None:
        for (table,) in original.execute(_SHARED_TABLES).fetchall():
            rows = original.execute(f"SELECT * FROM {table}")
            places = ", ".join("?" * len(rows.description))
            db.execute(f"DELETE FROM {table}")
            db.executemany(f"INSERT INTO {table} VALUES ({places})", rows)

    journals = [_open(source), _open(target)]
    try:
        with closing(connect_reader(source.data_dir / FOLDER_NAME / FILE_NAME)) as original:
            await insides.within(journals[1], copy)
    finally:
        for journal in journals:
            await journal.close()


_SHARED_TABLES = """
    SELECT DISTINCT tables.name
    FROM sqlite_schema AS tables, pragma_table_info(tables.name) AS columns
    WHERE tables.type = 'table' AND tables.name != 'tree_leaves'
    AND (columns.name = 'repository' OR tables.name IN ('list_totals', 'inline_packs'))"""
