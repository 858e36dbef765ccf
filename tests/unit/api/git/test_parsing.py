"""Tests the parts of smart HTTP that do no I/O: parsing pushes and fetches, validating commands,
and building reports."""

import contextlib
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.git.fetch_request import BadFetchRequest, LsRefs, Nothing, Objects, read_request
from api.git.pkt import BadPktLine, TooManyBytes, packets, pkt
from api.git.push_parser import (
    PUSH_OPTION_BYTES_MAX,
    PUSH_OPTIONS_MAX,
    BadPushRequest,
    CommandList,
    PushRequestParser,
)
from api.git.report_status import remark, report
from node.common.ports.errors import Busy, NodeError, PackRefused
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import ZERO_OID, Oid, RefName, TxnId
from node.service.write.command import Command, select
from tests.support.fakes.service import committed

A = Oid("a" * 40)
B = Oid("b" * 40)
OIDS = st.sampled_from([A, B, ZERO_OID])
NAMES = st.binary(min_size=1, max_size=40).filter(
    lambda ref: b"\x00" not in ref and b"\n" not in ref
)
REFS = NAMES.map(lambda ref: ref.decode("utf-8", "surrogateescape"))
COMMANDS = st.lists(st.builds(Command, REFS, OIDS, OIDS), min_size=1, max_size=10)


def line(command: Command, capabilities: bytes = b"") -> bytes:
    text = f"{command.old} {command.new} ".encode() + command.ref.encode("utf-8", "surrogateescape")
    return pkt(text + (b"\x00 " + capabilities if capabilities else b""))


def encoded(
    commands: list[Command],
    capabilities: bytes = b"report-status",
    options: list[bytes] | None = None,
) -> bytes:
    lines = [line(command, capabilities if n == 0 else b"") for n, command in enumerate(commands)]
    tail = (
        b"".join(pkt(option) for option in options or []) + b"0000" if options is not None else b""
    )
    return b"".join(lines) + b"0000" + tail


def parse(data: bytes, bytes_max: int = 1 << 20) -> tuple[CommandList | None, bytes]:
    parser = PushRequestParser(bytes_max)
    return parser.feed(data), parser.rest()


@given(COMMANDS, st.integers(1, 50), st.binary(max_size=100))
def test_commands_are_parsed_regardless_of_chunk_boundaries(
    commands: list[Command], size: int, pack: bytes
) -> None:
    data = encoded(commands) + pack
    parser = PushRequestParser(1 << 20)
    request = None
    fed = 0
    while request is None:
        request = parser.feed(data[fed : fed + size])
        fed += size
    assert request.commands == tuple(commands)
    assert request.capabilities == {b"report-status"}
    assert parser.rest() + data[fed:] == pack


@given(st.binary(max_size=400))
def test_garbage_is_never_parsed_as_a_push(garbage: bytes) -> None:
    try:
        request, _ = parse(garbage)
    except BadPktLine, BadPushRequest:
        return
    assert request is None or not request.commands


@given(COMMANDS, st.integers(0, 2**32))
def test_a_damaged_command_list_raises_only_expected_errors(
    commands: list[Command], seed: int
) -> None:
    chance = random.Random(seed)
    data = bytearray(encoded(commands, b"report-status push-options", [b"x"]))
    for _ in range(chance.randint(1, 5)):
        data[chance.randrange(len(data))] = chance.randrange(256)
    with contextlib.suppress(BadPktLine, BadPushRequest):
        parse(bytes(data))


def test_the_push_parser_reads_shallow_lines_and_capabilities_and_options() -> None:
    head = pkt(b"shallow " + A.encode() + b"\n")
    capabilities = (
        b"report-status-v2 side-band-64k atomic push-options quiet object-format=sha1 "
        b"agent=git/2.39.5"
    )
    data = head + encoded(
        [Command("refs/heads/a", ZERO_OID, B)], capabilities, [b"ci.skip", b"a=b"]
    )
    request, rest = parse(data + b"PACK")
    assert request
    assert request.shallow == (A,)
    assert request.options == (b"ci.skip", b"a=b")
    assert rest == b"PACK"
    assert request.atomic
    assert request.quiet
    assert request.side_band
    assert request.wants_report
    assert request.sends_pack


def test_a_push_that_only_deletes_refs_has_no_pack() -> None:
    request, _ = parse(encoded([Command("refs/heads/a", A, ZERO_OID)]))
    assert request
    assert not request.sends_pack


@pytest.mark.parametrize(
    "data",
    [
        pkt(b"push-cert\x00report-status"),
        pkt(b"hello"),
        line(Command("refs/heads/a", A, B), b"object-format=sha256"),
        line(Command("refs/heads/a", A, B), b"atomic") * 2,
        pkt(b"A" * 40 + b" " + b"b" * 40 + b" refs/heads/a"),
        pkt(b"shallow x"),
    ],
)
def test_a_malformed_push_request_is_refused(data: bytes) -> None:
    with pytest.raises(BadPushRequest):
        parse(data)


@pytest.mark.parametrize(
    "options", [[b"o"] * (PUSH_OPTIONS_MAX + 1), [b"o" * (PUSH_OPTION_BYTES_MAX + 1)]]
)
def test_a_push_is_refused_if_its_options_exceed_the_limits(options):
    request = PushRequestParser(10**6).feed(
        encoded([Command("refs/heads/a", A, B)], b"push-options", options)
    )
    assert request.options == tuple(options[:-1])
    assert all(limit in request.refusal for limit in ("256 push options", "4096 bytes"))


def test_a_delimiter_packet_is_refused_in_a_push() -> None:
    with pytest.raises(BadPktLine):
        parse(b"0001")


def test_a_command_list_above_the_size_limit_is_refused() -> None:
    with pytest.raises(TooManyBytes):
        parse(encoded([Command(f"refs/heads/{n}", A, B) for n in range(100)]), bytes_max=4096)


# ---------------------------------------------------------------- commands and reports


def test_every_invalid_command_is_refused_with_its_reason() -> None:
    commands = (
        Command("refs/heads/good", ZERO_OID, A),
        Command("refs/replace/x", ZERO_OID, A),
        Command("refs/heads/a..b", ZERO_OID, A),
        Command("refs/heads/\udcff", ZERO_OID, A),
        Command("HEAD", ZERO_OID, A),
        Command("refs/heads/twice", ZERO_OID, A),
        Command("refs/heads/twice", A, B),
        Command("refs/heads/none", ZERO_OID, ZERO_OID),
    )
    updates, refused = select(commands)
    assert [update.ref for update in updates] == ["refs/heads/good"]
    assert refused == {
        "refs/replace/x": (
            "refs/replace/ cannot be written: "
            "replacement refs change what other commits appear to contain"
        ),
        "refs/heads/a..b": "git-check-ref-format refuses this ref name",
        "refs/heads/\udcff": "a ref name must be UTF-8",
        "HEAD": "invalid ref name: must be refs/<kind>/<name>",
        "refs/heads/twice": "multiple updates for one ref are not allowed",
        "refs/heads/none": "fetch first (stale: it did not exist when the push began)",
    }


def test_refs_beyond_the_limit_for_one_push_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.service.write.command.UPDATES_PER_REQUEST_MAX", 2)
    updates, refused = select([Command(f"refs/tags/{n}", ZERO_OID, A) for n in range(3)])
    assert len(updates) == 2
    assert list(refused) == ["refs/tags/2"]


def test_a_report_has_one_line_per_command_even_if_a_reason_contains_a_newline() -> None:
    commands = (Command("refs/heads/a", A, B), Command("refs/heads/b\udcff", A, B))
    outcome = committed(
        TxnId("t1"), 42, ((RefName("refs/heads/b\udcff"), "disk\nfull " + "x" * 5000),)
    )
    said = report(commands, outcome, atomic=False, url="")
    assert said.startswith(pkt(b"unpack ok\n") + pkt(b"ok refs/heads/a\n"))
    assert b"ng refs/heads/b\xff disk full xxx" in said
    assert len(said) < 1200
    assert said.endswith(b"0000")


REF = RefName("refs/heads/main")
OTHER = RefName("refs/heads/other")


def lines_of(outcome: Outcome | NodeError, *refs: RefName, atomic: bool = False) -> list[str]:
    """Returns the lines of the report for a push of these refs."""
    commands = [Command(ref, A, B) for ref in refs or (REF,)]
    said = report(commands, outcome, atomic=atomic, url="http://node-1:3001")
    return [packet.decode() + "\n" for packet in packets(said) if isinstance(packet, bytes)]


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [
        (committed(TxnId("t1"), 42), None),
        (
            Outcome(
                OutcomeKind.ABORTED,
                TxnId("t1"),
                reason="quorum not reached (1/2): node-2 no answer",
            ),
            "quorum not reached (1/2): node-2 no answer",
        ),
        (
            Outcome(OutcomeKind.UNKNOWN, TxnId("t1")),
            (
                "outcome unknown, transaction t1; it is being settled, "
                "see http://node-1:3001/transactions/t1"
            ),
        ),
        (
            Outcome(
                OutcomeKind.UNKNOWN,
                TxnId("t1"),
                reason="quorum not reached (1/2): node-2 no answer",
            ),
            (
                "outcome unknown, transaction t1; it is being settled, see "
                "http://node-1:3001/transactions/t1 (quorum not reached (1/2): node-2 no answer)"
            ),
        ),
        (
            Outcome(OutcomeKind.REJECTED, TxnId("t1"), rejections=((REF, "fetch first"),)),
            "fetch first",
        ),
        (
            Outcome(OutcomeKind.REJECTED, TxnId("t1"), reason="repository does not exist"),
            "repository does not exist",
        ),
    ],
)
def test_every_outcome_has_its_report_line(outcome: Outcome, reason: str | None) -> None:
    line = f"ng {REF} {reason}\n" if reason else f"ok {REF}\n"
    assert lines_of(outcome) == ["unpack ok\n", line]


@pytest.mark.parametrize(
    ("error", "unpack", "reason"),
    [
        (PackRefused("early EOF"), "early EOF", "unpacker error"),
        (
            Busy("16 packs wait"),
            "too busy, nothing was written: 16 packs wait",
            "too busy, nothing was written",
        ),
    ],
)
def test_an_error_before_the_transaction_is_reported_for_every_ref(
    error: NodeError, unpack: str, reason: str
) -> None:
    assert lines_of(error, REF, OTHER) == [
        f"unpack {unpack}\n",
        f"ng {REF} {reason}\n",
        f"ng {OTHER} {reason}\n",
    ]


def test_a_push_report_can_contain_both_accepted_and_refused_refs() -> None:
    outcome = committed(TxnId("t1"), 42, ((OTHER, "fetch first"),))
    assert lines_of(outcome, REF, OTHER) == [
        "unpack ok\n",
        f"ok {REF}\n",
        f"ng {OTHER} fetch first\n",
    ]


def test_an_atomic_push_fails_entirely_if_one_ref_fails() -> None:
    outcome = Outcome(OutcomeKind.REJECTED, TxnId("t1"), rejections=((OTHER, "fetch first"),))
    lines = ["unpack ok\n", f"ng {REF} atomic push failure\n", f"ng {OTHER} fetch first\n"]
    assert lines_of(outcome, REF, OTHER, atomic=True) == lines


def test_the_message_for_a_committed_push_shows_its_version_votes_and_quorum() -> None:
    assert (
        remark(committed(TxnId("t1"), 42))
        == "gitquorum: version 42 committed on 3/3 (quorum 2) tx t1"
    )
    assert remark(Outcome(OutcomeKind.ABORTED, TxnId("t1"))) == ""


# ---------------------------------------------------------------- fetch requests

WANT = pkt(b"want " + A.encode() + b" multi_ack ofs-delta\n")
FETCH = (
    pkt(b"command=fetch")
    + pkt(b"agent=git/2.39.5")
    + pkt(b"object-format=sha1")
    + b"0001"
    + pkt(b"done\n")
    + b"0000"
)


def test_well_formed_fetches_are_recognised() -> None:
    assert read_request(b"0000", 0) == read_request(b"0000", 2) == Nothing()
    for body, version in (
        (WANT + b"0000" + pkt(b"have " + B.encode()) + pkt(b"done\n"), 0),
        (
            WANT
            + pkt(b"shallow " + B.encode())
            + pkt(b"deepen 1")
            + pkt(b"filter blob:none")
            + b"00000000",
            0,
        ),
        (FETCH, 2),
        (
            pkt(b"command=fetch")
            + b"0001"
            + pkt(b"deepen-since 1700000000\n")
            + pkt(b"deepen-not a b\n")
            + b"0000",
            2,
        ),
    ):
        assert isinstance(read_request(body, version), Objects)
    assert read_request(pkt(b"command=ls-refs\n") + b"0000", 2) == LsRefs()


def test_a_client_may_send_the_object_format_before_the_command() -> None:
    """git 2.30 (Debian 11) sends fetch requests in this order."""
    old = (
        pkt(b"object-format=sha1")
        + pkt(b"command=fetch")
        + pkt(b"agent=git/2.30.2")
        + b"0001"
        + pkt(b"done\n")
        + b"0000"
    )
    assert read_request(old, 2) == read_request(FETCH, 2)


def fetch(*arguments: str, agent: str = "git/2.39.5") -> Objects:
    lines = b"".join(pkt(line.encode()) for line in arguments)
    asked = read_request(
        pkt(b"command=fetch") + pkt(b"agent=" + agent.encode()) + b"0001" + lines + b"0000", 2
    )
    assert isinstance(asked, Objects)
    return asked


def clone(capabilities: str, *lines: str) -> Objects:
    framed = (
        pkt(f"want {A} {capabilities}\n".encode())
        + b"0000"
        + b"".join(pkt(line.encode()) for line in lines)
    )
    asked = read_request(framed, 0)
    assert isinstance(asked, Objects)
    return asked


def test_identical_requests_from_different_clients_share_a_cache_key() -> None:
    assert fetch("want " + A, "done").same == fetch("want " + A, "done", agent="git/2.47.3").same
    assert (
        clone("ofs-delta agent=git/2.39.5 session-id=7", "done").same
        == clone("ofs-delta agent=git/2", "done").same
    )
    others = [
        ("want " + B, "done"),
        ("want " + A,),
        ("want " + A, "want " + A, "done"),
        ("want " + A, "ofs-delta", "done"),
    ]
    asked = {fetch(*each).same for each in [("want " + A, "done"), *others]}
    assert len(asked) == 1 + len(others)
    assert clone("ofs-delta", "done").same != clone("", "done").same


@pytest.mark.parametrize("digits", [40, 64])
def test_every_want_of_a_long_list_is_part_of_the_cache_key(digits: int) -> None:
    wants = [f"want {number:0{digits}x}\n" for number in range(2500)]
    lists = [wants, *(wants[:at] + wants[at + 1 :] for at in (0, 999, 1000, 2499))]
    assert len({fetch(*each, "done").same for each in lists}) == len(lists)


def test_lines_after_a_long_list_of_wants_are_still_parsed() -> None:
    wants = [f"want {number:040x}\n" for number in range(2500)]
    assert fetch(*wants, "filter blob:none", "done").limited
    with pytest.raises(BadFetchRequest, match="unexpected line"):
        fetch(*wants, "deepen x", "done")


def test_wants_that_are_hidden_in_one_line_change_the_cache_key() -> None:
    first, second = f"want {A}\n", f"want {B}\n"
    assert fetch(first, second, "done").same != fetch(f"{first}0032{second}\n", "done").same


def test_a_crafted_agent_string_cannot_poison_the_response_cache() -> None:
    for agent in ("agent=\0", "agent=a\tno-progress"):
        assert (
            clone(f"{agent} side-band-64k", "done").same
            != clone("agent=git/2 side-band-64k", "done").same
        )
    # git would exit on this unadvertised capability.
    with pytest.raises(BadFetchRequest, match="unknown capability"):
        read_request(pkt(b"session-id=7") + FETCH, 2)


def test_a_want_line_hidden_in_a_capability_changes_the_cache_key() -> None:
    """git treats the embedded want line as an unknown capability and ignores it, so the two
    requests are not equivalent."""
    second = pkt(f"want {B}".encode())
    whole = read_request(
        pkt(f"want {A} ofs-delta\n".encode()) + second + b"0000" + pkt(b"done\n"), 0
    )
    less = read_request(
        pkt(f"want {A} ofs-delta{second.decode()}\n".encode()) + b"0000" + pkt(b"done\n"), 0
    )
    assert isinstance(whole, Objects)
    assert isinstance(less, Objects)
    assert whole.same != less.same


@pytest.mark.parametrize(
    ("asked", "opening"),
    [
        (fetch("sideband-all", "want " + A, "have " + B), b""),
        (fetch("want " + A, "done"), b"000dpackfile\n"),
        (fetch("want " + A, "have " + B, "done"), b"000dpackfile\n"),
        (fetch("want " + A, "have " + B), None),
        (fetch("done"), None),
        (fetch("want " + A, "deepen 1", "done"), None),
        (clone("side-band-64k", "done"), b"0008NAK\n"),
        (clone("", "done"), None),
        (clone("side-band-64k", "have " + B, "done"), None),
        (clone("side-band-64k"), None),
    ],
)
def test_the_parser_predicts_which_bytes_must_precede_progress_messages(
    asked: Objects, opening: bytes | None
) -> None:
    assert asked.opening == opening


def test_ls_refs_arguments_are_parsed_and_redundant_prefixes_dropped() -> None:
    arguments = (
        b"peel\n",
        b"symrefs\n",
        b"unborn\n",
        b"ref-prefix refs/tags/v",
        b"ref-prefix HEAD",
        b"ref-prefix refs/tags/",
    )
    asked = read_request(
        pkt(b"command=ls-refs\n") + b"0001" + b"".join(map(pkt, arguments)) + b"0000", 2
    )
    assert asked == LsRefs(True, True, True, ("HEAD", "refs/tags/"))


@given(
    st.lists(st.text("ab/", max_size=4), max_size=8),
    st.sets(st.text("ab/", max_size=6)).map(sorted),
)
def test_prefix_matching_agrees_with_a_naive_implementation(
    prefixes: list[str], names: list[RefName]
) -> None:
    lines = b"".join(pkt(b"ref-prefix " + prefix.encode()) for prefix in prefixes)
    asked = read_request(pkt(b"command=ls-refs") + b"0001" + lines + b"0000", 2)
    assert isinstance(asked, LsRefs)
    assert asked.wanted(names) == [
        name for name in names if not prefixes or name.startswith(tuple(prefixes))
    ]


@pytest.mark.parametrize(
    ("version", "body"),
    [
        (0, b""),
        (0, pkt(b"have " + A.encode()) + b"0000"),
        (0, WANT + pkt(b"gimme")),
        (0, WANT + b"0001"),
        (0, WANT + b"0000" + b"00"),
        (0, WANT + b"0000" + b"0032have"),
        (0, WANT + pkt(b"shallow Input/output error")),
        (0, WANT + pkt(b"deepen Input/output error")),
        (
            2,
            pkt(b"command=fetch")
            + b"0001"
            + pkt(b"deepen-since 7 repository corruption")
            + b"0000",
        ),
        (0, b"GARBAGE"),
        (0, FETCH),
        (2, WANT + b"0000"),
        (2, FETCH[:-4]),
        (2, FETCH + FETCH),
        (2, pkt(b"command=object-info") + b"0000"),
        (2, pkt(b"command=fetch") + pkt(b"sudo") + b"0000"),
        (2, pkt(b"command=fetch") + pkt(b"object-format=md5") + b"0000"),
        (2, pkt(b"command=ls-refs") + b"0001" + pkt(b"bogus") + b"0000"),
        (2, pkt(b"command=ls-refs") + b"0002"),
        (2, pkt(b"command=fetch") + pkt(b"command=fetch") + b"0000"),
        (2, pkt(b"object-format=sha1") + b"0000"),
        (2, b"0001"),
    ],
)
def test_a_malformed_fetch_request_is_refused(version: int, body: bytes) -> None:
    with pytest.raises((BadFetchRequest, BadPktLine)):
        read_request(body, version)


@given(st.binary(max_size=300), st.sampled_from([0, 2]))
def test_garbage_is_never_parsed_as_a_fetch(garbage: bytes, version: int) -> None:
    try:
        asked = read_request(garbage, version)
    except BadFetchRequest, BadPktLine:
        return
    assert asked == Nothing()
