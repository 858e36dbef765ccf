"""A list of names and rights behaves the same on disk as in memory (N7).
The limits are lowered to keep the tests small."""

import asyncio
import random
import shutil
import sqlite3
import weakref
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from hashlib import sha1
from types import SimpleNamespace

import msgspec
import pytest

from node.cluster.peers.catalog import Catalog
from node.cluster.replica.damage_signs import DamageSigns
from node.common.ports.errors import DamagedPart, ListUnreadable
from node.protocol.consensus.acceptor import SnapshotOp
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.refs import Draft, Ref
from node.protocol.model.register import Register
from node.protocol.recovery.snapshot import Snapshot
from node.records.access.credentials.tokens import Token
from node.records.access.records import (
    ACCESS_REPOSITORY,
    KEYS_TAG,
    Group,
    RepositoryRecord,
    User,
    encode,
    tag_of,
)
from node.records.access.state import AccessState as Rights
from node.records.catalog.index import Kind, changes_between
from node.records.catalog.repositories import Entry, Listing, Lists, Outpost, entry_tag, key_of
from node.service.access.list_follower import ListFollower, _is_indexed
from node.storage.journal.journal import SqliteJournal
from node.storage.list_index import FOLDER, SqliteIndexFile, SqliteIndexFolder
from tests.support.in_process import insides
from tests.support.values.journal import ME, MEMBERS, commit, create, oid, update
from tests.support.waiting import until

KEY = ACCESS_REPOSITORY.key
NAMES = [
    f"{owner}/{name}"
    for owner in ("a", "a-b", "b")
    for name in ("x", "x.", "x-1", "x.y", ".x", "-x", "y", "z")
]
RESIDENT = ["refs/heads/main", "refs/tags/cluster/nodes", "refs/tags/cluster0", "refs/tags0/a"]
RIGHTS = [KEYS_TAG, "refs/tags/list0", *map(tag_of, ("ada", "bob", "team", "a/x", "a/.x", "b/y"))]
TAGS = [*map(entry_tag, NAMES), *RIGHTS, *RESIDENT]
OWNERS = [
    b"damaged",
    *(encode(User(admin=each == "a", tokens={"one": Token(64 * each, "all")})) for each in "abc"),
    *(encode(Group(members={each: "read"})) for each in ("ada", "bob")),
]
SETTINGS = [
    b"",
    encode(RepositoryRecord(public=True)),
    *(encode(RepositoryRecord(grants={each: "read"})) for each in ("ada", "bob")),
]


@pytest.fixture(autouse=True)
def tiny_limits(monkeypatch):
    for name, value in {
        "records.catalog.stored_entries.CACHED_MAX": 4,
        "records.catalog.index.INSERTS_MAX": 6,
        "cluster.peers.catalog.PAGE": 2,
        "protocol.recovery.snapshot.REFS_PER_PAGE": 4,
        "service.access.list_follower.BUILD_PAGE": 8,
        "service.access.list_follower.CHANGES_MAX": 12,
        "service.access.list_follower.HISTORY_PAGE": 2,
        "service.access.list_follower.SAVE_DELAY_S": 0,
        "storage.journal.tables.stored_list.PAGE": 3,
    }.items():
        monkeypatch.setattr(f"node.{name}", value)


class Node:
    """A node with a real journal and index.
    ``model`` is the expected register, and ``lists`` is the expected list."""

    def __init__(self, folder, seed=0):
        self.folder = folder
        self.chance = random.Random(seed)
        self.model = Register(KEY, MEMBERS)
        self.lists = Lists()
        self.blobs = {}
        self.rights = Rights()

    async def start(self):
        self.journal = SqliteJournal.open(self.folder, node=ME, cluster="test")
        clock = SimpleNamespace(now=asyncio.get_running_loop().time)
        env = SimpleNamespace(clock=clock, config=SimpleNamespace(scrub_interval_s=3600))
        storage = SimpleNamespace(journal=self.journal, damage_signs=DamageSigns())
        self.follower = ListFollower(env, storage, self, SqliteIndexFolder(self.folder))
        self.catalog = Catalog(None)
        await self.load()

    async def stop(self):
        await self.follower.close()
        await self.journal.close()

    async def load(self):
        self.register = (await self.journal.load(KEY, MEMBERS)).register

    async def get(self, _):
        return self

    async def read_blobs(self, _, oids):
        return {each: self.blobs[each] for each in oids if each in self.blobs}

    def random_change(self, tags):
        blobs = {
            tag: None if self.chance.random() < 0.15 else self.random_blob(tag) for tag in tags
        }
        ids = {
            tag: ZERO_OID if blob is None else sha1(blob).hexdigest() for tag, blob in blobs.items()
        }
        self.blobs |= {ids[tag]: blob for tag, blob in blobs.items()}
        refs = self.model.refs
        updates = [
            RefUpdate(tag, refs[tag].oid if tag in refs else ZERO_OID, new)
            for tag, new in ids.items()
        ]
        change = replace(
            update(self.model.position, f"t-{self.chance.random()}", *updates), repository=KEY
        )
        self.model = self.model.applied(change)
        self.lists = self.lists.updated({tag: blob for tag, blob in blobs.items() if key_of(tag)})
        self.rights = self.rights.updated(
            {tag: blob for tag, blob in blobs.items() if tag in RIGHTS}
        )
        return change

    def random_blob(self, tag):
        pick = self.chance.choice
        if tag in RIGHTS:
            return pick(SETTINGS if "/repo/" in tag else OWNERS)
        outposts = pick([(), (), (Outpost("eu", "a/y"),)])
        state = pick(["live", "live", "trash", "erased"])
        name = pick(["", "", pick(NAMES).upper()])
        voters = MEMBERS.nodes[: pick([1, 2, 3])]
        listing = Listing(
            voters,
            name,
            state,
            pending=pick([True, False]),
            until_ms=pick([5, 40]),
            outposts=outposts,
        )
        return msgspec.json.encode(Entry(pick([listing, listing, None]), pick(["", pick(NAMES)])))

    async def write(self, tags):
        change = self.random_change(tags)
        self.register = self.register.applied(change)
        await self.journal.write(commit(change), at_ms=1)

    async def receive(self, change):
        """Stores ``model`` as a snapshot from a peer, with the list in a temporary file.
        Updates ``register`` to match."""
        incoming = await self.journal.receive_list()
        refs = self.model.refs
        await incoming.add(
            [(tag, ref.oid, ref.peeled) for tag, ref in refs.items() if tag not in RESIDENT]
        )
        self.register = replace(
            self.model, refs=incoming.with_rest({tag: refs[tag] for tag in RESIDENT if tag in refs})
        )
        await self.journal.write(SnapshotOp(KEY, change, self.register), at_ms=1)

    async def follow(self):
        followed = await self.follower.follow(self.register, continuous=True)
        self.catalog.advance(
            Lists(followed.entries), self.register.position.version, (), followed.index
        )
        return followed.rights

    async def check_list(self):
        """Checks that lookups and paginated queries return the same results as a scan of the
        in-memory list."""
        rights = await self.follow()
        check_rights(rights, self.rights)
        catalog = self.catalog
        entries = dict(self.lists.entries.items())
        after = self.chance.choice(["", *NAMES])
        assert {key: catalog.lists.entries.get(key) for key in NAMES} == {
            key: entries.get(key) for key in NAMES
        }
        assert catalog.lists.entries.get("a/%2Ex") is catalog.lists.entries.get("a/\udc80") is None
        listings = {key: self.lists.get(key) for key in sorted(entries) if entries[key].listing}
        trash = {key: each for key, each in listings.items() if each.state == "trash"}
        names = sorted((each.key, key) for key, each in listings.items() if each.state == "live")
        assert catalog.ids(after, 3) == [key for key in listings if key > after][:3]
        assert [name for name, _ in catalog.names(after, 3)] == [
            name for name, _ in names if name > after
        ][:3]
        assert sorted(catalog.names("", 99)) == names
        assert [key async for key in catalog.walk(Kind.TRASH, after)] == [
            key for key in trash if key > after
        ]
        assert [key async for key in catalog.walk(Kind.PENDING)] == [
            key for key, each in listings.items() if each.pending
        ]
        assert [key async for key in catalog.walk(Kind.OUTPOSTS)] == [
            key for key, each in listings.items() if each.outposts
        ]
        pages = [
            page async for page in catalog.by_first_voters(lambda voters: len(voters.nodes) == 2)
        ]
        assert [key for _, page in pages for key in page] == [
            key for key, each in listings.items() if len(each.nodes) == 2
        ]
        assert [key async for key in catalog.expiring(0, 39)] == [
            key for key, each in trash.items() if each.until_ms == 5
        ]
        assert await catalog.having(Kind.TRASH_OWNER, "a") == [
            key for key, each in trash.items() if each.key.startswith("a/")
        ]
        assert await catalog.having(Kind.ALIAS, "a/x") == sorted(
            key for key in entries if entries[key].leads_to == "a/x"
        )
        return rights


def check_rights(stored, model):
    assert stored.index.terms("", "a", 999) == model.index.terms("", "a", 999)
    assert dict(stored.records) == dict(model.records)
    assert dict(stored.unreadable) == dict(model.unreadable)
    assert [stored.token(64 * each) for each in "abcd"] == [
        model.token(64 * each) for each in "abcd"
    ]


@asynccontextmanager
async def node_with_stored_list(folder, seed=0, *, reloaded=True):
    node = Node(folder, seed)
    await node.start()
    try:
        first = create(repository=KEY)
        await node.journal.write(commit(first), at_ms=1)
        node.register = node.register.applied(first)
        node.model = node.model.applied(first)
        await node.write(TAGS)
        if reloaded:
            await node.load()
        yield node
    finally:
        await node.stop()


def check_refs(stored, model):
    refs = stored.refs
    plain = model.refs
    assert set(refs.resident) == set(plain) & set(RESIDENT)
    assert stored.value == model.value
    assert len(refs) == len(plain)
    assert sorted(refs.items()) == sorted(plain.items())
    assert [refs.get(tag) for tag in TAGS] == [plain.get(tag) for tag in TAGS]
    for name in (
        "refs/tags/list/a",
        "refs/tags/list",
        "refs/tags/repo",
        entry_tag("a/x") + "/below",
        entry_tag("c/new"),
    ):
        creation = RefUpdate(name, ZERO_OID, oid(1))
        assert bool(Draft(refs, stored.head).refuses(creation)) == bool(
            Draft(plain, model.head).refuses(creation)
        )


@pytest.mark.parametrize("seed", range(2))
async def test_a_list_on_disk_behaves_like_a_list_in_memory(tmp_path, seed):
    async with node_with_stored_list(tmp_path, seed) as node:
        chance = node.chance
        kept = []
        earlier = []
        for step in chance.sample(
            ["write", "received", "late", "undone", "snapshot", "load", "restart", "lost index"]
            * 4,
            32,
        ):
            tags = chance.sample(TAGS, chance.choice([1, 2, 9]))
            if step == "write":
                await node.write(tags)
            elif step == "late":  # a commit takes effect before it is journaled (J1)
                change = node.random_change(tags)
                node.register = node.register.applied(change)
                node.journal.write(commit(change), at_ms=1, later=True)
            elif step == "undone":
                # A failing write makes the journal roll back and repeat its transaction.
                change = node.random_change(tags)
                node.register = node.register.applied(change)
                node.journal.write(commit(change), at_ms=1, later=True)
                with pytest.raises(Exception, match="no such table"):
                    await insides.damage(node.journal, "DELETE FROM absent")
            elif step == "snapshot":
                node.random_change(chance.sample(TAGS, 5))
                await node.journal.write(
                    SnapshotOp(KEY, node.random_change(tags), node.model), at_ms=1
                )
                await node.load()
            elif step == "received":
                node.random_change(chance.sample(TAGS, 5))
                await node.receive(node.random_change(tags))
            elif step == "load":
                await node.load()
            else:
                await node.stop()
                if step == "lost index":
                    shutil.rmtree(tmp_path / FOLDER, ignore_errors=True)
                kept.clear()
                earlier.clear()
                await node.start()
            kept = [*kept[-3:], (node.register, node.model)]
            for stored, model in kept:  # earlier states must not change
                check_refs(stored, model)
                changed = node.register.refs.keys_changed_since(stored.refs)
                assert changed == node.model.refs.keys_changed_since(model.refs)
            if chance.random() < 0.7:
                earlier = [
                    *earlier[-2:],
                    (await node.check_list(), node.rights, node.follower._list),
                ]
                for stored, model, index in earlier:
                    if index is node.follower._list:
                        check_rights(stored, model)
        pages = [Snapshot(node.register, None).page(number) for number in (0, *range(10))][1:]
        paged = {name: Ref(*ids) for page in pages for name, *ids in page.refs}
        assert paged == dict(node.model.refs)
        await node.journal.epochs.forget(KEY)
        check_refs(node.register, node.model)


async def test_the_list_stays_on_disk_from_its_first_version_on(tmp_path, monkeypatch):
    async with node_with_stored_list(tmp_path, reloaded=False) as node:
        assert set(node.register.refs.resident) <= set(RESIDENT)
        check_refs(node.register, node.model)
        monkeypatch.delattr("node.storage.journal.tables.stored_list._all")
        await node.load()  # the totals are stored already
        check_refs(node.register, node.model)


async def test_a_new_node_does_not_load_a_received_list_into_memory(tmp_path, monkeypatch):
    node = Node(tmp_path)
    await node.start()
    try:
        node.model = node.model.applied(create(repository=KEY))
        before = node.journal._list.now
        monkeypatch.delattr("node.storage.journal.tables.stored_list._all")
        await node.receive(node.random_change(TAGS))
        assert not before.overwritten
        received = weakref.ref(node.register.refs.rows)
        await node.write(TAGS[:1])
        check_refs(node.register, node.model)
        await until(lambda: received() is None)
        await node.load()
        check_refs(node.register, node.model)
        with pytest.raises(ValueError, match="a tag occurs twice"):
            await (await node.journal.receive_list()).add([(TAGS[0], oid(1), None)] * 2)
    finally:
        await node.stop()


async def test_adjacent_new_tags_are_checked_with_a_few_queries(tmp_path, monkeypatch):
    async with node_with_stored_list(tmp_path) as node:
        stored = node.journal._list
        queries = []
        monkeypatch.setattr(
            stored, "read", lambda *query, read=stored.read: queries.append(query) or read(*query)
        )
        tags = [entry_tag(f"a-c/{number}") for number in range(500)]
        before = node.register.refs
        draft = Draft(before, "")
        for tag in tags:
            creation = RefUpdate(tag, ZERO_OID, oid(1))
            assert draft.refuses(creation) is None
            draft.apply(creation)
        assert 0 < len(queries) < 20
        await node.write(tags[:9])
        await node.load()
        assert [node.register.refs.get(tag) for tag in tags[:9]] == [
            node.model.refs.get(tag) for tag in tags[:9]
        ]
        assert not any(map(before.get, tags))


async def test_an_entry_with_a_damaged_name_is_not_reported_as_absent(tmp_path):
    async with node_with_stored_list(tmp_path) as node:
        tag = next(tag for tag in node.model.refs if key_of(tag))
        await insides.damage(node.journal, "UPDATE refs SET name = name || '!' WHERE name = ?", tag)
        with pytest.raises(ListUnreadable, match="table of refs"):
            node.register.refs.get(tag)


async def test_startup_does_not_read_all_refs_or_all_entries(tmp_path, monkeypatch):
    async with node_with_stored_list(tmp_path) as node:
        await node.follow()
        await node.write(TAGS[:2])
        await node.stop()
        monkeypatch.delattr("node.storage.journal.tables.stored_list._all")
        monkeypatch.delattr(SqliteIndexFolder, "create")
        await node.start()
        assert node.register.value == node.model.value
        await node.check_list()


async def test_the_index_of_a_long_list_may_lag_by_more_changes(tmp_path, monkeypatch):
    async with node_with_stored_list(tmp_path) as node:
        await node.follow()
        for tag in TAGS[:14]:
            await node.write([tag])
        await node.stop()
        monkeypatch.setattr("node.service.access.list_follower.TAGS_PER_CHANGE", 1)
        monkeypatch.delattr(SqliteIndexFolder, "create")
        await node.start()
        await node.check_list()


async def test_a_kill_at_any_step_of_a_build_loses_no_name_and_no_right(tmp_path, monkeypatch):
    """Simulates a kill by copying the files between two writes."""
    images = []
    save = SqliteIndexFile.save

    def kill():
        images.append(
            (
                shutil.copytree(tmp_path / "node", tmp_path / f"image-{len(images)}"),
                node.model,
                node.lists,
                node.rights,
            )
        )

    async def save_and_kill(file, *arguments):
        await save(file, *arguments)
        kill()

    async with node_with_stored_list(tmp_path / "node") as node:
        kill()
        with monkeypatch.context() as patch:
            patch.setattr(SqliteIndexFile, "save", save_and_kill)
            await node.follower._build_once(node.register)
        await node.write(TAGS[:5])
        kill()
        await node.load()
        kill()
        await node.write(TAGS[3:8])
        kill()
    assert len(images) >= 8
    for folder, model, lists, rights in images:
        again = Node(folder)
        again.model = model
        again.lists = lists
        again.rights = rights
        again.blobs = node.blobs
        await again.start()
        try:
            check_refs(again.register, model)
            await again.check_list()
            assert len(list((folder / FOLDER).glob("*.sqlite"))) == 1
        finally:
            await again.stop()


async def test_a_damaged_row_is_reported_and_becomes_readable_after_a_repair(tmp_path):
    async with node_with_stored_list(tmp_path) as node:
        tag = next(tag for tag in node.model.refs if key_of(tag))
        await insides.damage(node.journal, "UPDATE refs SET oid = ? WHERE name = ?", oid(7), tag)
        with pytest.raises(ListUnreadable, match="table of refs"):
            node.register.refs.get(tag)
        assert [(each.repository, each.part) for each in node.journal.damages] == [
            (KEY, DamagedPart.REFS)
        ]
        assert await node.journal.integrity.repair_value(node.model)
        check_refs(node.register, node.model)
        await insides.damage(node.journal, "UPDATE list_totals SET count = count + 1")
        await node.load()
        check_refs(node.register, node.model)


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE blobs SET content = x'7b7d'",
        "DELETE FROM terms WHERE term < 'j'",
        "DROP TABLE terms",
        "PRAGMA user_version = 9",
    ],
)
async def test_a_damaged_index_is_built_again(tmp_path, damage):
    async with node_with_stored_list(tmp_path) as node:
        await node.follow()
        await node.stop()
        (path,) = (tmp_path / FOLDER).glob("*.sqlite")
        with closing(sqlite3.connect(path, isolation_level=None)) as db:
            db.execute(damage)
        await node.start()
        node.follower._env.config.scrub_interval_s = 0.01
        await node.follow()
        if "blobs" in damage:
            with pytest.raises(ListUnreadable, match="its index is damaged"):
                dict(node.catalog.lists.entries.items())
        await until(lambda: node.follower.damaged or not path.exists())
        node.follower._env.config.scrub_interval_s = 3600
        await node.check_list()
        assert not path.exists()


async def test_a_record_with_a_lost_blob_is_unreadable_until_the_blob_is_back(tmp_path):
    async with node_with_stored_list(tmp_path) as node:
        await node.follow()
        tags = [tag_of("a/x"), tag_of("b/y")]
        blob = encode(RepositoryRecord(about="lost", public=True))
        node.random_blob = lambda _: blob
        node.chance.random = lambda: 0.5
        await node.write(tags)
        lost = sha1(blob).hexdigest()
        del node.blobs[lost]
        for _ in range(2):
            rights = await node.follow()
            assert node.follower.incomplete
            assert set(tags) <= set(rights.unreadable)
            assert rights.named("a/x").public is False
            assert rights.named("a/x").archived is True
            await until(lambda: not node.follower._list.unsaved)
            await node.stop()
            await node.start()
        node.blobs[lost] = blob
        await node.check_list()
        assert not node.follower.incomplete


async def test_paging_by_offset_skips_no_id_while_ids_are_added():
    catalog = Catalog(None)
    blob = msgspec.json.encode(Entry(Listing(MEMBERS.nodes)))

    def add(*keys):
        tags = dict.fromkeys(map(entry_tag, keys), blob)
        lists = catalog.lists.updated(tags)
        catalog.index.update(changes_between({}, {key: lists.entries[key] for key in keys}))
        catalog.advance(lists, 1, tags, catalog.index)

    add("b/1", "b/2", "b/3", "b/4", "b/5")
    assert await catalog.ids_at(3, 9) == (["b/4", "b/5"], 5)
    assert await catalog.ids_at(0, 2) == (["b/1", "b/2"], 2)
    add("a/1")
    assert await catalog.ids_at(0, 2) == (["a/1", "b/1"], 2)
    assert await catalog.ids_at(2, 9) == (["b/2", "b/3", "b/4", "b/5"], 6)
    assert await catalog.ids_at(6, 9) == ([], 6)


async def saved_oids(node):
    await node.follow()
    await node.follower._saving
    (path,) = (node.folder / FOLDER).glob("*.sqlite")
    with closing(sqlite3.connect(path)) as db:
        return {each for (each,) in db.execute("SELECT oid FROM blobs")}


def current_oids(node):
    return {ref.oid for tag, ref in node.model.refs.items() if _is_indexed(tag)}


@pytest.mark.parametrize("seed", range(3))
async def test_the_index_keeps_only_the_current_blobs(tmp_path, monkeypatch, seed):
    """Each step saves one change, while another arrives. Every third save fails."""
    save = SqliteIndexFile.save
    steps = []

    async def change():
        await node.write(node.chance.sample(RIGHTS, 4))
        await node.follow()

    async def overtaken(file, *arguments):
        if steps:
            await change()
            if steps.pop() % 3 == 0:
                raise ListUnreadable("the disk is full")
        await save(file, *arguments)

    async with node_with_stored_list(tmp_path, seed) as node:
        await node.follow()
        monkeypatch.delattr(SqliteIndexFolder, "create")
        monkeypatch.setattr(SqliteIndexFile, "save", overtaken)
        for step in range(9):
            steps.append(step)
            await change()
            await node.follower._saving
            assert not steps
            assert await saved_oids(node) == current_oids(node)
            if step == 4:
                await node.write(RIGHTS)
                await node.stop()
                await node.start()
        await node.check_list()


async def test_an_earlier_version_reads_the_blobs_that_the_index_has_deleted(tmp_path):
    async with node_with_stored_list(tmp_path) as node:
        earlier = await node.follow()
        expected = node.rights
        before = current_oids(node)
        node.random_blob = lambda _: b"another"
        for tag in RIGHTS:
            await node.write([tag])
            await node.follow()
        assert before - await saved_oids(node)
        check_rights(earlier, expected)
        assert not node.follower.damaged
