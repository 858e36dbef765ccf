"""Tells when tokens and keys were last used. Nothing is replicated: each node saves the uses that
it has seen to a local file, in the background, and a listing asks all nodes.

A node also reports since when its record has no gap. A gap is a crash, a lost or damaged file, a
rejoin, or the removal of another node, whose record leaves with it. A gap only makes answers less
precise (``access/last_use.py``).
"""

from collections.abc import Mapping
from contextlib import suppress
from datetime import date
from hashlib import sha256

import structlog

from node.cluster.peers.fan_out import ask_peers
from node.cluster.peers.peers import Peers
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.common.jobs import Periodic
from node.common.ports.errors import Busy, ListUnreadable, StorageError
from node.common.ports.journal import Journal
from node.common.ports.uses import Coverage, UseFile
from node.protocol.model.ids import NodeId
from node.protocol.queries import CREDENTIALS_MAX, UseQuery, UseReport
from node.records.access.credentials.last_use import (
    KEPT_DAYS,
    LastUse,
    combined,
    dated,
    identity_in,
    identity_of,
)
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.catalog.repository_edits import DAY_MS
from node.service.access.authorizer import Access

SAVE_AFTER_S = 30.0
"""Uses are collected for this long, and then saved together."""
QUERY_TIMEOUT_S = 2.0
"""How long a listing waits for its turn and for the other nodes."""
QUERIES_MAX = 8
FORGET_PAGE = 200


log = structlog.get_logger()


class LastUses:
    """Without a ``file``, uses are kept only in memory."""

    def __init__(
        self, access: Access, peers: Peers, journal: Journal, file: UseFile | None
    ) -> None:
        self._access = access
        self._recent = access.uses
        self._peers = peers
        self._journal = journal
        self._file = file
        self._complete_after = 0
        self._gap_at: float | None = peers.clock.now()
        """The monotonic time of a gap that has no date yet.
        Dating it takes a majority of the clocks."""
        self._cluster_state = self._current_state()
        self._pruned_on = 0
        self._failing = False
        self._querying = ConcurrencyLimiter.for_node(
            "queries for last uses", at_once=QUERIES_MAX, wait_s=QUERY_TIMEOUT_S
        )
        self.job = Periodic(
            "last_uses",
            self._save_and_prune,
            woken_by=self._recent.pending,
            gather_s=SAVE_AFTER_S,
            on_error=self._on_failure,
        )

    async def of[Label](
        self, credentials: Mapping[Label, Token | Key], client: str
    ) -> dict[Label, LastUse]:
        """Returns the last use of up to ``CREDENTIALS_MAX`` credentials.
        The caller checks the right to see them."""
        if not credentials:
            return {}
        identities = {label: identity_of(each) for label, each in credentials.items()}
        query = UseQuery(tuple(identities.values()))
        others = self._peers.others
        reports: dict[NodeId, UseReport] = {}
        ends_at = self._peers.clock.now() + QUERY_TIMEOUT_S
        with suppress(Busy):
            async with self._querying.turn(ANY, client):
                left_s = ends_at - self._peers.clock.now()
                replies = await ask_peers(
                    self._peers, query, timeout_s=QUERY_TIMEOUT_S, limit_s=left_s
                )
                reports = replies.by_node
        found = combined(
            query.credentials, [await self.report(query), *map(reports.get, others)], self._today
        )
        return {label: found[identity] for label, identity in identities.items()}

    async def report(self, query: UseQuery) -> UseReport:
        """Returns this node's own record."""
        unsaved = {
            each: self._recent.unsaved[each]
            for each in query.credentials
            if each in self._recent.unsaved
        }
        try:
            saved = await self._file.days(query.credentials) if self._file else {}
        except StorageError as error:
            self._on_failure(error)
            saved = {}
        return UseReport(tuple((saved | unsaved).items()), self._coverage())

    async def ending(self, first: date, before: date, limit: int) -> list[tuple[str, int]]:
        """Returns the credentials whose end lay in this range when this node accepted them, in the
        order of their ends. Each has the day of its last use here. Raises ``StorageError``."""
        start = dated(first)
        end = dated(before)
        days = {key: day for key, day in self._recent.unsaved.items() if start < key < end}
        if self._file:
            try:
                following = await self._file.unused(self._today + 1, start, limit)
                keys = [key for key in following if key < end]
                for at in range(0, len(keys), CREDENTIALS_MAX):
                    days = await self._file.days(keys[at : at + CREDENTIALS_MAX]) | days
            except StorageError as error:
                self._on_failure(error)
                raise
        return [(identity_in(key), days[key]) for key in sorted(days)[:limit]]

    def on_nodes_changed(self) -> None:
        self._coverage()

    def _coverage(self) -> int | None:
        """Looks for new gaps.
        Returns the day after which the record is complete, or ``None`` if the time is unknown."""
        now = self._peers.clock.now()
        state = self._current_state()
        time = self._access.time
        if state != self._cluster_state or self._recent.dropped:
            self._gap_at = now
            self._cluster_state = state
            self._recent.dropped = False
        if self._gap_at is not None and time.agreed:
            self._complete_after = int(time.latest_ms - 1000 * (now - self._gap_at)) // DAY_MS
            self._gap_at = None
        return self._complete_after if self._gap_at is None else None

    # ------------------------------------------------------------ the file

    async def resume(self) -> None:
        """Continues the record of the previous process, if that process has left no gap."""
        try:
            left = await self._file.coverage() if self._file else None
        except StorageError as error:
            self._on_failure(error)
            return
        if left and (left.boot + 1, left.cluster_state) == (
            self._journal.epochs.epoch.boot,
            self._cluster_state,
        ):
            self._complete_after = left.complete_after
            self._gap_at = None

    async def _save_and_prune(self) -> None:
        """After a failure, the next use causes another attempt."""
        if self._file:
            self._coverage()
            await self._save(self._file)
            await self._prune(self._file)

    async def close(self) -> None:
        """Saves the last uses, and tells the next process that nothing is missing."""
        if self._file and not (self._access.open or self._journal.gone):
            day = self._coverage()
            boot = self._journal.epochs.epoch.boot
            try:
                await self._save(
                    self._file, None if day is None else Coverage(day, boot, self._cluster_state)
                )
            except StorageError as error:
                self._on_failure(error)

    async def _save(self, file: UseFile, coverage: Coverage | None = None) -> None:
        unsaved = self._recent.unsaved
        saving = dict(unsaved)
        await file.save(saving, coverage)
        self._failing = False
        for credential, day in saving.items():
            if unsaved[credential] == day:
                del unsaved[credential]

    async def _prune(self, file: UseFile) -> None:
        """Once a day, forgets the credentials that no longer exist and have long been unused."""
        today = self._access.time.earliest_ms // DAY_MS
        after = ""
        if today == self._pruned_on:
            return
        while page := await file.unused(today - KEPT_DAYS, after, FORGET_PAGE):
            state = self._access.state
            after = page[-1]
            if not self._access.known or state.unreadable:
                return
            try:
                revoked = [
                    each for each in page if not (state.token(each) or state.key_holders(each))
                ]
            except ListUnreadable:
                return
            await file.forget(revoked)
        self._pruned_on = today

    def _on_failure(self, error: Exception) -> None:
        if not self._failing:
            log.warning("last uses not stored", reason=str(error))
        self._failing = True
        self._gap_at = self._peers.clock.now()

    def _current_state(self) -> str:
        epoch = self._journal.epochs.epoch
        removed = sorted(self._peers.nodes.current.having("removed"))
        return sha256(repr((epoch.journal, epoch.incarnation, removed)).encode()).hexdigest()

    @property
    def _today(self) -> int:
        return self._access.time.best_ms // DAY_MS
