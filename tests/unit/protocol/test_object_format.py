"""A repository has one object format, which is set at creation or by the first push."""

import msgspec
import pytest

from api.git.advertise import upload_pack_v0
from node.protocol.consensus.batch import Pending, form
from node.protocol.events import Submitted
from node.protocol.messages import HistoryEntry, SnapshotPage
from node.protocol.model.change import Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.protocol.recovery.snapshot import Snapshot, proved
from tests.support.in_process.runtime import A
from tests.support.values.journal import MEMBERS, REPO

SHA1, SHA256 = ObjectFormat


def submitted(kind, txn, **fields):
    name = REPO if kind is ChangeKind.CREATE else ""
    return Pending.of(Submitted(kind, Request(txn, "ada", A, 0, **fields), 1, name=name))


def push(txn, object_format):
    oid = "1" * object_format.oid_digits
    pack = PackRef(f"pack-{oid}", "2" * 64, 100, "3" * 64, 1100)
    return submitted(
        ChangeKind.UPDATE,
        txn,
        updates=(RefUpdate(f"refs/heads/{txn}", ZERO_OID, oid),),
        packs=(pack,),
    )


def after(register, *pending):
    return register.applied(form(register, pending).change)


def created(**fields):
    return after(Register(REPO, MEMBERS), submitted(ChangeKind.CREATE, "create", **fields))


def test_the_id_of_the_empty_tree_is_the_same_as_in_git():
    assert SHA1.empty_tree == "4b825dc642cb6eb9a060e54bf8d69288fbee4904"
    assert SHA256.empty_tree == "6ef19b41225c5369f1c104d45d8d85efa9b057b53b14b4b9b939dd74decc5321"


@pytest.mark.parametrize(("first", "second"), [(SHA1, SHA256), (SHA256, SHA1)])
def test_the_first_of_two_concurrent_pushes_sets_the_object_format(first, second):
    register = created()
    winner = push("winner", first)
    loser = push("loser", second)
    batch = form(register, [winner, loser])
    assert batch.included == [winner]
    assert batch.left == [loser]
    mixed = Change(
        REPO,
        register.position,
        ChangeKind.UPDATE,
        (winner.submitted.request, loser.submitted.request),
    )
    assert "object format" in register.refuses(mixed)

    register = register.applied(batch.change)
    assert register.object_format == first
    assert register.takes_any_format is False
    assert f"--object-format {second.value}" in form(register, [loser]).rejected[0][1]


@pytest.mark.parametrize(("own", "other"), [(SHA1, SHA256), (SHA256, SHA1)])
def test_a_ref_in_the_wrong_object_format_is_rejected_even_without_a_pack(own, other):
    register = after(created(), push("first", own))
    for object_format in (own, other):
        update = RefUpdate("refs/heads/later", ZERO_OID, "1" * object_format.oid_digits)
        batch = form(register, [submitted(ChangeKind.UPDATE, "later", updates=(update,))])
        assert bool(batch.rejected) == (object_format is other)


def test_an_empty_sha256_repository_advertises_its_format_in_protocol_v0():
    assert b"".join(upload_pack_v0(created())) == b"0000"
    advertised = b"".join(upload_pack_v0(created(object_format=SHA256)))
    assert advertised[4:].startswith(b"0" * 64 + b" capabilities^{}\0")
    assert b" object-format=sha256 " in advertised


@pytest.mark.parametrize(("chosen", "other"), [(SHA1, SHA256), (SHA256, SHA1)])
def test_the_object_format_is_fixed_until_the_repository_is_recreated(chosen, other):
    register = created(object_format=chosen)
    assert form(register, [push("other", other)]).change is None
    assert register.value != created().value
    register = after(
        after(register, submitted(ChangeKind.DELETE, "delete")),
        submitted(ChangeKind.CREATE, "again"),
    )
    assert register.takes_any_format


@pytest.mark.parametrize("object_format", ObjectFormat)
def test_a_snapshot_omits_the_object_format_for_sha1(object_format):
    register = created()
    change = form(register, [push("first", object_format)]).change
    register = register.applied(change)
    encoded = msgspec.json.encode(Snapshot(register, HistoryEntry(change, None, 0)).page(0))
    assert (b"format" in encoded) == (object_format is SHA256)
    page = msgspec.json.decode(encoded, type=SnapshotPage)
    assert proved(REPO, [page], lambda *_: None, [register.position]).register == register
