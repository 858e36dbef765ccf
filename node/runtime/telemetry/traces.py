"""Sends transactions to ``otlp_url`` as spans: every failed or slow transaction, and a
``trace_share`` sample of the rest.

No push waits for this (W4). A finished transaction is only queued. One task sends the queued
traces, one request at a time. A trace is dropped and counted if the queue is full or the receiver
refuses it. ``tx show`` can still show the transaction.
"""

import asyncio
from dataclasses import dataclass
from itertools import islice

import aiohttp
import structlog

from node.cluster.replica.parts import Environment
from node.common.net.resolver import UncachedConnector
from node.common.ports.errors import StorageError
from node.common.ports.journal import Journal, TransactionRecord
from node.protocol.consensus.outcome import OutcomeKind
from node.runtime.telemetry.spans import Json, Link, export, link_of, spans_of

WAITING_MAX = 256
BATCH_MAX = 20
PAUSE_S = 2.0
"""The pause before each request. It limits the rate to 10 traces a second, and gives late votes and
links time to arrive. A link arrives with the end of its request, which may wait a second for a
silent voter after an abort (D4)."""
TIMEOUT_S = 10.0
SLOW_MS = 1000.0

log = structlog.get_logger()


@dataclass(slots=True)
class _Trace:
    record: TransactionRecord
    link: Link | None = None


class Traces:
    """One node's queue and sender. It is unused unless ``otlp_url`` is set."""

    def __init__(self, env: Environment, journal: Journal) -> None:
        self.dropped = 0
        """The number of transactions that should have been sent but were not."""
        self._env = env
        self._journal = journal
        self._waiting: dict[str, _Trace] = {}
        self._any = asyncio.Event()
        self._failing = False

    def add(self, record: TransactionRecord) -> None:
        """Queues a finished transaction, if it failed, was slow, or is sampled."""
        notable = (
            record.outcome in (OutcomeKind.ABORTED, OutcomeKind.UNKNOWN)
            or sum(record.phases_ms.values()) > SLOW_MS
        )
        if not notable and self._env.entropy.uniform(1.0) >= self._env.config.trace_share:
            return
        if self._env.config.withholds(self._env.config.otlp_url):
            return
        if len(self._waiting) >= WAITING_MAX:
            self.dropped += 1
            return
        self._waiting[record.txn] = _Trace(record)
        self._any.set()

    def link(self, txn: str, traceparent: str) -> None:
        """Links a queued transaction to its client's ``traceparent`` header.
        The header never affects sampling."""
        if (trace := self._waiting.get(txn)) is not None:
            trace.link = link_of(traceparent)

    async def run(self) -> None:
        """Sends traces until cancelled.
        Follows no redirects, keeps no cookies, and ignores the environment's proxy."""
        timeout = aiohttp.ClientTimeout(total=TIMEOUT_S)
        async with aiohttp.ClientSession(
            connector=UncachedConnector(),
            timeout=timeout,
            cookie_jar=aiohttp.DummyCookieJar(),
        ) as session:
            while await self._any.wait():
                txns = list(islice(self._waiting, BATCH_MAX))
                await asyncio.sleep(PAUSE_S)
                traces = [self._waiting.pop(txn) for txn in txns]
                if not self._waiting:
                    self._any.clear()
                spans: list[Json] = []
                for trace in traces:
                    record = await self._latest(trace.record)
                    spans += spans_of(record, trace.link)
                problem = await self._post(session, spans)
                self._note(problem, len(traces))

    async def _latest(self, record: TransactionRecord) -> TransactionRecord:
        """Returns the record with any late votes added.
        The outcome that was reported to the client is not changed."""
        if record.outcome is not OutcomeKind.COMMITTED:
            return record
        try:
            kept = await self._journal.transaction(record.txn)
        except StorageError:  # a disk failure is reported elsewhere, and must not stop tracing
            return record
        return kept if kept is not None and kept.outcome is record.outcome else record

    async def _post(self, session: aiohttp.ClientSession, spans: list[Json]) -> str:
        """Sends the spans. Returns the reason for a failure, or an empty string on success.
        Ignores the response body."""
        config = self._env.config
        assert config.otlp_url
        try:
            body = export(config.cluster, config.me, spans)
            async with session.post(config.otlp_url, json=body, allow_redirects=False) as answer:
                return "" if 200 <= answer.status < 300 else f"status {answer.status}"
        except TimeoutError:
            return f"no answer within {TIMEOUT_S:g} s"
        except (aiohttp.ClientError, OSError) as error:
            return str(error) or type(error).__name__

    def _note(self, problem: str, count: int) -> None:
        """Counts dropped traces, and logs when sending starts or stops failing."""
        if problem:
            self.dropped += count
        if problem and not self._failing:
            log.warning("traces not taken", reason=problem)
        elif self._failing and not problem:
            log.info("traces taken again")
        self._failing = bool(problem)
