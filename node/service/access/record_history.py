"""Follows one account's or repository's record through the history of ``gitquorum/access``."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple

from node.cluster.replica.history import HistoryReader
from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.replicas import Replicas
from node.protocol.model.change import Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.register import Register
from node.records.access.log import Touched, touched_by, with_entries
from node.records.access.records import (
    ACCESS_REPOSITORY,
    Record,
    RecordRefused,
    decode,
    name_of,
)
from node.records.catalog.rename_history import moved_record


class RecordEdit(NamedTuple):
    """One edit of a record. If the record keeps its members, grants or tokens in a part, ``before``
    and ``after`` contain only the entries that this edit has changed."""

    before: Record | None
    after: Record | None
    at: datetime
    actor: str
    tag: RefName
    """Where the record is after the edit."""


class RecordLost(Exception):
    """A version of a record is missing."""


@dataclass(frozen=True, slots=True)
class RecordHistory:
    """Methods raise ``NodeError``. ``client`` is the key for fair queueing."""

    history: HistoryReader
    replicas: Replicas
    old_records: OldRecords
    client: str

    async def register(self) -> Register:
        return (await self.replicas.get(ACCESS_REPOSITORY.key)).applied_register

    async def version_at(self, register: Register, at_ms: int) -> int:
        return await self.history.version_before(register, at_ms + 1)

    async def edits(
        self, register: Register, tag: RefName, since: int
    ) -> AsyncGenerator[RecordEdit]:
        """Yields each edit of a record after the version ``since``, oldest first.
        Tracks the record across renames. Raises ``RecordLost`` too."""
        versions = range(since + 1, register.position.version + 1)
        async with aclosing(self._requests(register, versions)) as requests:
            async for version, request in requests:
                update = next((each for each in request.updates if each.ref == tag), None)
                if update is None:
                    continue
                old, new = touched_by(request)
                try:
                    before = await self._read(register, version, tag, update.old, old)
                    after = await self._read(register, version, tag, update.new, new)
                    if moved := moved_record(request, update, after):
                        tag = moved.ref
                        after = await self._read(register, version, tag, moved.new, new)
                except RecordRefused:  # the record was damaged, and an admin has since replaced it
                    return
                at = datetime.fromtimestamp(request.at_ms / 1000, UTC)
                yield RecordEdit(before, after, at, request.actor, tag)

    async def _requests(
        self, register: Register, versions: range
    ) -> AsyncGenerator[tuple[int, Request]]:
        async with aclosing(self.history.forward(register, versions)) as entries:
            async for entry in entries:
                for request in entry.change.requests:
                    yield entry.change.position.version, request

    async def _read(
        self, register: Register, version: int, tag: RefName, oid: Oid, touched: Touched
    ) -> Record | None:
        """Raises ``RecordLost``, or ``RecordRefused`` for a damaged record."""
        if oid == ZERO_OID:
            return None
        wanted = {oid, *(each for entries in touched.values() for each in entries.values())}
        blobs = await self.old_records.blobs(
            register, dict.fromkeys(wanted, version), client=self.client
        )
        if wanted - blobs.keys():
            raise RecordLost
        return with_entries(decode(name_of(tag), blobs[oid]), touched, blobs)
