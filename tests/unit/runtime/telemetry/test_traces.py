"""Tests the export of transactions as traces: parsing by a real receiver, sampling, and dropping of
traces (W4)."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from hashlib import sha256
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import OutcomeKind, VoterReport
from node.protocol.model.ids import RepoId, TxnId
from node.runtime.telemetry import traces
from node.runtime.telemetry.spans import export, link_of, spans_of, trace_id
from node.runtime.telemetry.traces import BATCH_MAX, WAITING_MAX, Traces
from tests.support.fakes.fakes import SeededEntropy
from tests.support.fakes.journal import MemoryJournal
from tests.support.fakes.otlp import Receiver, attributes, parsed, receiver
from tests.support.in_process.runtime import A, B, C
from tests.support.waiting import until

CLIENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
VOTES = (
    VoterReport(A, "yes", "", 2.0, 2.0, 1.5),
    VoterReport(B, "refused", "disk full", 3.0, 1.0, 0.0),
    VoterReport(C, "no answer"),
)
PHASES = {"judge": 4.0, "stage": 1.0, "queue": 1.0, "prepare": 20.0, "abort": 5.0}
ABORTED = TransactionRecord(
    TxnId("t"),
    RepoId("a/b"),
    "update",
    A,
    "ada",
    1_000_000,
    OutcomeKind.ABORTED,
    "no quorum",
    votes=VOTES,
    phases_ms=PHASES,
)
COMMITTED = replace(ABORTED, outcome=OutcomeKind.COMMITTED)


@pytest.fixture
def jaeger(monkeypatch: pytest.MonkeyPatch) -> Iterator[Receiver]:
    monkeypatch.setattr(traces, "PAUSE_S", 0.01)
    with receiver() as made:
        yield made


@asynccontextmanager
async def sending(
    url: str, share: float = 0.0, journal: MemoryJournal | None = None
) -> AsyncIterator[Traces]:
    config = SimpleNamespace(
        withholds=lambda _: False, otlp_url=url, trace_share=share, cluster="test", me=A
    )
    made = Traces(
        SimpleNamespace(config=config, entropy=SeededEntropy("traces")), journal or MemoryJournal(A)
    )
    task = asyncio.create_task(made.run())
    try:
        yield made
        assert not task.done()
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def numbered(record: TransactionRecord, number: object) -> TransactionRecord:
    return replace(record, txn=TxnId(f"t{number}"))


def test_a_transaction_record_is_exported_as_a_tree_of_timed_spans() -> None:
    (resource,) = parsed(
        json.dumps(export("test", A, spans_of(ABORTED, link_of(CLIENT)))).encode()
    ).resource_spans
    spans = resource.scope_spans[0].spans
    names = {span.span_id: span.name for span in spans}

    def ms(unix_nano: int) -> float:
        return unix_nano / 1e6 - ABORTED.submitted_at_ms

    seen = [
        (
            s.name,
            names.get(s.parent_span_id),
            ms(s.start_time_unix_nano),
            ms(s.end_time_unix_nano),
            s.status.code,
        )
        for s in spans
    ]
    assert seen == [
        ("update", None, -4, 27, 2),
        ("judge", "update", -4, 0, 0),
        ("stage", "update", 0, 1, 0),
        ("queue", "update", 1, 2, 0),
        ("prepare", "update", 2, 22, 0),
        ("vote of node-1", "prepare", 2, 4, 0),
        ("vote of node-2", "prepare", 4, 7, 2),
        ("vote of node-3", "prepare", 4, 22, 2),
        ("abort", "update", 22, 27, 0),
    ]
    assert {span.trace_id for span in spans} == {sha256(b"t").digest()[:16]}
    assert attributes(resource.resource)["service.name"] == "gitquorum"
    assert attributes(spans[5])["gitquorum.disk_ms"] == 1.5
    assert [f"00-{link.trace_id.hex()}-{link.span_id.hex()}-01" for link in spans[0].links] == [
        CLIENT
    ]


@pytest.mark.parametrize(
    "header",
    [
        "",
        CLIENT.upper(),
        CLIENT + "-more",
        "ff" + CLIENT[2:],
        f"00-{'0' * 32}{CLIENT[35:]}",
        f"{CLIENT[:36]}{'0' * 16}-01",
    ],
)
def test_an_invalid_traceparent_creates_no_link(header: str) -> None:
    assert link_of(header) is None
    assert link_of(f"01{CLIENT[2:]}-more") == link_of(CLIENT)


async def test_all_failed_or_slow_transactions_are_sent_and_the_rest_are_sampled(
    jaeger: Receiver,
) -> None:
    notable = [
        ABORTED,
        replace(ABORTED, outcome=OutcomeKind.UNKNOWN),
        replace(COMMITTED, phases_ms={"queue": 1001.0}),
    ]
    async with sending(jaeger.url, share=0.1) as sender:
        for number in range(300):
            sender.add(numbered(COMMITTED, number))
        for name, record in zip("abc", notable, strict=True):
            sender.add(numbered(record, name))
        await until(lambda: bool(jaeger.spans(trace_id("tc"))), every_s=0.05)
    assert all(jaeger.spans(trace_id(f"t{name}")) for name in "ab")
    assert 15 < len({span.trace_id for span in jaeger.spans()}) - 3 < 45
    assert max(body.count(b'"update"') for body in jaeger.bodies) == BATCH_MAX
    assert sender.dropped == 0


async def test_a_vote_received_after_the_client_response_is_included_in_the_trace(
    jaeger: Receiver,
) -> None:
    journal = MemoryJournal(A)
    async with sending(jaeger.url, 1.0, journal) as sender:
        sender.add(COMMITTED)
        journal.keep_transaction(
            replace(COMMITTED, votes=(VoterReport(C, "yes", "", 300.0, 299.0, 298.0, True),))
        )
        await until(lambda: bool(jaeger.bodies))
    assert [
        attributes(span)["gitquorum.disk_ms"]
        for span in jaeger.spans()
        if span.name == "vote of node-3"
    ] == [298]


async def test_excess_traces_are_dropped_and_counted_while_the_receiver_hangs(
    jaeger: Receiver,
) -> None:
    jaeger.answers.clear()
    async with sending(jaeger.url) as sender:
        sender.add(ABORTED)
        await until(lambda: bool(jaeger.bodies))
        for number in range(1000):
            sender.add(numbered(ABORTED, number))
        assert sender.dropped == 1000 - WAITING_MAX
        assert len(jaeger.bodies) == 1
        jaeger.answers.set()
        await until(
            lambda: sum(body.count(b'"update"') for body in jaeger.bodies) == 1 + WAITING_MAX,
            every_s=0.02,
        )


@pytest.mark.parametrize("trouble", ["status 503", "status 307", "no answer"])
async def test_undelivered_traces_are_counted_and_logged_once(
    jaeger: Receiver, monkeypatch: pytest.MonkeyPatch, trouble: str
) -> None:
    if trouble == "no answer":
        monkeypatch.setattr(traces, "TIMEOUT_S", 0.2)
        jaeger.answers.clear()
    else:
        jaeger.status = int(trouble[-3:])
    with capture_logs() as lines:
        async with sending(jaeger.url) as sender:
            for number in range(25):
                sender.add(numbered(ABORTED, number))
            await until(lambda: sender.dropped == 25)
    assert [(line["event"], line["reason"].startswith(trouble)) for line in lines] == [
        ("traces not taken", True)
    ]
    assert len(jaeger.bodies) <= 3, "nothing is sent again, and no redirect is followed"


async def test_traces_are_counted_as_dropped_if_the_receiver_is_unreachable(
    jaeger: Receiver,
) -> None:
    async with sending("http://127.0.0.1:1/v1/traces") as sender:
        sender.add(ABORTED)
        await until(lambda: sender.dropped == 1)
