"""Tests handovers, labels and departures, in both the SQLite journal and the in-memory fake."""

from dataclasses import replace

import pytest

from node.common.ports.journal import UnverifiedRow
from node.protocol.consensus.acceptor import SnapshotOp, WriteVerdict
from node.protocol.messages import Moved
from node.protocol.model.change import Change, ChangeKind, Label
from node.protocol.model.handover import Handover
from node.protocol.model.ids import ORIGIN
from node.protocol.model.register import Register
from node.protocol.recovery.hash_tree import HashTree, Leaf
from node.storage.journal.journal import SqliteJournal
from tests.support.fakes.journal import MemoryJournal
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    ballot,
    commit,
    create,
    delete,
    pack,
    point,
    promise,
    request,
    update,
    upload,
)

PEER, OTHER = MEMBERS.others(ME)
WITH_ME = MEMBERS.successor((ME, PEER, "node-9"), 1)
WITHOUT_ME = WITH_ME.successor((PEER, "node-8", "node-9"), 2)


@pytest.fixture(params=["sqlite", "memory"])
async def journal(request, tmp_path):
    on_disk = request.param == "sqlite"
    journal = (
        SqliteJournal.open(tmp_path, node=ME, cluster="test", linger_s=0.01)
        if on_disk
        else MemoryJournal(ME)
    )
    yield journal
    await journal.close()


def handover(base, old, new):
    return Change(
        REPO,
        base,
        ChangeKind.HANDOVER,
        (replace(request(f"h-{new.number}"), handover=Handover(old, new)),),
    )


async def write(journal, change, **more):
    assert (await journal.write(commit(change), at_ms=1, **more))[0] is WriteVerdict.DONE
    return change


async def test_the_stored_voters_and_label_match_the_register(journal):
    early = handover(ORIGIN, MEMBERS, WITH_ME)
    created = replace(create(base=early.position), voters=WITH_ME)
    labeled = Change(
        REPO, created.position, ChangeKind.LABEL, (replace(request("label"), label=Label(7)),)
    )
    deleted = delete(labeled, "delete")
    register = Register(REPO, MEMBERS)
    last = handover(deleted.position, WITH_ME, WITHOUT_ME)
    for change in (early, created, labeled, deleted, last):
        register = register.applied(await write(journal, change))
        assert (await journal.load(REPO, MEMBERS)).register.value == register.value
    await journal.depart(REPO, Moved(last.position, WITHOUT_ME))
    await journal.write(SnapshotOp(REPO, last, register), at_ms=1)
    assert (await journal.load(REPO, MEMBERS)).register.value == register.value
    assert register.labeled == 7


async def test_the_stored_object_format_matches_the_register(journal):
    ref, inline = pack(1)
    ref = replace(ref, name=f"pack-{'1' * 64}")
    created = replace(create(), voters=MEMBERS)
    register = Register(REPO, MEMBERS).applied(await write(journal, created))
    pushed = update(created, "push", packs=(ref,))
    moved = handover(pushed.position, MEMBERS, WITH_ME)
    deleted = delete(moved, "delete")
    for change in (
        pushed,
        moved,
        deleted,
        replace(create("again", deleted.position), voters=WITH_ME),
    ):
        register = register.applied(
            await write(journal, change, packs=[inline] if change.packs else [])
        )
        assert (await journal.load(REPO, MEMBERS)).register.value == register.value
        assert register.takes_any_format == (change.kind is ChangeKind.CREATE)


async def test_only_a_promise_and_the_new_voter_set_remain_after_a_departure(journal):
    ref, inline = pack(1)
    pushed = await write(
        journal,
        update(await write(journal, create()), "push", point(), packs=(ref,)),
        packs=[inline],
    )
    last = await write(
        journal,
        handover((await write(journal, upload(pushed, "upload", 1))).position, MEMBERS, WITH_ME),
    )
    assert not await journal.depart(REPO, Moved(pushed.position, MEMBERS)), "it knows a later set"
    moved = Moved(last.position, WITHOUT_ME)
    assert await journal.depart(REPO, moved)

    loaded = await journal.load(REPO, MEMBERS)
    assert loaded.departure == moved
    assert loaded.register == Register(REPO, WITHOUT_ME)
    assert await journal.find("push") is None
    assert await journal.inline_pack(ref) is None
    assert not await journal.integrity.file_prefixes()
    assert await journal.changed(0, 9) == (
        5,
        [UnverifiedRow(REPO, ORIGIN, WITHOUT_ME, exists=False)],
    )
    assert await journal.integrity.verify(REPO, 0) == ([], None)

    await write(journal, create())
    assert journal.sequence == 6, "peers that have read up to 5 must see the next change"
    written = await journal.write(promise(ballot(WITH_ME.first_round + 99)), at_ms=1)
    assert written[0] is WriteVerdict.REFUSED


async def test_the_hash_tree_for_a_peer_covers_only_shared_repositories(journal):
    async def shared(change):
        await journal.tree.grow(16)
        roots = {peer: root for peer, root in (await journal.tree.roots()).items() if root}
        assert set(roots.values()) <= {HashTree([Leaf(REPO, change.position)]).hash()}
        return set(roots)

    created = await write(journal, replace(create(), voters=MEMBERS))
    await journal.tree.grow(16)
    journal.tree.per_peer = True
    assert await shared(created) == {PEER, OTHER}
    last = await write(journal, handover(created.position, MEMBERS, WITH_ME))
    assert await shared(last) == {PEER, "node-9"}
    assert [len((await journal.tree.subtrees([""], peer))[0].leaves) for peer in (PEER, OTHER)] == [
        1,
        0,
    ]
    await journal.depart(REPO, Moved(last.position, WITHOUT_ME))
    assert not await shared(last)
