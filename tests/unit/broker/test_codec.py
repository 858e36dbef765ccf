"""Envelopes round-trip intact, and any change to the signed bytes is refused
(node/protocol/RULES.md, "Signatures")."""

import json
from base64 import b64encode
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from typing import Any, get_args

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from broker.codec import MESSAGES_BYTES_MAX, MESSAGES_MAX, Codec, EnvelopeRefused, Sealed
from broker.kinds import BY_MESSAGE, DECODED_BYTES_MAX, KINDS, TRANSPORT_REPLIES, TRANSPORT_REQUESTS
from node.common.ports.journal import LevelState
from node.common.ports.transport import TaggedMessage
from node.protocol.messages import (
    InlineFile,
    InlinePack,
    Message,
    Ping,
    Prepare,
    Query,
    StoreFiles,
    TransportReply,
    TransportRequest,
)
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import Ballot, Digest, NodeId, Oid, Position, RefName, RepoId, TxnId
from node.protocol.model.lfs import LargeFile
from node.protocol.recovery.epochs import JournalEpoch
from tests.support.values import broker as broker_samples
from tests.support.values.broker import (
    EVERY_KIND,
    VOTERS,
    claim,
    keyrings,
    prepare,
    refused,
    tag_all,
)

RINGS = keyrings("node-1", "node-2", "node-3")
ONE, TWO, THREE = (NodeId(f"node-{number}") for number in (1, 2, 3))
QUERY = Query(RepoId("alice/project"))


def codec(
    node: NodeId, cluster: str = "test", epoch: JournalEpoch | None = None, **options: Any
) -> Codec:
    return broker_samples.codec(node, RINGS, cluster, epoch, wall_ms=lambda: 1_000_000, **options)


def sealed(*messages: Message, by: Codec | None = None) -> bytes:
    """Returns one envelope from node-1 to node-2."""
    (envelope,) = (by or codec(ONE)).seal_all(TWO, tag_all(*messages))
    return envelope.data


def reason_of(receiver: Codec, data: bytes) -> str:
    with pytest.raises(EnvelopeRefused) as caught:
        receiver.open(data)
    assert receiver.refused[caught.value.reason] >= 1
    return caught.value.reason


def changed(data: bytes, **fields: object) -> bytes:
    return json.dumps(
        {**json.loads(data), **fields}, separators=(",", ":"), ensure_ascii=False
    ).encode()


@pytest.mark.parametrize("message", EVERY_KIND, ids=lambda message: type(message).__name__)
def test_every_message_kind_round_trips(message: Message) -> None:
    tagged = TaggedMessage("an-id", message)
    opened = codec(TWO).open(codec(ONE).seal(TWO, tagged).data)
    assert opened.sender == ONE
    assert opened.messages == (tagged,)


def test_every_message_kind_has_a_sample_and_a_table_entry() -> None:
    assert {type(message) for message in EVERY_KIND} == set(BY_MESSAGE)
    assert all(isinstance(message, Message) for message in EVERY_KIND)
    assert {kind.message for kind in TRANSPORT_REQUESTS} == set(get_args(TransportRequest))
    assert {kind.message for kind in TRANSPORT_REPLIES} == set(get_args(TransportReply))
    assert len({kind.word for kind in KINDS}) == len(KINDS)


def test_an_envelope_is_human_readable_json() -> None:
    envelope = json.loads(sealed(prepare(), claim()))
    assert envelope["v"] == 12
    assert envelope["cluster"] == "test"
    assert envelope["sender"] == "node-1"
    assert envelope["receiver"] == "node-2"
    assert envelope["sent_at_ms"] == 1_000_000
    assert envelope["life"]["journal"] == "journal of node-1"
    first, second = envelope["letters"]
    assert first["kind"] == "gitquorum.prepare.v1"
    assert first["id"] == "1"
    assert second["kind"] == "gitquorum.claim.v1"
    assert second["id"] == "2"
    assert first["body"]["change"]["requests"][0]["updates"][0]["ref"] == "refs/heads/main"


# ---------------------------------------------------------------- several messages


def envelopes(*messages: Message) -> list[Sealed]:
    found = list(codec(ONE).seal_all(TWO, tag_all(*messages)))
    opened = [tagged for each in found for tagged in codec(TWO).open(each.data).messages]
    assert opened == tag_all(*messages), "all of them, in their order"
    assert opened == [tagged for each in found for tagged in each.messages]
    return found


def test_messages_sent_together_share_one_envelope_and_signature() -> None:
    assert len(envelopes(*(claim(round_=number) for number in range(MESSAGES_MAX)))) == 1


def test_an_envelope_holds_at_most_64_messages() -> None:
    found = envelopes(*(claim(round_=number) for number in range(2 * MESSAGES_MAX + 1)))
    assert [len(each.messages) for each in found] == [64, 64, 1]


def test_messages_are_batched_up_to_one_mebibyte_per_envelope() -> None:
    third = prepare(pack_bytes=MESSAGES_BYTES_MAX // 4)
    larger = prepare(pack_bytes=MESSAGES_BYTES_MAX)
    found = envelopes(third, claim(), third, third, larger, claim(), claim())
    assert [len(each.messages) for each in found] == [3, 1, 1, 2]
    sizes = [len(each.data) for each in found]
    assert [size < MESSAGES_BYTES_MAX + 1000 for size in sizes] == [True, True, False, True]


def test_an_unsealable_message_is_skipped_without_affecting_other_messages(
    caplog: pytest.LogCaptureFixture,
) -> None:
    too_large = prepare(pack_bytes=12 * 1024 * 1024)
    (envelope,) = codec(ONE).seal_all(TWO, tag_all(claim(), too_large, not_unicode(), refused()))
    assert [tagged.id for tagged in codec(TWO).open(envelope.data).messages] == ["1", "4"]
    assert "Prepare to node-2 not sent: oversize" in caplog.text
    assert "Prepare to node-2 not sent: not UTF-8" in caplog.text


SPOILERS: dict[str, Callable[[dict[str, Any]], dict[str, Any]]] = {
    "unknown kind": lambda tagged: {**tagged, "kind": "gitquorum.claim.v2"},
    "bad body": lambda tagged: {**tagged, "body": {"repository": "../../etc/passwd"}},
    "oversize": lambda tagged: {**tagged, "body": {**tagged["body"], "more": "x" * 20_000}},
    "malformed": lambda tagged: {**tagged, "id": "a\nb"},
}


@pytest.mark.parametrize("reason", SPOILERS)
def test_one_bad_message_does_not_affect_the_others(
    reason: str, caplog: pytest.LogCaptureFixture
) -> None:
    """A member may sign an invalid message because of a bug, or send a kind that the receiver does
    not support yet (M3)."""
    envelope = json.loads(sealed(claim(round_=1), claim(round_=2), claim(round_=3)))
    envelope["letters"][1] = SPOILERS[reason](envelope["letters"][1])
    receiver = codec(TWO)
    assert [tagged.id for tagged in receiver.open(signed(envelope)).messages] == ["1", "3"]
    assert receiver.refused == {reason: 1}
    assert f"1 of 3 letters of node-1 refused: {reason}" in caplog.text


def test_an_envelope_without_a_valid_message_is_refused() -> None:
    envelope = json.loads(sealed(claim(round_=1), claim(round_=2)))
    spoilt = [SPOILERS["bad body"](tagged) for tagged in envelope["letters"]]
    receiver = codec(TWO)
    assert reason_of(receiver, signed({**envelope, "letters": spoilt})) == "bad body"
    assert receiver.refused == {"bad body": 2}
    for none in ([], {}, None, envelope["letters"] * 33):
        assert reason_of(receiver, signed({**envelope, "letters": none})) == "malformed"


def test_only_heartbeats_are_accepted_from_an_older_journal_epoch() -> None:
    """A message is outdated if it was sent before the sender's latest restart (R4)."""
    epoch = JournalEpoch(1, "journal", 5, "fifth-start", 30, 30)
    before = codec(ONE, epoch=replace(epoch, boot=4, boot_id="fourth-start", writes_at_boot=20))
    now = codec(ONE, epoch=epoch)
    receiver = codec(TWO)
    assert receiver.open(sealed(claim(), by=before))
    assert receiver.open(sealed(claim(), by=now))
    assert reason_of(receiver, sealed(claim(), refused(), by=before)) == "outdated"
    assert [
        type(tagged.message)
        for tagged in receiver.open(sealed(claim(), Ping(), by=before)).messages
    ] == [Ping]
    assert receiver.open(sealed(claim(), by=now))


def test_an_envelope_carries_the_journal_epoch_at_the_time_of_sealing() -> None:
    """A node journals a promise before it seals the message.
    So the write count in the envelope includes that promise (M5)."""
    sender = codec(ONE)
    for writes in (2, 3):
        sender.origins._epochs.epoch = JournalEpoch(1, "journal", 1, "start", writes)
        assert json.loads(sealed(claim(), by=sender))["life"]["writes"] == writes


# ---------------------------------------------------------------- signatures


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("sender", "node-3"),
        ("life", {"incarnation": 2, "journal": "j", "boot": 1, "boot_id": "b", "writes": 1}),
        ("incarnations", [["node-3", 2]]),
        ("sent_at_ms", 1_000_001),
        (
            "letters",
            [{"kind": "gitquorum.query.v1", "id": "1", "body": {"repository": "alice/other"}}],
        ),
        (
            "letters",
            [{"kind": "gitquorum.query.v1", "id": "2", "body": {"repository": "alice/project"}}],
        ),
    ],
)
def test_every_field_is_covered_by_the_signature(field: str, value: object) -> None:
    data = sealed(QUERY)
    assert changed(data) == data
    assert reason_of(codec(TWO), changed(data, **{field: value})) == "bad signature"


def test_added_whitespace_breaks_the_signature() -> None:
    assert (
        reason_of(codec(TWO), sealed(QUERY).replace(b'{"repository":', b'{"repository": '))
        == "bad signature"
    )


def test_a_message_for_another_node_or_cluster_is_refused() -> None:
    data = sealed(Ping())
    assert reason_of(codec(THREE), data) == "wrong receiver"
    assert reason_of(codec(TWO, "other"), data) == "wrong cluster"


def test_changing_the_receiver_of_an_envelope_breaks_the_signature() -> None:
    assert reason_of(codec(THREE), changed(sealed(Ping()), receiver="node-3")) == "bad signature"


def test_an_unknown_sender_is_refused() -> None:
    stranger = broker_samples.codec(NodeId("node-9"), keyrings("node-9"))
    data = sealed(Ping(), by=stranger)
    assert reason_of(codec(TWO), data) == "bad signature"
    assert reason_of(codec(TWO, members=[ONE, TWO]), data) == "unknown sender"


def test_a_member_cannot_sign_for_another_node() -> None:
    forger = broker_samples.codec(ONE, {ONE: RINGS[THREE]})
    assert reason_of(codec(TWO), sealed(Ping(), by=forger)) == "bad signature"


def test_a_reencoded_or_moved_signature_is_refused() -> None:
    data = sealed(Ping())
    signature = json.loads(data)["signature"]
    assert signature.endswith("==")
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
    twin = signature[:-3] + alphabet[alphabet.index(signature[-3]) ^ 1] + "=="
    for spelling in (
        twin,
        signature[:-2],
        signature + "==",
        f" {signature}",
        signature[:-4],
        "",
        "é",
        "=",
        signature * 2,
    ):
        assert reason_of(codec(TWO), changed(data, signature=spelling)) == "bad signature", spelling
    fields = json.loads(data)
    moved = json.dumps(
        {"signature": fields.pop("signature"), **fields}, separators=(",", ":")
    ).encode()
    for place in (
        moved,
        data + b" ",
        data[:-1] + b" }",
        data.replace(b',"signature"', b', "signature"'),
    ):
        assert reason_of(codec(TWO), place) == "bad signature", place


def test_an_injected_duplicate_field_breaks_the_signature() -> None:
    """Parsers differ in whether they use the first or last duplicate of a field, so the signature
    covers every duplicate."""
    data = sealed(QUERY)
    messages = data[data.index(b'"letters":') : data.index(b',"signature"')]
    for again in (
        b'"sender":"node-3"',
        messages,
        b'"signature":"x"',
        b'"signature":"' + b"A" * 86 + b'=="',
    ):
        assert (
            reason_of(codec(TWO), data.replace(b',"signature"', b"," + again + b',"signature"'))
            == "bad signature"
        )
        assert (
            reason_of(codec(TWO), data.replace(b'{"v":', b"{" + again + b',"v":'))
            == "bad signature"
        )


def signed(envelope: dict[str, Any], by: NodeId = ONE) -> bytes:
    """Signs an arbitrary envelope, as a buggy or malicious member could."""
    fields = {name: value for name, value in envelope.items() if name != "signature"}
    return signed_bytes(
        json.dumps(fields, separators=(",", ":"), ensure_ascii=False).encode()[:-1], by
    )


def signed_bytes(before: bytes, by: NodeId = ONE) -> bytes:
    statement = b"gitquorum-envelope-v2\n" + before
    if len(before) >= 32 * 1024:
        statement = b"gitquorum-envelope-sha256-v1\n" + sha256(before).digest()
    signature = RINGS[by].sign(statement)
    return before + b',"signature":"' + b64encode(signature) + b'"}'


# ---------------------------------------------------------------- malformed envelopes


def test_unknown_versions_and_kinds_are_refused_with_a_specific_reason() -> None:
    envelope = json.loads(sealed(Ping()))
    assert reason_of(codec(TWO), changed(sealed(Ping()), v=2)) == "wrong version"
    envelope["letters"][0]["kind"] = "gitquorum.ping.v2"
    assert reason_of(codec(TWO), signed(envelope)) == "unknown kind"


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"null",
        b"[]",
        b"[" * 100_000,
        b'{"v":2,"letters":' + b"[" * 100_000,
        b'{"v":2,"letters":' + b'{"a":' * 100_000,
        b"\xff\xfe",
        b'{"v":2,"sender":"\xff"}',
        b'{"v":1e400}',
        b'{"v":' + b"9" * 5000 + b"}",
    ],
    ids=[
        "empty",
        "null",
        "array",
        "deep",
        "deep letters",
        "deep object",
        "no utf-8",
        "no utf-8 within",
        "huge",
        "long number",
    ],
)
def test_malformed_data_is_refused(data: bytes) -> None:
    assert reason_of(codec(TWO), data) == "malformed"


def test_unknown_and_missing_fields_are_refused() -> None:
    data = sealed(Ping())
    assert reason_of(codec(TWO), changed(data, extra=1)) == "malformed"
    for name in json.loads(data):
        fields = json.loads(data)
        del fields[name]
        assert reason_of(codec(TWO), json.dumps(fields).encode()) == "malformed", name


@pytest.mark.parametrize(
    "body",
    [
        b"{}",
        b"[]",
        b'{"repository":"../../etc/passwd"}',
        b'{"repository":"a/' + b"b" * 101 + b'"}',
        b'{"repository":"\xff"}',
        b'{"repository":' + b"[" * 5_000 + b"]" * 5_000 + b"}",
    ],
    ids=["empty", "array", "path", "long", "no utf-8", "deep"],
)
def test_a_correctly_signed_but_invalid_message_is_refused(body: bytes) -> None:
    before = sealed(QUERY).partition(b',"signature"')[0]
    assert codec(TWO).open(signed_bytes(before)).messages == tuple(tag_all(QUERY))
    changed_body = before.replace(b'{"repository":"alice/project"}', body)
    assert reason_of(codec(TWO), signed_bytes(changed_body)) in ("bad body", "malformed")


def test_both_sender_and_receiver_enforce_the_size_limit_of_each_message_kind() -> None:
    envelope = json.loads(sealed(Ping()))
    envelope["letters"][0]["body"] = {"pad": "x" * 100_000}
    assert reason_of(codec(TWO), signed(envelope)) == "oversize"
    assert reason_of(codec(TWO), b" " * (DECODED_BYTES_MAX + 1)) == "oversize"
    with pytest.raises(EnvelopeRefused, match="oversize"):
        codec(ONE).seal(TWO, TaggedMessage("1", prepare(pack_bytes=12 * 1024 * 1024)))


def not_unicode() -> Prepare:
    change = Change(
        RepoId("a/b"),
        Position(0, Digest("0" * 64)),
        ChangeKind.UPDATE,
        (Request(TxnId("t"), "\ud800", ONE, 1),),
    )
    return Prepare(RepoId("a/b"), VOTERS.digest, Ballot(1, ONE, 1), change, 2, 1.0)


def test_invalid_unicode_cannot_be_sealed() -> None:
    with pytest.raises(EnvelopeRefused, match="not UTF-8"):
        codec(ONE).seal(TWO, TaggedMessage("1", not_unicode()))


SEALED = sealed(prepare(pack_bytes=64), claim())


@given(st.integers(0, len(SEALED) - 1), st.integers(1, 255))
@settings(max_examples=200, deadline=None)
def test_an_envelope_with_any_flipped_byte_is_refused(place: int, flip: int) -> None:
    broken = bytearray(SEALED)
    broken[place] ^= flip
    with pytest.raises(EnvelopeRefused):
        codec(TWO).open(bytes(broken))


@given(st.integers(0, len(SEALED) - 1), st.integers(0, 40))
@settings(max_examples=200, deadline=None)
def test_an_envelope_with_any_piece_removed_is_refused(place: int, length: int) -> None:
    with pytest.raises(EnvelopeRefused):
        codec(TWO).open(SEALED[:place] + SEALED[place + length + 1 :])


oids = st.text("0123456789abcdef", min_size=40, max_size=40).map(Oid)
digests = st.text("0123456789abcdef", min_size=64, max_size=64).map(Digest)
ballots = st.builds(
    Ballot, st.integers(0, 2**40), st.sampled_from([ONE, TWO]), st.integers(0, 1000)
)
refs = st.text("abcé-", min_size=1, max_size=20).map(lambda name: RefName("refs/heads/x" + name))
requests = st.builds(
    Request,
    st.text("abc123", min_size=1, max_size=20).map(TxnId),
    st.text(st.characters(exclude_categories=["Cs"]), max_size=50),
    st.just(ONE),
    st.integers(0, 2**50),
    st.lists(st.builds(RefUpdate, refs, oids, oids, st.none() | oids), max_size=4).map(tuple),
    st.none() | refs,
    st.just(()),
    st.none() | st.text(st.characters(exclude_categories=["Cs"]), max_size=50),
)
changes = st.builds(
    Change,
    st.just(RepoId("alice/project")),
    st.builds(Position, st.integers(0, 2**40), digests),
    st.sampled_from([ChangeKind.UPDATE, ChangeKind.DELETE]),
    st.lists(requests, min_size=1, max_size=3).map(tuple),
)
prepares = st.builds(
    Prepare,
    st.just(RepoId("alice/project")),
    digests,
    ballots,
    changes,
    st.integers(1, 7),
    st.floats(0, 1e6),
    st.lists(
        st.builds(InlinePack, digests, st.binary(max_size=200), st.binary(max_size=200)), max_size=3
    ).map(tuple),
    st.just((ONE,)),
)


@pytest.mark.slow
@given(st.lists(prepares, min_size=1, max_size=3))
@settings(max_examples=40, deadline=None)
def test_arbitrary_prepare_messages_round_trip_unchanged(messages: list[Prepare]) -> None:
    opened = [tagged.message for tagged in codec(TWO).open(sealed(*messages)).messages]
    assert opened == messages
    assert [each.change.position for each in opened if isinstance(each, Prepare)] == [
        each.change.position for each in messages
    ]


@given(st.binary(max_size=400))
@settings(max_examples=200, deadline=None)
def test_random_bytes_are_always_refused(noise: bytes) -> None:
    with pytest.raises(EnvelopeRefused):
        codec(TWO).open(noise)


def test_a_large_envelope_is_signed_by_its_hash() -> None:
    levels = LevelState()
    levels.current = replace(levels.current, prepared=9, sending=9, active=9)
    file = InlineFile(LargeFile(Digest("0" * 64), 40_000), bytes(40_000))
    message = StoreFiles(QUERY.repository, (file,), TxnId("tx-1"))
    data = sealed(message, by=codec(ONE, levels=levels))
    receiver = codec(TWO, levels=levels)
    assert receiver.open(data).messages[0].message == message
    assert reason_of(receiver, data.replace(b"AAAAAAAA", b"AAAAAAAB", 1)) == "bad signature"

    signed = data.rpartition(b',"signature"')[0]
    of_whole = b64encode(RINGS[ONE].sign(b"gitquorum-envelope-v2\n" + signed)).decode()
    assert json.loads(data)["signature"] != of_whole
