"""Finds the times at which no rule required an approval on a branch, or at which a name of its
repository led to another repository.

The former depends on the repository's record, on its owner's record, and on its name, which says
which records those are. The search starts from their present values, and undoes the changes of
``gitquorum/access`` one by one. A rule for ``HEAD`` also depends on the default branch, which is in
the repository's own history. A time that either history does not show is unknown.

For the time before a restore, both histories are the former ones, and the search starts from the
values that the backup had.
"""

import asyncio
from collections.abc import AsyncGenerator, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from enum import IntEnum
from itertools import batched, groupby
from math import inf
from typing import NamedTuple, Self

import msgspec

from node.cluster.replica.history import PAGE_MAX, History
from node.cluster.replica.old_records import OldRecords
from node.common.period import ALWAYS, Period, with_neighbors
from node.common.ports.errors import HistorySkipped, RepositoryAbsent
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.register import DEFAULT_HEAD, Register
from node.records.access.protection.ref_patterns import lookup
from node.records.access.records import (
    ACCESS_REPOSITORY,
    RecordRefused,
    Removed,
    decode,
    name_of,
    protect_of,
    tag_of,
)
from node.records.catalog.repositories import ENTRY_PREFIX, decode_entry, entry_tag, key_of
from node.service.access.authorizer import Access
from node.service.read.eras import EraReader
from node.service.read.reads import Consistency, Reads
from node.service.records.former_history import FormerClusters

CHANGES_MAX = 262_144
"""How many changes of one history a search reads."""
BLOBS_AT_ONCE = 64


class Cover(IntEnum):
    """Whether a branch needs an approval. Of several rules, the highest value counts."""

    ELSEWHERE = -1
    """A name that now leads to the repository led to another one."""
    NONE = 0
    UNKNOWN = 1
    IF_DEFAULT = 2
    """Only a rule for ``HEAD`` requires one."""
    REQUIRED = 3
    UNWRITABLE = 4
    """The repository was in the trash or being recovered, so nothing could be pushed."""


class Span(NamedTuple):
    since_ms: float
    until_ms: float
    cover: Cover
    by: str = ""
    """Who began it."""


class _Edit(NamedTuple):
    """One request's changes to the tags of interest."""

    version: int
    at_ms: int
    actor: str
    old: Mapping[RefName, Oid]
    new: Mapping[RefName, Oid]


class _Facts(NamedTuple):
    """What matters of one record or list entry."""

    cover: Cover = Cover.NONE
    name: str = ""
    """A listed repository's name, or the name to which an owner was renamed."""
    leads_to: str = ""
    """The ID of the repository to which a list entry's name leads."""


_Values = Mapping[tuple[RefName, Oid], _Facts]


class _Records(NamedTuple):
    """A history of ``gitquorum/access``."""

    register: Register
    history: History
    blobs: OldRecords | EraReader


@dataclass(frozen=True, slots=True)
class RuleHistory:
    """Methods raise ``NodeError``."""

    history: History
    old_records: OldRecords
    reads: Reads
    access: Access
    former: FormerClusters

    def of_era(self, era: EraReader) -> Self:
        return replace(self, history=era)

    async def lapses(
        self, register: Register, ref: RefName, period: Period, client: str
    ) -> list[Span]:
        """Returns the parts of the period whose cover is ``UNKNOWN`` or lower."""
        spans = _within(period, await self._by_rules(register, ref, period.since_ms, client))
        lapses = [each for each in spans if each.cover < Cover.IF_DEFAULT]
        doubtful = [each for each in spans if each.cover is Cover.IF_DEFAULT]
        if doubtful:
            since_ms = min(each.since_ms for each in doubtful)
            heads = await self._by_default_branch(register, ref, since_ms)
            for span in doubtful:
                parts = _within(Period(span.since_ms, span.until_ms), heads)
                lapses += (each for each in parts if each.cover is not Cover.REQUIRED)
        return lapses

    async def default_before(self, register: Register, version: int) -> RefName | None:
        """Returns the default branch before this version, or ``None`` if that is unknown."""
        earlier = range(all_versions(register).start, version)
        async with aclosing(_backward(self.history, register, earlier)) as requests:
            async for _, kind, request in requests:
                if head := _head_set_by(kind, request):
                    return head
        return None

    async def _by_rules(
        self, register: Register, ref: RefName, since_ms: float, client: str
    ) -> list[Span]:
        if isinstance(self.history, EraReader):
            return await self._by_former_rules(self.history, ref, client)
        present = None
        if not self.access.open:
            with suppress(RepositoryAbsent):
                present = await self.reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
        if present is None:
            return [Span(-inf, inf, Cover.NONE)]
        await self.access.require_fresh()
        records = _Records(present, self.history, self.old_records)
        versions = await self._versions_since(present, since_ms)
        name = self.access.state.lists.name_of(register.repository).lower()
        return await self._undone(records, versions, register.repository, name, ref, client)

    async def _by_former_rules(self, era: EraReader, ref: RefName, client: str) -> list[Span]:
        former = await self.former.access_era_of(era.era)
        if former is None:
            return [Span(-inf, inf, Cover.UNKNOWN)]
        records = _Records(former.register, former, former)
        repository = era.era.repository
        versions = all_versions(former.register)
        spans = await self._undone(records, versions, repository, repository, ref, client)
        if era.era.backup_at <= former.era.backup_at:  # a backup reads the records last
            return spans
        saved_ms = former.era.saved_ms
        return [*_within(Period(-inf, saved_ms), spans), Span(saved_ms, inf, Cover.UNKNOWN)]

    async def _undone(
        self,
        records: _Records,
        versions: range,
        repository: str,
        name: str,
        ref: RefName,
        client: str,
    ) -> list[Span]:
        """Undoes the changes of these versions."""
        is_former = isinstance(records.history, EraReader)
        listed = entry_tag(repository)
        names = {name}
        # The first pass finds every former name, and a second one their records.
        while True:
            tags = {listed, *self._tags_of(names)}
            edits, known_from_ms, reached = await self._edits(records, versions, tags)
            if not is_former:
                refs = records.register.refs
                state = {tag: found.oid for tag in tags if (found := refs.get(tag))}
                last = dict.fromkeys(state.items(), records.register.position.version)
            elif reached == versions.start:
                state = {tag: oid for edit in edits[::-1] for tag, oid in edit.new.items()}
                last = {pair: edit.version for edit in edits for pair in edit.new.items()}
            else:
                return [Span(-inf, inf, Cover.UNKNOWN)]
            values = await self._values(records, last, edits, ref, client)
            named = {each.name for (tag, _), each in values.items() if tag == listed}
            named = {name or repository for name in named} or {repository}
            if named <= names:
                break
            names |= named

        # A former name still leads here until another repository takes it.
        def leads_to(name: str) -> str:
            if not is_former:
                return self.access.state.lists.id_of(name)
            tag = entry_tag(name)
            return values.get((tag, state.get(tag, ZERO_OID)), _Facts()).leads_to

        own = [name for name in names if leads_to(name) == repository]
        steps = []
        for edit in edits:
            steps.append(Span(edit.at_ms, inf, _cover(repository, own, state, values), edit.actor))
            state |= edit.old
        steps.append(Span(known_from_ms, inf, _cover(repository, own, state, values)))
        return _joined(steps)

    def _tags_of(self, names: Iterable[str]) -> Iterator[RefName]:
        for name in names:
            yield entry_tag(name)
            yield tag_of(name)
            yield from map(tag_of, self.access.state.all_names(name.partition("/")[0]))

    async def _edits(
        self, records: _Records, versions: range, tags: Collection[RefName]
    ) -> tuple[list[_Edit], float, int]:
        """Returns the edits, newest first, and the time and the version since which they are
        complete."""
        edits = []
        known_from_ms = inf
        reached = versions.stop
        async with aclosing(_backward(records.history, records.register, versions)) as requests:
            async for reached, _, request in requests:
                known_from_ms = request.at_ms
                if updates := [each for each in request.updates if each.ref in tags]:
                    old = {each.ref: each.old for each in updates}
                    new = {each.ref: each.new for each in updates}
                    edits.append(_Edit(reached, request.at_ms, request.actor, old, new))
        is_whole = reached == versions.start > records.register.deleted_at_version + 1
        return edits, -inf if is_whole else known_from_ms, reached

    async def _values(
        self,
        records: _Records,
        last: Mapping[tuple[RefName, Oid], int],
        edits: Sequence[_Edit],
        ref: RefName,
        client: str,
    ) -> _Values:
        """``last`` has the values from which the search starts, each with its version."""
        versions = dict(last)
        versions |= {pair: edit.version for edit in edits for pair in edit.old.items()}
        pairs = [pair for pair in versions if pair[1] != ZERO_OID]
        values: dict[tuple[RefName, Oid], _Facts] = {}
        for batch in batched(pairs, BLOBS_AT_ONCE, strict=False):
            wanted = {oid: versions[tag, oid] for tag, oid in batch}
            blobs = await records.blobs.blobs(records.register, wanted, client)
            values |= await asyncio.to_thread(_decoded, batch, blobs, ref)
        return values

    async def _by_default_branch(
        self, register: Register, ref: RefName, since_ms: float
    ) -> list[Span]:
        """History has only the new default branch. So if that has changed since ``since_ms``, the
        search goes on to the change before."""

        def cover(head: RefName) -> Cover:
            return Cover.REQUIRED if head == ref else Cover.NONE

        first = (await self._versions_since(register, since_ms)).start
        steps: list[Span] = []
        known_from_ms = inf
        async with aclosing(_backward(self.history, register, all_versions(register))) as requests:
            async for version, kind, request in requests:
                if version < first and not steps:
                    return [Span(-inf, inf, cover(register.head))]
                known_from_ms = request.at_ms
                head = _head_set_by(kind, request)
                if head:
                    steps.append(Span(request.at_ms, inf, cover(head), request.actor))
                if head and version < first:
                    break
        return _joined(steps or [Span(known_from_ms, inf, cover(register.head))])

    async def _versions_since(self, register: Register, since_ms: float) -> range:
        found = await versions_of(self.history, register, Period(since_ms))
        return range(found.start, register.position.version + 1)


async def _backward(
    history: History, register: Register, versions: range
) -> AsyncGenerator[tuple[int, ChangeKind, Request]]:
    """Yields the requests, newest first. It ends early at a gap, and at ``CHANGES_MAX``."""
    found = history.backward(register, versions[-CHANGES_MAX:], PAGE_MAX)
    with suppress(HistorySkipped):
        async with aclosing(found) as entries:
            async for entry in entries:
                change = entry.change
                for request in reversed(change.requests):
                    yield change.base.version + 1, change.kind, request


def all_versions(register: Register) -> range:
    return range(register.deleted_at_version + 1, register.position.version + 1)


async def versions_of(history: History, register: Register, period: Period) -> range:
    """Returns one range with the period's changes and their neighbors. It has all versions if the
    search cannot be sure."""
    versions = all_versions(register)
    if period == ALWAYS:
        return versions
    try:
        search = await history.search(register, period)
    except HistorySkipped:
        return versions
    spans = with_neighbors(search.spans, versions)
    return range(spans[0].start, spans[-1].stop) if spans and not search.notes else versions


def _head_set_by(kind: ChangeKind, request: Request) -> RefName | None:
    return request.head or (DEFAULT_HEAD if kind is ChangeKind.CREATE else None)


def _decoded(
    pairs: Iterable[tuple[RefName, Oid]], blobs: Mapping[Oid, bytes], ref: RefName
) -> _Values:
    return {(tag, oid): _facts(tag, blobs.get(oid, b""), ref) for tag, oid in pairs}


def _facts(tag: RefName, blob: bytes, ref: RefName) -> _Facts:
    try:
        if tag.startswith(ENTRY_PREFIX):
            entry = decode_entry(blob)
            listing = entry.listing
            if listing is None:
                return _Facts(leads_to=entry.leads_to)
            cover = Cover.NONE if listing.state == "live" else Cover.UNWRITABLE
            return _Facts(cover, listing.key, entry.leads_to or key_of(tag) or "")
        record = decode(name_of(tag), blob)
    except msgspec.DecodeError, RecordRefused:
        return _Facts(Cover.UNKNOWN)
    if isinstance(record, Removed):
        return _Facts(name=record.renamed_to)
    patterns = [pattern for pattern, rule in protect_of(record).items() if rule.approvals]
    if lookup({pattern: "yes" for pattern in patterns if pattern != "HEAD"})(ref):
        return _Facts(Cover.REQUIRED)
    return _Facts(Cover.IF_DEFAULT if "HEAD" in patterns else Cover.NONE)


def _cover(
    repository: str, names: Sequence[str], state: Mapping[RefName, Oid], values: _Values
) -> Cover:
    def facts(tag: RefName) -> _Facts:
        return values.get((tag, state.get(tag, ZERO_OID)), _Facts())

    entries = [facts(entry_tag(name)) for name in names]
    if any(each.leads_to not in ("", repository) for each in entries):
        return Cover.ELSEWHERE
    if any(each.cover is Cover.UNKNOWN for each in entries):
        return Cover.UNKNOWN
    listing = facts(entry_tag(repository))
    if listing.cover is not Cover.NONE:
        return listing.cover
    name = listing.name or repository
    owner = facts(tag_of(name.partition("/")[0]))
    if owner.name:
        owner = facts(tag_of(owner.name))
    return max(facts(tag_of(name)).cover, owner.cover)


def _joined(steps: Sequence[Span]) -> list[Span]:
    """Ends each step, given newest first, where the next one begins. The time before them is
    unknown. If a clock has gone back, the span is turned around, so that it is never lost."""
    spans = []
    until_ms = inf
    for _, alike in groupby([*steps, Span(-inf, inf, Cover.UNKNOWN)], lambda each: each.cover):
        *_, first = alike
        if until_ms > -inf:
            since_ms, later_ms = sorted((first.since_ms, until_ms))
            spans.append(first._replace(since_ms=since_ms, until_ms=later_ms))
        until_ms = first.since_ms
    return spans


def _within(period: Period, spans: Iterable[Span]) -> list[Span]:
    """Cuts the spans to the period. One that began and ended within a millisecond is kept."""
    cut = []
    for span in spans:
        since_ms = max(span.since_ms, period.since_ms)
        until_ms = min(span.until_ms, period.until_ms)
        is_instant = span.since_ms == span.until_ms == since_ms < period.until_ms
        if since_ms < until_ms or is_instant:
            by = span.by if since_ms == span.since_ms else ""
            cut.append(Span(since_ms, until_ms, span.cover, by))
    return cut
