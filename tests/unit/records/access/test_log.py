"""Tests the log of access changes: how it describes a change, and which accounts it lists the
change for."""

import json

import pytest
from dulwich.objects import Blob

from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import ORIGIN, ZERO_OID, NodeId, Oid, RefName, RepoId, TxnId
from node.records.access.log import RecordChange, blobs_of, changes_of, concerns
from node.records.access.records import Group, RepositoryRecord, User, tag_of
from tests.support.values.access import group, user

ADA = json.dumps(user("ada")).encode()
ADMIN = json.dumps(user("ada", admin=True)).encode()
NEWER = b'{"kind":"user","colour":"red"}'


def oid(blob: bytes) -> Oid:
    return Oid(Blob.from_string(blob).id.decode())


def written(*updates: tuple[str, bytes | None, bytes | None]) -> Change:
    refs = tuple(
        RefUpdate(RefName(tag), oid(old) if old else ZERO_OID, oid(new) if new else ZERO_OID)
        for tag, old, new in updates
    )
    request = Request(TxnId("t1"), "root/laptop", NodeId("node-2"), 1_000, refs)
    return Change(RepoId("gitquorum/access"), ORIGIN, ChangeKind.UPDATE, (request,))


def test_each_record_is_shown_before_and_after_the_change() -> None:
    change = written(
        (tag_of("ada"), ADA, ADMIN),
        (tag_of("acme/web"), b"{}", None),
        ("refs/tags/keys", None, b"any"),
    )
    assert blobs_of(change) == {oid(ADA), oid(ADMIN), oid(b"{}"), oid(b"any")}
    ada, web = changes_of(change, {oid(blob): blob for blob in (ADA, ADMIN, b"{}")})
    assert ada[:5] == (1, 1_000, "root/laptop", "node-2", "ada")
    assert isinstance(ada.before, User)
    assert isinstance(ada.after, User)
    assert ada.before.admin is False
    assert ada.after.admin is True
    assert ada.problem == ""
    assert web.name == "acme/web"
    assert web.before == RepositoryRecord()
    assert web.after is None


@pytest.mark.parametrize(
    ("blobs", "words"), [({}, "missing on this node"), ({oid(NEWER): NEWER}, "cannot be read")]
)
def test_the_log_reports_a_missing_or_unreadable_record(
    blobs: dict[Oid, bytes], words: str
) -> None:
    (change,) = changes_of(written((tag_of("ada"), None, NEWER)), blobs)
    assert words in change.problem


def test_a_change_is_listed_for_its_author_and_for_each_affected_account() -> None:
    def about(name: str, before: object, after: object, account: str) -> bool:
        return concerns(
            RecordChange(1, 0, "ada/laptop", NodeId("node-1"), name, before, after), account
        )  # type: ignore[arg-type]

    read = RepositoryRecord(grants={"bob": "read", "eve": "read"})
    write = RepositoryRecord(grants={"bob": "write", "eve": "read"})
    assert about("acme/web", read, write, "ada")
    assert about("acme/web", read, write, "bob")
    assert not about("acme/web", read, write, "eve")
    assert not about("acme/web", None, read, "carol")
    assert about("eve", None, User(), "eve")
    members = group(bob="write")["members"]
    assert about("acme", Group(), Group(members=members), "bob")
    assert not about("acme", Group(), Group(members=members), "acme/bob")
