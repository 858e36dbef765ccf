"""Replay of a partly damaged journal: the node starts, removes nothing intact, and replays the
rest."""

from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from shutil import rmtree
from types import SimpleNamespace

import pytest

from node.cluster.membership.restore import Restoring
from node.cluster.replica.inspections import Inspections
from node.cluster.replica.replay import replay
from node.cluster.replica.rewrite import write_register
from node.common.ports.errors import DamagedPart
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.consensus.set_aside import Cause
from node.protocol.model.ids import NO_BALLOT, ORIGIN
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.recovery.rejoin import Restore
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.journal.journal import SqliteJournal
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process.insides import damage, forget_small_packs
from tests.support.in_process.runtime import A, InProcessCluster
from tests.support.values.git import (
    MAIN,
    NAME,
    created,
    creation,
    deletion,
    history,
    moved,
    pack_of,
    receive,
    refs_by_git,
    refs_of,
    register,
)

OTHER = RepositoryName("zoe", "other")
CONFIG = InProcessCluster().config(A)


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[DiskObjects]:
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    yield store
    await store.close()


@pytest.fixture
async def journal(tmp_path: Path, store: DiskObjects) -> AsyncIterator[SqliteJournal]:
    journal = SqliteJournal.open(tmp_path / "data", node=A, cluster="test", linger_s=30.0)
    yield journal
    await journal.close()


async def pushed(
    journal: SqliteJournal, store: DiskObjects, name: RepositoryName, value: Register | None = None
) -> Register:
    """Creates a repository with one committed and applied push that is not yet synced.
    ``value`` is the initial register."""
    value = value or register(name)
    change = creation(value, name)
    await journal.write(CommitOp(name.key, change), at_ms=1)
    value = value.applied(change)
    await store.apply((change,), value, ())
    things = history(content=str(name).encode())
    txn = name.name
    async with await receive(store, pack_of(*things), txn) as received:
        await received.promote()
        change = moved(value, {MAIN: things[-1].oid}, received.packs, txn)
        await journal.write(CommitOp(name.key, change), at_ms=2, packs=received.inline)
        value = value.applied(change)
        await store.apply((change,), value, received.inline)
    return value


def _folder_at(path: Path) -> None:
    path.unlink(missing_ok=True)
    path.mkdir()


def _file_at(path: Path) -> None:
    rmtree(path)
    path.write_text("no folder")


def _link_at(path: Path) -> None:
    path.rename(path.with_name("elsewhere"))
    path.symlink_to(path.with_name("elsewhere"))


KINDS: list[tuple[str, Callable[[Path], None], bool]] = [
    ("HEAD", _folder_at, True),
    ("config", _folder_at, True),
    ("packed-refs", _folder_at, True),
    ("HEAD.lock", _folder_at, True),
    ("refs/heads", _file_at, True),
    ("objects/pack", _file_at, True),
    ("objects", _file_at, True),
    ("", _file_at, False),
    ("", _link_at, False),
]


@pytest.mark.parametrize(
    ("where", "change", "repaired"),
    KINDS,
    ids=[f"{where or 'all'}{do.__name__}" for where, do, _ in KINDS],
)
async def test_a_path_of_the_wrong_file_type_does_not_prevent_startup(
    journal: SqliteJournal,
    store: DiskObjects,
    where: str,
    change: Callable[[Path], None],
    repaired: bool,
) -> None:
    """A folder in place of one repository's HEAD must not keep the node from serving the others."""
    value = await pushed(journal, store, NAME)
    other = await pushed(journal, store, OTHER)
    folder = store.path(str(NAME))
    change(folder / where)
    await replay(CONFIG, journal, store)
    assert refs_by_git(store.path(str(OTHER))) == refs_of(other)
    loaded = await journal.load(NAME.key, CONFIG.voters)
    assert loaded.aside is not None
    assert loaded.aside.cause is Cause.DAMAGED, "the scrub will look at it"
    if repaired:
        await store.repairer.repair_refs(value)
        assert await store.checker.verify_refs(value) == []
    else:
        assert await store.checker.verify_refs(value)


async def damaged(journal: SqliteJournal, sql: str) -> None:
    await damage(journal, sql)


async def test_a_repository_whose_row_is_damaged_keeps_its_files(
    journal: SqliteJournal, store: DiskObjects
) -> None:
    """A repository whose row is unreadable must not be mistaken for an orphan and removed."""
    value = await pushed(journal, store, NAME)
    await journal.mark_synced(NAME.key, value.position.version)
    await journal.flush()
    for sql in (
        "UPDATE registers SET head = 'refs/heads/maim'",
        "UPDATE registers SET present = 0",
        "UPDATE registers SET name = 'q'",
    ):
        await damaged(journal, sql)
        await replay(CONFIG, journal, store)
        assert refs_by_git(store.path(str(NAME))) == refs_of(value), sql


@pytest.mark.parametrize(
    ("sql", "part"),
    [
        (
            "UPDATE registers SET head = 'refs/heads/maim' WHERE repository = 'alice/project'",
            DamagedPart.VALUE,
        ),
        (
            "UPDATE refs SET oid = replace(oid, '6', '7') WHERE repository = 'alice/project'",
            DamagedPart.REFS,
        ),
        ("UPDATE refs SET name = name || 'x' WHERE repository = 'alice/project'", DamagedPart.REFS),
        ("UPDATE packs SET version = 1 WHERE repository = 'alice/project'", DamagedPart.REFS),
        ("UPDATE inline_packs SET pack_index = x'00'", DamagedPart.PACK),
        ("UPDATE pack_uses SET version = 4", DamagedPart.INDEX),
    ],
)
async def test_damage_in_one_repository_does_not_prevent_startup(
    journal: SqliteJournal, store: DiskObjects, sql: str, part: DamagedPart
) -> None:
    """Startup must succeed, because the scrub that repairs the damage runs only afterwards."""
    await pushed(journal, store, NAME)
    other = await pushed(journal, store, OTHER)
    await damaged(journal, sql)
    await replay(CONFIG, journal, store)
    assert part in {damage.part for damage in journal.damages}, "the scrub will hear of it"
    assert refs_by_git(store.path(str(OTHER))) == refs_of(other)
    if part is not DamagedPart.PACK:
        synced = {repository for repository, *_ in await journal.unsynced()}
        await journal.flush()
        assert OTHER.key not in {repository for repository, *_ in await journal.unsynced()}, synced


async def test_replay_moves_a_folder_aside_only_if_it_is_certainly_an_orphan(
    journal: SqliteJournal, store: DiskObjects, tmp_path: Path
) -> None:
    """A repository must not be removed as an orphan just because damaged rows precede its own
    row."""
    names = [RepositoryName("alice", f"p{number}") for number in range(3)]
    for name in names:
        value = await pushed(journal, store, name)
        await store.sync(str(name))
        await journal.mark_synced(name.key, value.position.version)
    await created(store, OTHER)
    await damaged(
        journal,
        "UPDATE registers SET value_sum = value_sum + 1 WHERE repository IN ('alice/p0', "
        "'alice/p1')",
    )
    await journal.epochs.mark_rejoining("a test says so", 1)
    await replay(CONFIG, journal, store)
    for name in names:
        assert refs_by_git(store.path(str(name))), name
    assert not store.path(str(OTHER)).exists()
    assert len(list((tmp_path / "data/.rescued").iterdir())) == 1


async def test_startup_removes_locks_only_in_repositories_with_unsynced_changes(
    journal: SqliteJournal, store: DiskObjects
) -> None:
    await pushed(journal, store, NAME)
    await journal.mark_synced(OTHER.key, (await pushed(journal, store, OTHER)).position.version)
    await journal.flush()
    locks = [store.path(str(name)) / "objects/pack/multi-pack-index.lock" for name in (NAME, OTHER)]
    for lock in locks:
        lock.touch()
    await replay(CONFIG, journal, store)
    assert [lock.exists() for lock in locks] == [False, True]


async def test_replay_removes_the_old_folder_if_a_name_is_reused_in_another_case(
    journal: SqliteJournal, store: DiskObjects
) -> None:
    old = RepositoryName("alice", "Project")
    new = RepositoryName("alice", "pROJECT")
    value = await pushed(journal, store, old)
    await journal.mark_synced(old.key, value.position.version)
    for make in (deletion, lambda value: creation(value, new)):
        change = make(value)
        await journal.write(CommitOp(old.key, change), at_ms=1)
        value = value.applied(change)
    # After a simulated power cut, the old and the new folder both exist.
    await store.apply((change,), value, ())
    await replay(CONFIG, journal, store)
    assert await store.cleanup.namesakes(old.key) == [str(new)]


async def test_replaying_a_deletion_does_not_remove_newer_packs(
    journal: SqliteJournal, store: DiskObjects
) -> None:
    """A damaged row makes the node forget its synced version.
    The only copy of the packs is in the repository's folder."""
    value = register(NAME)
    for make in (lambda value: creation(value, NAME), deletion):
        change = make(value)
        await journal.write(CommitOp(NAME.key, change), at_ms=1)
        value = value.applied(change)
        await store.apply((change,), value, ())
    value = await pushed(journal, store, NAME, value)
    await store.sync(str(NAME))
    await journal.mark_synced(NAME.key, value.position.version)
    await journal.flush()
    forget_small_packs(store)
    folder = store.path(str(NAME)) / "objects" / "pack"
    packs = sorted(path.name for path in folder.glob("pack-*"))
    assert packs
    await write_register(journal, store, value, 0)
    assert sorted(path.name for path in folder.glob("pack-*")) == packs
    assert refs_by_git(store.path(str(NAME))) == refs_of(value)


async def test_a_lossy_restore_rescues_packs_that_the_journal_lacks(
    journal: SqliteJournal, store: DiskObjects
) -> None:
    """Otherwise the packs would count as obsolete and be deleted ten minutes later."""
    value = await pushed(journal, store, NAME)
    storage = SimpleNamespace(journal=journal, store=store, inspections=Inspections())
    parts = (
        SimpleNamespace(config=CONFIG, clock=LoopClock()),
        storage,
        None,
        SimpleNamespace(transfers=None),
    )
    wanted = Restore(NAME.key, CONFIG.voters, NO_BALLOT, None, value.position, ())
    rescued = store.path(str(NAME)).parents[1] / ".rescued"
    assert await Restoring(*parts, wanted, CONFIG.voters, lossy=True).restore() == ""
    assert not rescued.exists()
    await journal.epochs.forget(NAME.key)
    for _ in range(2):
        assert (
            await Restoring(
                *parts, replace(wanted, committed=ORIGIN), CONFIG.voters, lossy=True
            ).restore()
            == ""
        )
    (copy,) = rescued.iterdir()
    assert refs_by_git(copy) == refs_of(value)
    assert len(list(copy.glob("objects/pack/*.pack"))) == 1
