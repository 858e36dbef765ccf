"""G4: what is accepted without git, git accepts too. Everything else goes to git."""

import re
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from node.ports.errors import PackRefused
from node.ports.objects import PushBase
from node.protocol.change import RefUpdate
from node.protocol.ids import ZERO_OID, Oid, RefName, TxnId
from node.protocol.names import RepositoryName
from node.storage.git import plain
from node.storage.git.index_pack import Indexed, IndexPack
from node.storage.git.process import GitLimits
from node.storage.git.small_pack import BYTES_MAX
from node.storage.git.store import DiskObjects
from tests.unit.storage.git import mutants
from tests.unit.storage.git.mutants import BLOB, FILE, FIRST, KEPT, ROOT, Court, Thing, commit, delta, entry_of, name_of, tree

NAME = RepositoryName("alice", "project")


def pack_of(*things: Thing) -> bytes:
    return mutants.pack_of([entry_of(*thing) for thing in things])


def push_of(content: bytes, *parents: Thing) -> bytes:
    root = tree([(b"100644", b"file", name_of((BLOB, content)))])
    return pack_of(commit(root, *parents), root, (BLOB, content))


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[DiskObjects]:
    objects = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    yield objects
    await objects.close()


class Placing:
    """A ground that counts how often git was about to read."""

    def __init__(self) -> None:
        self.count = 0

    async def __call__(self) -> None:
        self.count += 1


@pytest.mark.slow
def test_git_accepts_every_spoilt_push_that_counts_as_plain(tmp_path: Path) -> None:
    made, accepted, difference = mutants.run(tmp_path, 3000)
    assert not difference
    assert all(0 < accepted[what] < count for what, count in made.items()), (made, accepted)


@pytest.mark.parametrize(
    ("name", "careless"),
    [
        ("_in_order", lambda entries: True),
        ("_PLAIN_NAME", re.compile(b".*")),
        ("_PLAIN_COMMIT", re.compile(b"tree")),
        ("_needs", lambda commit: []),
    ],
    ids=["order", "names", "commits", "links"],
)
def test_the_spoilt_pushes_find_a_rule_that_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, careless: object
) -> None:
    monkeypatch.setattr(plain, name, careless)
    assert "git refuses it" in mutants.run(tmp_path, 20_000)[2]


def test_a_thin_pack_is_completed_from_a_recent_one_and_keeps_what_git_has_seen(tmp_path: Path) -> None:
    court, file = Court(tmp_path), (BLOB, FILE[1] + b"more\n")
    root = tree([*KEPT, (b"100644", b"new", name_of(file))])
    entries = [entry_of(7, delta(old[1], new[1]), name_of(old)) for old, new in ((ROOT, root), (FILE, file))]
    pack = mutants.pack_of([entry_of(*commit(root, FIRST)), *entries])
    ours = court.by_plain(pack)
    assert ours is not None
    assert ours.parents == {name_of(commit(root, FIRST)).hex(): (name_of(FIRST).hex(),)}
    assert court.difference(pack, ours) == ""


def test_objects_of_a_pack_that_the_repository_does_not_have_count_for_nothing(tmp_path: Path) -> None:
    """[an aborted push, one to another repository, or one before a deletion]"""
    court, pack = Court(tmp_path), push_of(b"text\n", FIRST)
    assert court.by_plain(pack) is not None
    assert court.plain.accept(pack, []) is None


@pytest.mark.parametrize("content", [b"\0", b"\x1b[0m", b"\xff\xfe", b"a" * BYTES_MAX], ids=["nul", "escape", "bytes", "large"])
def test_only_a_little_text_is_plain(content: bytes) -> None:
    assert plain.PlainPacks(2**30).accept(push_of("täxt\r\n\t".encode()), []) is not None
    assert plain.PlainPacks(2**30).accept(push_of(content), []) is None


def test_a_bomb_costs_the_loop_no_more_than_a_plain_pack() -> None:
    """G3."""
    source = BLOB, b"a" * 65_536
    bomb = mutants._number(65_536) + mutants._number(65_536 * 20_000) + b"\x80" * 20_000
    packs = [pack_of((BLOB, bytes(50 * 10**6))), mutants.pack_of([entry_of(*source), entry_of(7, bomb, name_of(source))])]
    began = time.thread_time()
    assert [plain.PlainPacks(2**30).accept(pack, []) for pack in packs] == [None, None]
    assert time.thread_time() - began < 0.05


def test_many_small_steps_are_bounded_for_the_whole_pack() -> None:
    """G3. [2.8 KB of deltas took 41 ms, and were plain]"""
    source = BLOB, b"0123456789"
    steps = [mutants._number(10) + mutants._number(count) + b"\x90\x01" * count for count in range(449, 512)]
    deltas = [entry_of(7, each, name_of(source)) for each in steps]
    assert plain.PlainPacks(2**30).accept(mutants.pack_of([entry_of(*source), *deltas[:2]]), []) is not None
    assert plain.PlainPacks(2**30).accept(mutants.pack_of([entry_of(*source), *deltas]), []) is None
    wide = tree([(b"100644", b"%04d" % number, name_of(source)) for number in range(2000)])
    assert plain.PlainPacks(2**30).accept(pack_of(wide, source), []) is None


def test_memory_is_bounded_and_the_oldest_pack_is_forgotten_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plain, "MEMORY_BYTES_MAX", 20_000)
    packs, roots = plain.PlainPacks(2**30), [tree([(b"100644", b"file", name_of((BLOB, b"%d" % n)))]) for n in range(20)]
    recent = [packs.accept(push_of(b"%d" % number), []).ref.sha256 for number in range(20)]
    assert packs.accept(push_of(b"next", commit(roots[-1])), recent) is not None
    assert packs.accept(push_of(b"next", commit(roots[0])), recent) is None


async def test_git_judges_one_plain_pack_in_64_too(store: DiskObjects) -> None:
    placing = Placing()
    for number in range(2 * plain.CHECK_EVERY):
        received = await store.receive(NAME, TxnId(f"t{number}"), push_of(b"%d" % number), push_base=PushBase((), placing))
        await received.discard()
    assert placing.count == 2


async def test_one_difference_and_git_judges_every_pack(store: DiskObjects, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plain, "CHECK_EVERY", 1)
    monkeypatch.setattr(plain, "_PLAIN_NAME", re.compile(b".*"))
    root = tree([(b"100644", b".git", name_of(FILE))])
    with capture_logs() as logs, pytest.raises(PackRefused, match="hasDotgit"):
        await store.receive(NAME, TxnId("t1"), pack_of(commit(root), root, FILE))
    assert [entry["event"] for entry in logs] == ["git judges every pack from now on"]
    monkeypatch.setattr(plain, "CHECK_EVERY", 10**6)
    with pytest.raises(PackRefused, match="hasDotgit"):
        await store.receive(NAME, TxnId("t2"), pack_of(commit(root), root, FILE))


async def test_a_repository_that_is_deleted_under_a_push_costs_only_its_own_plain_packs(
    store: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """[whoever might push and delete could turn plain packs off for the whole node]"""
    placing, parent = Placing(), commit(tree([(b"100644", b"file", name_of((BLOB, b"first")))]))
    gone = PushBase([(await store.receive(NAME, TxnId("t1"), push_of(b"first"))).packs[0].sha256], placing)
    for txn, every in (("t2", 1), ("t3", 10**6)):
        monkeypatch.setattr(plain, "CHECK_EVERY", every)
        with pytest.raises(PackRefused, match="did not receive expected object"):
            await store.receive(NAME, TxnId(txn), push_of(b"second", parent), push_base=gone)
    await store.receive(NAME, TxnId("t4"), push_of(b"another"), push_base=PushBase((), placing))
    assert placing.count == 2


async def test_a_git_that_is_killed_turns_no_plain_packs_off(store: DiskObjects, monkeypatch: pytest.MonkeyPatch) -> None:
    index = IndexPack.index

    def killed(self: IndexPack, pack: bytes) -> Indexed:
        assert self._spawned is not None
        self._spawned.process.kill()
        return index(self, pack)

    monkeypatch.setattr(IndexPack, "index", killed)
    monkeypatch.setattr(plain, "CHECK_EVERY", 1)
    with pytest.raises(PackRefused, match="signal 9"):
        await store.receive(NAME, TxnId("t1"), push_of(b"first"))
    monkeypatch.setattr(plain, "CHECK_EVERY", 10**6)
    assert (await store.receive(NAME, TxnId("t2"), push_of(b"first"))).packs


async def test_a_plain_pack_gets_files_when_a_ref_points_at_something_else_than_its_commits(store: DiskObjects) -> None:
    placing, file = Placing(), Oid(name_of((BLOB, b"text")).hex())
    received = await store.receive(NAME, TxnId("t1"), push_of(b"text"), push_base=PushBase((), placing))
    packs = received.packs
    tag, branch = (RefUpdate(RefName(f"refs/{kind}/file"), ZERO_OID, file) for kind in ("tags", "heads"))
    fitting, refused = await received.examine([tag, branch])
    assert (fitting, list(refused), received.packs, placing.count) == ((tag,), [branch.ref], packs, 1)
    await received.discard()
