"""All queries of the journal. Each is a function of a read-only connection, and sees one snapshot.

They run on a few threads of their own (``read_pool.py``), so neither the event loop nor the writer
waits for them.
"""

import sqlite3
from collections.abc import Callable, Sequence
from contextlib import closing

from node.common.ports.errors import (
    DamagedPart,
    HistorySkipped,
    JournalDamaged,
    JournalRefused,
)
from node.common.ports.journal import (
    Changed,
    Committed,
    KeySearch,
    Loaded,
    TransactionRecord,
    UnverifiedRow,
)
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.model.ids import ORIGIN, Digest, Position, RefName, RepoId, TxnId
from node.protocol.model.lfs import NO_FILES, NO_LOCKS, FileTable, Lock
from node.protocol.model.metadata_refs import INTENTS_REF, PULLS_PREFIX
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import EMPTY, RefTable
from node.protocol.model.register import NO_PACKS, ListedPack, Register
from node.protocol.model.table import Table
from node.protocol.queries import LOCKS_PAGE_MAX, LockQuery
from node.storage.journal.codec import (
    read_certificate,
    read_change,
    read_extras,
    read_transaction,
    read_voters,
)
from node.storage.journal.levels import IS_INCOMPLETE_REF
from node.storage.journal.schema import IS_OPEN_PULLS_REF
from node.storage.journal.tables import versions
from node.storage.journal.tables.departures import SEQUENCE, departure
from node.storage.journal.tables.rows import (
    AMONG,
    HistoryRow,
    RegisterRow,
    among,
    pack_sum,
    read_row,
    record_of,
    transaction_sum,
    use_sum,
)
from node.storage.journal.tables.skipped import skipped
from node.storage.journal.tables.values import read_files, read_locks, read_packs, read_refs

ReadRefs = Callable[[sqlite3.Connection, RegisterRow], RefTable]

HISTORY_PAGE_BYTES = 2 * 1024**2
"""Once a history page exceeds this size, it ends at the next certified change.
So it fits a message and is verifiable (R2)."""


def load(
    db: sqlite3.Connection, repository: RepoId, members: VoterSet, refs: ReadRefs = read_refs
) -> Loaded:
    """Loads a repository and verifies the rows that it reads.
    A repository with damaged rows is not loaded."""
    row, accepted = read_row(db, repository)
    record = record_of(row, accepted)
    if row is None:
        return Loaded(record, Register(repository, members))
    if moved := departure(row):
        return Loaded(record, Register(repository, moved.voters), row.set_aside, departure=moved)
    if record.committed == ORIGIN:
        return Loaded(record, Register(repository, members), row.set_aside, row.synced)

    register = register_of(
        row, refs(db, row), read_packs(db, row), read_files(db, row), read_locks(db, row)
    )
    return Loaded(record, register, row.set_aside, row.synced, skipped=row.skipped)


def unsynced(db: sqlite3.Connection) -> list[tuple[RepoId, int]]:
    rows = db.execute(
        "SELECT repository, synced FROM registers WHERE version > synced ORDER BY repository"
    )
    return [(RepoId(repository), synced) for repository, synced in rows]


def in_doubt(db: sqlite3.Connection) -> list[RepoId]:
    rows = db.execute("SELECT repository FROM registers WHERE in_doubt = 1 ORDER BY repository")
    return [RepoId(repository) for (repository,) in rows]


def history(
    db: sqlite3.Connection, repository: RepoId, since: int, limit: int
) -> tuple[HistoryEntry, ...]:
    """Returns a page of history that ends before any skipped version.
    Raises ``HistorySkipped`` if it would start at one."""
    entries: list[HistoryEntry] = []
    size = 0
    since = min(max(since, 0), versions.HIGHEST)
    with closing(versions.rows(db, repository, since, since + limit)) as rows:
        for row in rows:
            if row.version != since + len(entries) + 1:
                break
            entries.append(_entry(row))
            size += len(row.change)
            if size > HISTORY_PAGE_BYTES and row.certificate:
                return tuple(entries)

    wanted = since + len(entries) + 1
    if len(entries) < limit and db.execute(_HAS_LATER, (repository, wanted)).fetchone():
        if wanted not in skipped(db, repository):
            raise JournalDamaged(
                repository, DamagedPart.HISTORY, "a committed change is missing", wanted
            )
        if not entries:
            raise HistorySkipped(repository, wanted)
    return tuple(entries)


def find(
    db: sqlite3.Connection, txn: TxnId, *, retries: bool = False
) -> tuple[RepoId, HistoryEntry] | None:
    if retries:  # "/" follows "." in ASCII, so this range is a prefix search
        retry = db.execute(
            "SELECT txn FROM history_txns WHERE txn > ? AND txn < ?", (f"{txn}.", f"{txn}/")
        ).fetchone()
        txn = retry[0] if retry else txn
    place = db.execute(
        "SELECT repository, version FROM history_txns WHERE txn = ?", (txn,)
    ).fetchone()
    if place is None:
        return None
    entry = _indexed(db, *place)
    if txn not in entry.change.txns:
        raise JournalDamaged(
            entry.change.repository,
            DamagedPart.INDEX,
            f"the index entry of transaction {txn} is wrong",
        )
    return entry.change.repository, entry


def find_key(db: sqlite3.Connection, repository: RepoId, key: str) -> HistoryEntry | None:
    place = db.execute(
        "SELECT version FROM history_keys WHERE repository = ? AND key = ?", (repository, key)
    ).fetchone()
    if place is None:
        return None
    entry = _indexed(db, repository, *place)
    if all(request.key != key for request in entry.change.requests):
        raise JournalDamaged(
            repository, DamagedPart.INDEX, "the index entry of an idempotency key is wrong"
        )
    return entry


def search_key(db: sqlite3.Connection, repository: RepoId, key: str) -> KeySearch:
    row, _ = read_row(db, repository)
    if row is None:
        return KeySearch(found=False, version=0, has_gap=False)
    found = find_key(db, repository, key) is not None
    return KeySearch(found, row.version, bool(row.skipped))


def repositories(db: sqlite3.Connection, after: str, limit: int) -> list[Register]:
    """Lists the undamaged repositories.
    Damage is reported only when a repository is requested by name."""
    rows = db.execute(_READ_REPOSITORIES, (after, limit)).fetchall()
    found = ((RegisterRow(*columns), value_sum) for *columns, value_sum in rows)
    return [register_of(row) for row, value_sum in found if row.value_sum == value_sum]


def size_bytes(db: sqlite3.Connection, repository: RepoId) -> int:
    """Returns the size of packs and large files.
    Used only for quotas, so no checksum is verified."""
    packs = "SELECT total(size_bytes + index_size_bytes) FROM packs WHERE repository = ?"
    files = "SELECT total(size_bytes) FROM files WHERE repository = ?"
    return sum(int(db.execute(query, (repository,)).fetchone()[0]) for query in (packs, files))


def latest(db: sqlite3.Connection, before: int | None, limit: int) -> list[Changed]:
    """Lists recently changed repositories for display, without verifying checksums.
    Omits names that do not match their key."""
    if before is None:
        before = 2**62
    rows = map(Changed._make, db.execute(_READ_LATEST, (before, limit)))
    return [row for row in rows if row.name.lower() == row.repository]


def latest_among(db: sqlite3.Connection, repositories: Sequence[RepoId]) -> list[Changed]:
    return list(map(Changed._make, db.execute(_READ_LATEST_AMONG, among(repositories))))


def held_locks(db: sqlite3.Connection, query: LockQuery) -> list[tuple[RepoId, Lock]]:
    """Lists locks for display, without verifying checksums.
    There is no index by holder, so this may read all locks."""
    placeholders = ", ".join("?" * len(query.holders))
    rows = db.execute(
        "SELECT repository, id, name, holder, at_ms FROM locks "
        f"WHERE (repository, name) > (?, ?) AND holder IN ({placeholders}) "
        f"ORDER BY repository, name LIMIT {LOCKS_PAGE_MAX}",
        (*query.after, *query.holders),
    )
    return [(repository, Lock(*rest)) for repository, *rest in rows]


def recent(db: sqlite3.Connection, limit: int) -> list[Committed]:
    """Lists recent changes for display, without verifying checksums.
    A damaged name is replaced by its key."""
    return list(map(Committed._make, db.execute(_READ_RECENT, (limit,))))


def changed(db: sqlite3.Connection, since: int, limit: int) -> tuple[int, list[UnverifiedRow]]:
    """Returns the page's last sequence number and its changed repositories.
    An empty page has the journal's latest number."""
    rows = db.execute(_READ_CHANGED, (since, limit)).fetchall()
    reached = rows[-1][0] if rows else sequence(db)
    return reached, [_held(*row[1:]) for row in rows]


def held(db: sqlite3.Connection, after: str, limit: int) -> list[UnverifiedRow]:
    return [_held(*row) for row in db.execute(_READ_HELD, (after, limit))]


def with_open_pulls(db: sqlite3.Connection, limit: int) -> list[UnverifiedRow]:
    return [_held(*row) for row in db.execute(_READ_WITH_OPEN_PULLS, (limit,))]


def with_pulls(db: sqlite3.Connection, limit: int) -> list[UnverifiedRow]:
    return [_held(*row) for row in db.execute(_READ_WITH_PULLS, (limit,))]


def with_intents(db: sqlite3.Connection, limit: int) -> list[UnverifiedRow]:
    return [_held(*row) for row in db.execute(_READ_WITH_INTENTS, (limit,))]


def incomplete(db: sqlite3.Connection, after: str, limit: int) -> list[RepoId]:
    return [RepoId(repository) for (repository,) in db.execute(_READ_INCOMPLETE, (after, limit))]


def held_among(db: sqlite3.Connection, repositories: Sequence[RepoId]) -> list[UnverifiedRow]:
    query = f"SELECT {_HELD_IN_SERVICE} WHERE repository {AMONG}"
    return [_held(*row) for row in db.execute(query, among(repositories))]


def without_history(db: sqlite3.Connection, repositories: Sequence[RepoId]) -> list[RepoId]:
    query = (
        "SELECT repository FROM registers "
        f"WHERE repository {AMONG} AND (version > 0 OR voters IS NOT NULL)"
    )
    known = {repository for (repository,) in db.execute(query, among(repositories))}
    return [each for each in repositories if each not in known]


def _held(
    repository: RepoId, version: int, digest: Digest, voters: str | None, present: int
) -> UnverifiedRow:
    try:
        known = read_voters(voters) if voters else None
    except JournalRefused:
        known = None  # the scrub repairs it
    return UnverifiedRow(repository, Position(version, digest), known, bool(present))


def sequence(db: sqlite3.Connection) -> int:
    (highest,) = db.execute(f"SELECT {SEQUENCE}").fetchone()
    return int(highest)


def inline_pack(db: sqlite3.Connection, sha256: Digest) -> InlinePack | None:
    row = db.execute(
        "SELECT pack, pack_index, sum FROM inline_packs WHERE sha256 = ?", (sha256,)
    ).fetchone()
    if row is None:
        return None
    pack, index, kept_sum = row
    if pack_sum(sha256, pack, index) != kept_sum:
        raise JournalDamaged(None, DamagedPart.PACK, f"small pack {sha256} is corrupt")
    return InlinePack(sha256, pack, index)


def packs_in_use(db: sqlite3.Connection) -> set[str]:
    rows = db.execute("SELECT sha256, repository, role, version, sum FROM pack_uses").fetchall()
    for *use, kept_sum in rows:
        if use_sum(*use) != kept_sum:
            raise JournalDamaged(None, DamagedPart.INDEX, "the index of packs in use is corrupt")
    return {sha256 for sha256, *_ in rows}


def transaction(db: sqlite3.Connection, txn: TxnId) -> TransactionRecord | None:
    """Returns the record, or ``None`` if it is missing or damaged.
    Records are informational; history stores the outcome."""
    row = db.execute(
        "SELECT settled, submitted_at_ms, record, sum FROM transactions WHERE txn = ?", (txn,)
    ).fetchone()
    if row is None:
        return None
    settled, submitted_at_ms, record, kept_sum = row
    if transaction_sum(txn, settled, submitted_at_ms, record) != kept_sum:
        return None
    return read_transaction(record)


def register_of(
    row: RegisterRow,
    refs: RefTable = EMPTY,
    packs: Table[str, ListedPack] = NO_PACKS,
    files: FileTable = NO_FILES,
    locks: Table[str, Lock] = NO_LOCKS,
) -> Register:
    """Builds a repository's register.
    The row must list voters, which is true once the repository has been created."""
    position = Position(row.version, Digest(row.digest))
    assert row.voters is not None
    extras = read_extras(row.voters)
    return Register(
        repository=RepoId(row.repository),
        voters=read_voters(row.voters),
        position=position,
        exists=bool(row.present),
        name=row.name,
        head=RefName(row.head),
        refs=refs,
        deleted_at_version=row.floor,
        packs=packs,
        marked=row.marked,
        files=files,
        dropped=row.dropped,
        locks=locks,
        labeled=extras.labeled,
        chosen_format=extras.chosen_format,
    )


def _indexed(db: sqlite3.Connection, repository: RepoId, version: int) -> HistoryEntry:
    """Reads the change that an index entry points to.
    If the change is missing, that is damage, not an uncommitted change."""
    row = versions.at(db, repository, version)
    if row is None:
        raise JournalDamaged(
            repository, DamagedPart.HISTORY, "a committed change is missing", version
        )
    return _entry(row)


def _entry(row: HistoryRow) -> HistoryEntry:
    row.check()
    certificate = read_certificate(row.certificate) if row.certificate else None
    return HistoryEntry(read_change(row.change), certificate, row.committed_at_ms)


_HAS_LATER = "SELECT 1 FROM history WHERE repository = ? AND version > ? LIMIT 1"
_READ_REPOSITORIES = f"""
    SELECT {", ".join(RegisterRow._fields)}, value_sum FROM registers
    WHERE present = 1 AND repository > ? ORDER BY repository LIMIT ?"""
_READ_LATEST = """
    SELECT r.sequence, r.repository, r.name, h.committed_at_ms
    FROM registers r JOIN history h USING (sequence)
    WHERE r.present = 1 AND r.sequence < ? ORDER BY r.sequence DESC LIMIT ?"""
_READ_LATEST_AMONG = f"""
    SELECT r.sequence, r.repository, r.name, h.committed_at_ms
    FROM registers r CROSS JOIN history h USING (sequence)
    WHERE r.present = 1 AND r.repository {AMONG}"""
_READ_RECENT = """
    SELECT h.repository, IIF(lower(r.name) = h.repository, r.name, h.repository),
        h.version, h.committed_at_ms
    FROM history h CROSS JOIN registers r USING (repository) ORDER BY h.sequence DESC LIMIT ?"""
_HELD = "repository, version, digest, voters, present FROM registers"
_READ_CHANGED = f"SELECT sequence, {_HELD} WHERE sequence > ? ORDER BY sequence LIMIT ?"
_READ_HELD = f"SELECT {_HELD} WHERE repository > ? ORDER BY repository LIMIT ?"
_HELD_IN_SERVICE = (
    "repository, version, digest, IIF(aside = '', voters, NULL), present FROM registers"
)
_READ_WITH_OPEN_PULLS = f"""
    SELECT {_HELD_IN_SERVICE}
    WHERE repository IN (SELECT repository FROM refs WHERE {IS_OPEN_PULLS_REF}) LIMIT ?"""
_READ_WITH_PULLS = f"""
    SELECT {_HELD_IN_SERVICE}
    WHERE EXISTS (
        SELECT 1 FROM refs
        WHERE refs.repository = registers.repository AND refs.name = '{PULLS_PREFIX}counter'
    ) LIMIT ?"""
_READ_INCOMPLETE = f"""
    SELECT DISTINCT repository FROM refs
    WHERE repository > ? AND {IS_INCOMPLETE_REF} ORDER BY repository LIMIT ?"""
_READ_WITH_INTENTS = f"""
    SELECT {_HELD_IN_SERVICE}
    WHERE repository IN (
        SELECT repository FROM refs INDEXED BY refs_of_open_pulls
        WHERE {IS_OPEN_PULLS_REF} AND +name = '{INTENTS_REF}'
    ) LIMIT ?"""
