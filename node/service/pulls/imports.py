"""Stores the pull requests that an import sends (``records/pulls/source_pulls.py``).

A batch is one write. Like a push to a proposal, it has the client's pack and that of the records,
and moves only hidden refs. It has no note, so no webhook and no mail follows from it. It reads and
replaces only the indexes of its own numbers, so its cost does not grow with the repository.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from node.common.ports.errors import Busy, EditRefused
from node.protocol.features import Feature
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.proposal_refs import PULL_REF_PREFIX, pull_ref
from node.protocol.model.register import Register
from node.records.access.rules import Right
from node.records.pulls.imports import Converted, Importer, OpenHeads, refused, with_numbers
from node.records.pulls.kept import named_commits
from node.records.pulls.records import Pull
from node.records.pulls.source_pulls import Batch, Result, Results, SourcePull, Versions
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader
from node.service.pulls.store import (
    CLOSED_REFS,
    COUNTER_REF,
    INDEXED_MAX,
    OPEN_REFS,
    Replacement,
    StoredPull,
    closed_ref,
    index_of,
    tips_of,
    written_refs,
)
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written
from node.service.read.reads import Consistency, Reads
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.received import Received

VERSIONS_PER_PAGE = 20_000
COMMITS_MAX = 20_000
"""How many different commits one batch may name."""


@dataclass(frozen=True, slots=True)
class PullImports:
    """Methods raise ``NodeError``."""

    reads: Reads
    reader: PullReader
    writer: PullWriter
    pushes: ClientPushes
    access: Access

    async def versions(self, register: Register, after: int) -> Versions:
        """The caller checks rights."""
        self._check_level()
        store = self.reader.store
        indexes = await store.indexes(register, (*OPEN_REFS, *CLOSED_REFS))

        def listed() -> list[tuple[int, str]]:
            later = (each for index in indexes for each in index if each.number > after)
            return sorted((each.number, each.imported) for each in later if each.imported)

        found = await asyncio.to_thread(listed)
        page = found[:VERSIONS_PER_PAGE]
        counter = await store.counter(register)
        following = page[-1][0] if len(found) > len(page) else None
        return Versions(dict(page), counter.source, counter.cursor, following)

    async def store(
        self, caller: Caller, batch: Batch, pack: AsyncIterator[bytes]
    ) -> Written[Results]:
        await self.writer.admit(caller, Right.ADMIN)
        self._check_level()
        if len({each.number for each in batch.pulls}) < len(batch.pulls):
            raise EditRefused("a batch can have each number only once")

        register = await self.reads.read(caller.name, Consistency.LINEARIZABLE)
        commands = await asyncio.to_thread(_commands, batch.pulls, register)
        removed = (await self.reader.store.counter(register)).removed
        output = HookOutput()
        request = PushRequest(caller.name, commands, pack, say=output.add)
        with output.explaining():
            if not commands:
                return await self._write(caller, batch, None, removed)
            async with self.pushes.receive_import(request, caller.by) as received:
                await _require_absent(removed, received)
                return await self._write(caller, batch, received, removed)

    def _check_level(self) -> None:
        feature = Feature.IMPORTED_PULLS
        if refusal := feature.refusal(feature.description, self.access.state.level):
            raise EditRefused(refusal)

    async def _write(
        self, caller: Caller, batch: Batch, received: Received | None, removed: Sequence[Oid]
    ) -> Written[Results]:
        """``removed`` are the commits that ``received`` is known to lack."""

        async def once(attempt: Attempt) -> Written[Results] | None:
            register = attempt.register
            store = self.reader.store
            stored, sizes = await self._present(register, batch)
            importer = Importer(
                access=self.access.state,
                register=register,
                source=batch.source,
                login=attempt.login,
                now_ms=attempt.now_ms,
                commits=received.commits if received else frozenset(),
                opened=OpenHeads(self.access.state, await self.reader.open_summaries(register)),
            )
            results, records = await asyncio.to_thread(_convert, importer, batch, stored, sizes)

            present = counter = await store.counter(register)
            if counter.removed != removed:
                raise Busy("a sweep has just removed a commit: try again")
            if records:
                created = [each.edited.pull.number for each in records if not each.before]
                counter = with_numbers(counter, created)
            if batch.cursor is not None:
                counter = replace(counter, source=batch.source, cursor=batch.cursor)
            if counter == present:
                return Written(results, register, None)

            staged = await received.staged(register) if received and records else None
            refs = [written_refs(each.before, each.edited, None) for each in records]
            await self.writer.take_hidden(attempt, {COUNTER_REF}.union(*refs))
            prepared = await store.prepare_many(register, attempt.now_ms, records, counter)
            outcome = await self.writer.commit(attempt, prepared, staged=staged)
            return Written(results, register, outcome) if outcome else None

        return await self.writer.run(caller, Right.ADMIN, once)

    async def _present(
        self, register: Register, batch: Batch
    ) -> tuple[dict[int, StoredPull], dict[RefName, int]]:
        """Returns the records that have the batch's numbers, and the sizes of their indexes."""
        store = self.reader.store
        numbers = {each.number for each in batch.pulls}
        refs = [ref for ref in {*OPEN_REFS, *map(closed_ref, numbers)} if ref in register.refs]
        sizes = dict(zip(refs, map(len, await store.indexes(register, refs)), strict=True))
        entries = await store.entries(register, refs)
        found = [each for each in entries if each.summary.number in numbers]
        return {each.pull.number: each for each in await store.load(register, found)}, sizes


async def _require_absent(removed: Sequence[Oid], received: Received) -> None:
    for commit in removed if received.commits else ():
        if await received.quarantine.containing(commit, received.commits):
            raise EditRefused(
                f"a sweep has removed {commit}: remove it at the source and from all refs here"
            )


def _commands(pulls: Sequence[SourcePull], register: Register) -> list[Command]:
    """Presents each commit once, under a ref of its pull request, to git and ``pre_receive``."""
    refs: dict[str, str] = {}
    for pull in pulls:
        for commit in sorted(pull.commits):
            is_head = commit == pull.head_commit
            ref = pull_ref(pull.number) if is_head else f"{PULL_REF_PREFIX}{pull.number}/{commit}"
            refs.setdefault(commit, ref)
    if len(refs) > COMMITS_MAX:
        raise EditRefused(f"a batch can name {COMMITS_MAX:,} commits: send fewer pull requests")
    digits = register.object_format.oid_digits
    valid = (commit for commit in refs if len(commit) == digits and commit.strip("0"))
    return [Command(refs[commit], ZERO_OID, Oid(commit)) for commit in valid]


def _convert(
    importer: Importer,
    batch: Batch,
    stored: Mapping[int, StoredPull],
    sizes: dict[RefName, int],
) -> tuple[Results, list[Replacement]]:
    results: list[Result] = []
    records = []
    for given in batch.pulls:
        before = stored.get(given.number)
        pull = before.pull if before else None
        if pull:
            importer.opened.count(pull, -1)
        result, edited = _within_index(importer.convert(given, pull), pull, sizes)
        results.append(result)
        if edited:
            pull = edited.pull
            safe = {*tips_of(importer.register, pull), *(before.kept if before else ())}
            kept = {oid for oid in named_commits(pull) if oid in safe or oid in importer.commits}
            records.append(Replacement(before, edited, kept))
        if pull:
            importer.opened.count(pull, 1)
    return Results(tuple(results)), records


def _within_index(
    converted: Converted, before: Pull | None, sizes: dict[RefName, int]
) -> Converted:
    """Refuses a record whose index is full, which would otherwise fail the whole batch."""
    if converted.edited is None:
        return converted
    pull = converted.edited.pull
    ref = index_of(pull)
    if before and index_of(before) == ref:
        return converted
    if sizes.get(ref, 0) >= INDEXED_MAX:
        return refused(pull.number, "no-room")
    sizes[ref] = sizes.get(ref, 0) + 1
    return converted
