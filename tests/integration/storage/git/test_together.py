"""One git process validates many small packs, and accepts none that it would refuse alone (G4)."""

import subprocess
from unittest.mock import patch

import pytest

from node.common.ports.errors import PackRefused
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName, TxnId
from tests.support.values.git import (
    COMMIT,
    Thing,
    blob,
    commit,
    history,
    left_in_quarantine,
    pack_of,
    receive,
    ref_delta,
    tag,
    tree,
    varint,
)

FILE, ROOT, TIP = history()
BATCH = TxnId("batch")


def processes():
    return patch.object(
        subprocess.Popen, "__init__", autospec=True, side_effect=subprocess.Popen.__init__
    )


def with_delta(base):
    size = len(base.content)
    delta = varint(size) + varint(size + 1) + bytes([0x90, size, 1]) + b"!"
    return pack_of(base, extra=[ref_delta(base, delta)])


async def stored(objects, pack):
    async with await receive(objects, pack) as received:
        return received.packs, received.inline


async def test_one_process_gives_all_packs_the_names_and_indexes_that_git_would(objects):
    packs = [
        pack_of(FILE, ROOT, TIP),
        pack_of(FILE, ROOT, commit(ROOT, message=b"from the same template\n")),
        pack_of(*history(3, b"other")),
        with_delta(blob(b"a base")),
    ]
    with processes() as started:
        async with objects.validating_together(packs, BATCH, "admin"):
            together = [await stored(objects, pack) for pack in packs]
        assert started.call_count == 1
        assert [await stored(objects, pack) for pack in packs] == together
        assert started.call_count == 1 + len(packs)


@pytest.mark.parametrize(
    "pack",
    [pack_of(FILE, ROOT, TIP, level=0), with_delta(FILE)],
    ids=["other bytes for the same object", "a repeated object beside a delta"],
)
async def test_a_pack_whose_bytes_git_has_not_read_gets_its_own_process(objects, pack):
    async with objects.validating_together([pack_of(FILE, ROOT, TIP), pack], BATCH, "admin"):
        with processes() as started:
            await stored(objects, pack)
    assert started.call_count == 1


@pytest.mark.parametrize(
    "things",
    [
        [ROOT],
        [TIP],
        [Thing(COMMIT, TIP.content.replace(ROOT.oid.encode(), ROOT.oid.upper().encode()))],
        [FILE, ROOT, commit(ROOT, TIP)],
        [tag(TIP)],
        [FILE, tree((b"100644", b".git", FILE))],
        [FILE, tree((b"40000", b"folder", FILE))],
    ],
    ids=["blob", "tree", "tree in capitals", "parent", "target", "bad name", "bad type"],
)
async def test_a_pack_with_a_missing_or_bad_object_is_refused_and_holds_up_no_other(
    objects, things
):
    good = pack_of(FILE, ROOT, TIP)
    bad = pack_of(*things)
    async with objects.validating_together([good, bad, b"no pack"], BATCH, "admin"):
        assert await stored(objects, good)
        with pytest.raises(PackRefused):
            await stored(objects, bad)


async def test_a_ref_may_point_at_a_tag_of_its_own_pack_but_at_nothing_of_another(objects):
    annotated = tag(TIP)
    *_, foreign = others = history(1, b"other")
    pack = pack_of(FILE, ROOT, TIP, annotated)
    updates = [
        RefUpdate(RefName("refs/tags/v1"), ZERO_OID, annotated.oid),
        RefUpdate(RefName("refs/heads/foreign"), ZERO_OID, foreign.oid),
    ]
    async with (
        objects.validating_together([pack, pack_of(*others)], BATCH, "admin"),
        await receive(objects, pack) as received,
    ):
        (accepted,), refused = await received.examine(updates)
        await received.discard()
    assert accepted.peeled == TIP.oid
    assert list(refused) == ["refs/heads/foreign"]
    assert not left_in_quarantine(objects)
