"""Converts a transaction's record to OpenTelemetry spans, in OTLP's JSON. All functions are pure.

The root span is the transaction. Its children are the phases, and ``prepare`` has a child per
voter. Unlike protobuf's JSON, OTLP's JSON uses hexadecimal ids and numeric enums
(https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding).
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from hashlib import sha256
from typing import Any

from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import OutcomeKind

TEXT_LENGTH_MAX = 1000

_INTERNAL = 1
_SERVER = 2
_CLIENT = 3
_ERROR = 2
_TRACEPARENT = re.compile(
    r"(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-[0-9a-f]{2}(-.*)?"
)

Json = dict[str, Any]
Link = tuple[str, str]
"""The ids of a client's trace and span."""


def trace_id(txn: str) -> str:
    """Derives the trace id from a transaction id.
    The shell equivalent is ``printf %s ID | sha256sum | cut -c-32``."""
    return sha256(txn.encode()).hexdigest()[:32]


def link_of(traceparent: str) -> Link | None:
    """Returns ``None`` if the header is not valid (W3C Trace Context, 3.2).
    Only versions after 00 may have extra fields."""
    found = _TRACEPARENT.fullmatch(traceparent)
    return (found[2], found[3]) if found and not (found[1] == "00" and found[4]) else None


def export(cluster: str, node: str, spans: Iterable[Json]) -> Json:
    """Builds the body of an OTLP export request."""
    resource = _attributes(
        {"service.name": "gitquorum", "service.namespace": cluster, "service.instance.id": node}
    )
    scope = {"scope": {"name": "gitquorum"}, "spans": list(spans)}
    return {"resourceSpans": [{"resource": {"attributes": resource}, "scopeSpans": [scope]}]}


def spans_of(record: TransactionRecord, link: Link | None = None) -> Iterator[Json]:
    """Yields the spans of a finished transaction.
    The ``judge`` phase precedes submission, so its offset is negative."""
    assert record.outcome is not None
    at_ms = -record.phases_ms.get("judge", 0.0)
    about = {
        "gitquorum.transaction": record.txn,
        "gitquorum.repository": record.repository,
        "gitquorum.outcome": record.outcome.value,
        "gitquorum.reason": record.reason,
        "gitquorum.version": record.position and record.position.version,
        "gitquorum.retry_of": record.retry_of,
    }
    ms = sum(record.phases_ms.values())
    root = _span(record, record.kind, parent="", kind=_SERVER, at_ms=at_ms, ms=ms, about=about)
    if record.outcome in (OutcomeKind.ABORTED, OutcomeKind.UNKNOWN):
        root["status"] = {
            "code": _ERROR,
            "message": f"{record.outcome.value}: {record.reason}"[:TEXT_LENGTH_MAX],
        }
    if link is not None:
        root["links"] = [{"traceId": link[0], "spanId": link[1]}]
    yield root
    for phase, ms in record.phases_ms.items():
        yield _span(record, phase, parent=record.kind, kind=_INTERNAL, at_ms=at_ms, ms=ms, about={})
        if phase == "prepare":
            yield from _voters(record, at_ms, ms)
        at_ms += ms


def _voters(record: TransactionRecord, at_ms: float, prepare_ms: float) -> Iterator[Json]:
    """Yields a span per voter. A peer's span starts at the coordinator's vote.
    It ends with the reply or with the phase."""
    own_ms = next((vote.after_ms or 0.0 for vote in record.votes if vote.node == record.node), 0.0)
    for vote in record.votes:
        before_ms = 0.0 if vote.node == record.node else own_ms
        about = {
            "gitquorum.voter": vote.node,
            "gitquorum.vote": vote.vote,
            "gitquorum.reason": vote.reason,
            "gitquorum.held_ms": vote.held_ms,
            "gitquorum.disk_ms": vote.disk_ms,
            "gitquorum.after_decision": vote.after_decision,
        }
        ms = max(0.0, prepare_ms - before_ms) if vote.after_ms is None else vote.after_ms
        span = _span(
            record,
            f"vote of {vote.node}",
            parent="prepare",
            kind=_CLIENT,
            at_ms=at_ms + before_ms,
            ms=ms,
            about=about,
        )
        if vote.vote != "yes":
            span["status"] = {"code": _ERROR, "message": str(vote)[:TEXT_LENGTH_MAX]}
        yield span


def _span(
    record: TransactionRecord,
    name: str,
    parent: str,
    kind: int,
    at_ms: float,
    ms: float,
    about: Json,
) -> Json:
    """Builds a span that starts ``at_ms`` after submission.
    Its id is derived from its name, which is unique in the trace."""
    start_ns = record.submitted_at_ms * 1_000_000 + round(at_ms * 1e6)
    return {
        "traceId": trace_id(record.txn),
        "spanId": trace_id(f"{record.txn} {name}")[:16],
        "parentSpanId": parent and trace_id(f"{record.txn} {parent}")[:16],
        "name": name,
        "kind": kind,
        "startTimeUnixNano": str(start_ns),
        "endTimeUnixNano": str(start_ns + round(ms * 1e6)),
        "attributes": _attributes(about),
    }


def _attributes(values: Mapping[str, object]) -> list[Json]:
    return [
        {"key": key, "value": _value(value)}
        for key, value in values.items()
        if value not in (None, "")
    ]


def _value(value: object) -> Json:
    match value:
        case bool():
            return {"boolValue": value}
        case int():
            return {"intValue": str(value)}
        case float():
            return {"doubleValue": value}
        case _:
            return {"stringValue": str(value)[:TEXT_LENGTH_MAX]}
