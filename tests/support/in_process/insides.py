"""Accessors for the private parts of a running node. No other test code should access those parts
directly.

Most tests use only what a client or peer can use, but some must inspect or damage an internal part.
When the internals are refactored, only this file has to change. A unit test of one part may still
use that part's private names.
"""

import asyncio
import sqlite3
from collections.abc import Callable, Iterable, MutableMapping, Sized
from typing import Any

from node.cluster.housekeeping.garbage_collection import GarbageCollector
from node.cluster.housekeeping.obsolete_packs import ObsoletePackRemoval
from node.cluster.housekeeping.pack_scheduler import PackScheduler
from node.cluster.housekeeping.repack import RepackJob
from node.cluster.peers.breaker import Breakers
from node.cluster.peers.peers import Peers
from node.cluster.repair.repairer import Repair
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.replicas import Replicas
from node.common.lru_cache import LruCache
from node.protocol.model.ids import RepoId, TxnId
from node.runtime.runtime import Runtime
from node.storage.git.receive.index_pack import IndexPack
from node.storage.git.store import DiskObjects
from node.storage.journal.group_commit import GroupCommit
from node.storage.journal.journal import SqliteJournal
from tests.support.fakes.journal import MemoryJournal

# ---------------------------------------------------------------- a node


def replicas(runtime: Runtime) -> Replicas:
    return runtime.replication.replicas


def may_claim_early(replica: ReplicaHost) -> bool:
    return replica.coordinator._early_claims.allowed(replica._env.clock.now())


def packing(runtime: Runtime) -> PackScheduler:
    return runtime.housekeeping.packing


def packing_parts(runtime: Runtime) -> tuple[RepackJob, ObsoletePackRemoval]:
    assert runtime.housekeeping.packing._removal is not None
    return runtime.housekeeping.packing._repack_job, runtime.housekeeping.packing._removal


def garbage_collector(runtime: Runtime) -> GarbageCollector:
    return runtime.housekeeping.packing.collector


def loaded(runtime: Runtime) -> Sized:
    """The replicas that are in memory."""
    return runtime.replication.replicas._loaded


def peers(runtime: Runtime) -> Peers:
    return runtime.cluster.peers


def direct(runtime: Runtime) -> Any:
    """The port through which the node queries its peers."""
    return peers(runtime)._direct


def breakers(runtime: Runtime) -> Breakers:
    return runtime.cluster.peers._breakers


def late_answers(runtime: Runtime) -> Sized:
    """Returns the status queries that are still running although their callers have stopped
    waiting."""
    return runtime.cluster.majority._late


def followed(runtime: Runtime) -> Iterable[Any]:
    """This node's view of each peer's journal."""
    return runtime.placement.lag_detector._seen.values()


def transfers(runtime: Runtime) -> Sized:
    """Returns the large packs currently being sent to peers."""
    return runtime.replication.distributor._transfers


def repair(runtime: Runtime) -> Repair:
    return runtime.integrity._repair


def unanswered(replica: ReplicaHost) -> int:
    """Returns how many clients and peers are waiting for an answer from this replica."""
    return len(replica._answers) + replica._messaging.owed


# ---------------------------------------------------------------- its journal


def rows(journal: MemoryJournal) -> MutableMapping[RepoId, Any]:
    return journal._rows


def transactions(journal: MemoryJournal) -> MutableMapping[TxnId, Any]:
    return journal._transactions


def writer(journal: SqliteJournal) -> GroupCommit:
    return journal._writer


def within[T](journal: SqliteJournal, work: Callable[[sqlite3.Connection], T]) -> asyncio.Future[T]:
    """Runs ``work`` in one of the journal's own transactions."""
    return journal._writer.submit(work)


def alone(journal: SqliteJournal, statement: str) -> asyncio.Future[list[Any]]:
    """Runs a statement that SQLite does not allow inside a transaction."""
    return journal._writer.alone(lambda db: db.execute(statement).fetchall())


def connection(journal: SqliteJournal) -> sqlite3.Connection:
    """Returns the writer's connection, for changing SQLite's settings."""
    return journal._writer._connection


def copy_back_next(journal: SqliteJournal) -> None:
    """Forces a checkpoint of the write-ahead log after the next transaction."""
    journal._wal_guard._salt = b""


async def damage(journal: SqliteJournal, sql: str, *parameters: object) -> None:
    """Changes rows directly in the database, bypassing the journal."""
    await within(journal, lambda db: db.execute(sql, parameters))


async def look[T](journal: SqliteJournal, question: Callable[[sqlite3.Connection], T]) -> T:
    """Runs a query on one of the journal's read-only connections."""
    return await journal._reads.run(question)


# ---------------------------------------------------------------- its repositories


def warm_processes(store: DiskObjects) -> MutableMapping[IndexPack, asyncio.TimerHandle]:
    """Returns the idle index-pack processes, which are prestarted for small packs."""
    return store._shared.validator._warm


def held_packs(store: DiskObjects) -> set[str]:
    """Returns the staged packs that a change is using or has recently used."""
    return set(store._stage._holders) | set(store._stage._condemned)


def remembered_repositories(store: DiskObjects) -> dict[str, int]:
    """Returns the size of each of the store's per-repository dictionaries."""
    repositories = store._repositories
    parts = (repositories, repositories.locations, repositories.writes, repositories.indexes)
    return {
        name: len(value._entries if isinstance(value, LruCache) else value)
        for part in parts
        for name, value in vars(part).items()
        if isinstance(value, dict | LruCache)
    }


def forget_small_packs(store: DiskObjects) -> None:
    """Evicts the small packs from memory, so that they exist only in the journal."""
    store._stage.small._held.clear()
