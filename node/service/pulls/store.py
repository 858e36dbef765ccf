"""Keeps a repository's pull requests in a fixed number of hidden refs.

    pulls/counter       the last number
    pulls/open/7        an index of the open requests whose numbers end in this hexadecimal digit
    pulls/closed/3f     an index of the others, which takes them in blocks of consecutive numbers
    pulls/open/intents  the requests that wait for an automatic merge, in the order of their queues

Everything is a commit whose message holds JSON. An index has its pull requests as parents. A
request has its comments, and the Git commits that it keeps (``keeper.py``). No commit has its
predecessor as a parent, so a replaced text is unreachable at once.

Commits are read one by one and on demand, so an operation never reads requests that it does not
concern, and the open ones are found without the closed ones. An empty index of open pull requests
has no ref, so the journal finds the repositories that have any.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from node.common.lru_cache import LruCache
from node.common.ports.errors import EditRefused
from node.protocol.features import Feature
from node.protocol.model.candidate_refs import CandidateName
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.metadata_refs import INTENTS_REF, OPEN_PULLS_PREFIX, PULLS_PREFIX
from node.protocol.model.register import Register
from node.records.pulls import intents
from node.records.pulls.edits import Edited
from node.records.pulls.errors import PullAbsent
from node.records.pulls.kept import latest_commits, named_commits
from node.records.pulls.records import Candidate, Comment, Counter, Pull, Slot, Summary, branch_ref
from node.service.access.authorizer import Access
from node.service.metadata.commits import LOOP_BYTES_MAX, MetadataCommit, PackBuilder
from node.service.metadata.loader import Loader
from node.service.metadata.store import Built

OPEN_INDEXES = 16
CLOSED_INDEXES = 256
BLOCK = 32
"""How many consecutive numbers share an index, so that recent requests need few of them."""
INDEXED_MAX = 1024
"""The limit on one index. A repository can thus keep about 260,000 closed pull requests."""
READ_AT_ONCE = 256
CACHE_BYTES_MAX = 12 * 1024**2
_BYTES_PER_BYTE = 3
_BYTES_PER_PARENT = 130
"""With these, the cache estimates the memory of a decoded commit."""

COUNTER_REF = RefName(f"{PULLS_PREFIX}counter")
OPEN_REFS = tuple(RefName(f"{OPEN_PULLS_PREFIX}{each:x}") for each in range(OPEN_INDEXES))
CLOSED_REFS = tuple(RefName(f"{PULLS_PREFIX}closed/{each:02x}") for each in range(CLOSED_INDEXES))


class Entry(NamedTuple):
    summary: Summary
    oid: Oid
    """The commit with the pull request's record."""


@dataclass(frozen=True, slots=True)
class StoredPull:
    pull: Pull
    comment_oids: Sequence[Oid]
    """The commit of each of ``pull.comments``."""
    kept: Sequence[Oid]
    """The Git commits that the record keeps reachable."""


class Record(NamedTuple):
    """A record that is to be written. Its fields are those of ``StoredPull``."""

    pull: Pull
    comment_oids: Sequence[Oid]
    kept: Set[Oid]


class Replacement(NamedTuple):
    """One of the records that ``PullStore.prepare_many`` writes."""

    before: StoredPull | None
    edited: Edited
    kept: Set[Oid]


class Prepared(NamedTuple):
    """A write that is ready to be submitted."""

    built: Built
    remember: Callable[[], None]
    """Caches the new commits. Call it once they are committed."""


def open_ref(number: int) -> RefName:
    return OPEN_REFS[number % OPEN_INDEXES]


def closed_ref(number: int) -> RefName:
    return CLOSED_REFS[number // BLOCK % CLOSED_INDEXES]


def index_of(pull: Pull) -> RefName:
    return open_ref(pull.number) if pull.is_open else closed_ref(pull.number)


def written_refs(
    before: StoredPull | None, edited: Edited | None, counter: Counter | None
) -> set[RefName]:
    """Returns the refs that ``PullStore.prepare`` moves."""
    refs = {COUNTER_REF} if counter else set()
    if edited:
        refs.add(index_of(edited.pull))
    if edited and before:
        refs.add(index_of(before.pull))
    if edited and before and intents.slot_of(before.pull) != intents.slot_of(edited.pull):
        refs.add(INTENTS_REF)
    return refs


def obsolete_candidates(register: Register, before: Pull | None, pull: Pull) -> list[RefUpdate]:
    """Returns the deletions of the candidates that a record has stopped naming, with their markers.
    A void intent has become a departure without any write."""
    former = [each.candidate for each in pull.departures[-1:]]
    if before and before.intent:
        former.append(before.intent.candidate)
    present = pull.intent.candidate if pull.intent else None
    ended = [each for each in former if each and not (present and each.branch == present.branch)]
    refs = {
        branch_ref(each.branch)
        for each in ended
        if _tips(register, [branch_ref(each.branch)]) == [each.commit]
    }
    # Candidates for two bases with the same tip have the same marker.
    unused = set(map(_marker_of, ended)) - {_marker_of(present)}
    markers = {ref for ref in unused if ref and ref in register.refs}
    return [RefUpdate(ref, register.refs[ref].oid, ZERO_OID) for ref in (*refs, *markers)]


def _marker_of(candidate: Candidate | None) -> RefName | None:
    """A candidate that is named after itself needs none."""
    name = candidate and CandidateName.parse(branch_ref(candidate.branch))
    return name.marker if candidate and name and name.suffix != candidate.commit else None


def tips_of(register: Register, pull: Pull) -> list[Oid]:
    return _tips(register, (pull.head_ref, pull.base_ref))


class PullStore:
    """Methods raise ``NodeError``. The caller checks rights."""

    def __init__(self, loader: Loader, access: Access) -> None:
        self._loader = loader
        self._access = access
        self._cache = LruCache[Oid, tuple[Any, Sequence[Oid]]](CACHE_BYTES_MAX)

    async def counter(self, register: Register) -> Counter:
        tips = _tips(register, [COUNTER_REF])
        return (await self._read(register, tips, Counter))[0][0] if tips else Counter()

    async def slots(self, register: Register) -> Sequence[Slot]:
        tips = _tips(register, [INTENTS_REF])
        return (await self._read(register, tips, tuple[Slot, ...]))[0][0] if tips else ()

    async def entries(self, register: Register, refs: Iterable[RefName]) -> list[Entry]:
        indexes = await self._read(register, _tips(register, refs), tuple[Summary, ...])
        return [
            entry
            for summaries, oids in indexes
            for entry in map(Entry, summaries, oids, strict=False)
        ]

    async def indexes(self, register: Register, refs: Iterable[RefName]) -> list[Sequence[Summary]]:
        """Returns the summaries in each of the indexes that exist."""
        indexes = await self._read(register, _tips(register, refs), tuple[Summary, ...])
        return [summaries for summaries, _ in indexes]

    async def open_on(
        self, register: Register, heads: Set[str], numbers: Set[int] = frozenset()
    ) -> list[Summary]:
        """Returns the open pull requests with these branches or numbers, with their bases as
        stored. Every push calls it, so the loop makes no function call."""
        return [
            each
            for summaries in await self.indexes(register, OPEN_REFS)
            for each in summaries
            if each.head in heads or each.number in numbers
        ]

    async def entry(self, register: Register, number: int) -> Entry | None:
        for ref in (open_ref(number), closed_ref(number)):
            indexes = await self._read(register, _tips(register, [ref]), tuple[Summary, ...])
            for summaries, oids in indexes:
                for summary, oid in zip(summaries, oids, strict=False):
                    if summary.number == number:
                        return Entry(summary, oid)
        return None

    async def get(self, register: Register, number: int) -> StoredPull:
        """Raises ``PullAbsent``."""
        entry = await self.entry(register, number)
        if entry is None:
            raise PullAbsent(f"there is no pull request #{number}")
        (stored,) = await self.load(register, [entry])
        return stored

    async def load(self, register: Register, entries: Sequence[Entry]) -> list[StoredPull]:
        records = await self._read(register, [entry.oid for entry in entries], Pull)
        return [
            StoredPull(pull, parents[: len(pull.comments)], parents[len(pull.comments) :])
            for pull, parents in records
        ]

    async def comments(
        self, register: Register, stored: StoredPull, ids: Collection[int]
    ) -> list[Comment]:
        """Returns those of the comments that exist, oldest first."""
        pairs = zip(stored.pull.comments, stored.comment_oids, strict=True)
        oids = [oid for entry, oid in pairs if entry.id in ids]
        return await self.comments_at(register, oids)

    async def comments_at(self, register: Register, oids: Sequence[Oid]) -> list[Comment]:
        """``oids`` are among the ``comment_oids`` of any records."""
        return [comment for comment, _ in await self._read(register, oids, Comment)]

    async def prepare(
        self,
        register: Register,
        now_ms: int,
        before: StoredPull | None,
        edited: Edited | None,
        counter: Counter | None = None,
    ) -> Prepared:
        """Builds the updates that replace a record, a counter or both. They keep the list of
        intents and the candidates' branches in step with the record. Raises ``EditRefused``."""
        writer = _Writer(PackBuilder(register.object_format, now_ms))
        tips = {COUNTER_REF: writer.commit(counter, ())} if counter else {}
        if edited is None:
            return await self._prepared(register, writer, tips, (), ())

        pull = edited.pull
        record = Record(pull, writer.comments(before, edited), self.kept(register, before, pull))
        deletions = obsolete_candidates(register, before.pull if before else None, pull)
        marker = _marker_of(pull.intent.candidate if pull.intent else None)
        if marker and marker not in register.refs:
            tips[marker] = writer.commit((), ())
        slots = await self.slots(register)
        listed = intents.listed(slots, pull, now_ms)
        if listed and listed != slots:
            tips[INTENTS_REF] = writer.commit(listed, ())
        elif slots and not listed:
            deletions.append(RefUpdate(INTENTS_REF, register.refs[INTENTS_REF].oid, ZERO_OID))
        former = [index_of(before.pull)] if before else []
        return await self._prepared(register, writer, tips, [record], former, deletions)

    async def prepare_records(
        self, register: Register, now_ms: int, records: Sequence[Record]
    ) -> Prepared:
        """Builds the updates that replace records, each of which stays open or closed."""
        writer = _Writer(PackBuilder(register.object_format, now_ms))
        return await self._prepared(register, writer, {}, records, ())

    async def prepare_many(
        self, register: Register, now_ms: int, changes: Sequence[Replacement], counter: Counter
    ) -> Prepared:
        """Builds the updates that add or replace records. None of them may change an intent."""
        writer = _Writer(PackBuilder(register.object_format, now_ms))
        tips = {COUNTER_REF: writer.commit(counter, ())}

        def record(each: Replacement) -> Record:
            return Record(each.edited.pull, writer.comments(each.before, each.edited), each.kept)

        records = await asyncio.to_thread(lambda: list(map(record, changes)))
        former = [index_of(each.before.pull) for each in changes if each.before]
        return await self._prepared(register, writer, tips, records, former)

    def kept(self, register: Register, before: StoredPull | None, pull: Pull) -> set[Oid]:
        """Returns the commits that a new version of a record keeps. A garbage collection may be
        running, so each must be reachable already, or be made by the same write (K3)."""
        safe = set(tips_of(register, pull))
        if pull.proposal and not before:
            safe.add(pull.head_oid)
        if before:
            made = latest_commits(pull) - latest_commits(before.pull)
            safe.update(before.kept, made)
        return named_commits(pull) & safe

    def _stamped(self, register: Register, pull: Pull) -> Pull:
        """Notes who may read the head, as long as the branch has it."""
        tips = _tips(register, [pull.head_ref])
        is_on_branch = bool(tips) if pull.is_open else pull.head_oid in tips
        if not is_on_branch:
            return pull
        settings = self._access.state.repository(register.repository)
        return replace(pull, visibility=settings.visibility)

    async def _prepared(
        self,
        register: Register,
        writer: _Writer,
        tips: dict[RefName, MetadataCommit],
        records: Sequence[Record],
        former: Collection[RefName],
        deletions: Sequence[RefUpdate] = (),
    ) -> Prepared:
        """``former`` are the indexes that the records may be leaving."""
        records = [each._replace(pull=self._stamped(register, each.pull)) for each in records]
        if not Feature.LAST_WISH.allowed_at(self._access.state.level):
            records = [each._replace(pull=replace(each.pull, last_wish=None)) for each in records]
        numbers = {record.pull.number for record in records}

        def indexed() -> dict[RefName, list[Entry]]:
            added: dict[RefName, list[Entry]] = {ref: [] for ref in former}
            for each in records:
                added.setdefault(index_of(each.pull), []).append(writer.entry(each))
            return added

        emptied = []
        by_index = indexed() if len(records) <= 1 else await asyncio.to_thread(indexed)
        for ref, added in by_index.items():
            present = await self.entries(register, [ref])
            entries = [each for each in present if each.summary.number not in numbers]
            entries += added
            if entries or ref in CLOSED_REFS:
                tips[ref] = writer.index(entries)
            else:
                emptied.append(ref)

        refs = register.refs
        updates = tuple(deletions)  # branches must come before the hidden refs
        updates += tuple(
            RefUpdate(ref, refs[ref].oid if ref in refs else ZERO_OID, tip.oid)
            for ref, tip in tips.items()
        )
        updates += tuple(RefUpdate(ref, refs[ref].oid, ZERO_OID) for ref in emptied)
        if writer.size_bytes <= LOOP_BYTES_MAX:
            packed = writer.builder.finish(tips.values())
        else:
            packed = await asyncio.to_thread(writer.builder.finish, tips.values())

        def remember() -> None:
            for commit, value in writer.made.values():
                parents = tuple(parent.oid for parent in commit.parents)
                self._remember(commit.oid, commit.message, value, parents)

        return Prepared(Built(tips, updates, *packed), remember)

    async def _read[Value](
        self, register: Register, oids: Sequence[Oid], shape: type[Value]
    ) -> list[tuple[Value, Sequence[Oid]]]:
        """Returns the decoded message and the parents of each commit."""
        found = {oid: cached for oid in oids if (cached := self._cache.get(oid))}
        missing = sorted(set(oids) - found.keys())
        for at in range(0, len(missing), READ_AT_ONCE):
            commits = await self._loader.commits(register, missing[at : at + READ_AT_ONCE])

            def decode(commits: Mapping[Oid, tuple[bytes, Sequence[Oid]]] = commits) -> None:
                for oid, (message, parents) in commits.items():
                    found[oid] = msgspec.json.decode(message, type=shape), parents
                    self._remember(oid, message, *found[oid])

            if sum(len(message) for message, _ in commits.values()) <= LOOP_BYTES_MAX:
                decode()
            else:
                await asyncio.to_thread(decode)
        return [found[oid] for oid in oids]

    def _remember(self, oid: Oid, message: bytes, value: object, parents: Sequence[Oid]) -> None:
        size_bytes = _BYTES_PER_BYTE * len(message) + _BYTES_PER_PARENT * (len(parents) + 2)
        self._cache.put(oid, (value, parents), size_bytes)


def _tips(register: Register, refs: Iterable[RefName]) -> list[Oid]:
    return [found.oid for ref in refs if (found := register.refs.get(ref))]


class _Writer:
    """Makes the commits of one write."""

    def __init__(self, builder: PackBuilder) -> None:
        self.builder = builder
        self.made: dict[Oid, tuple[MetadataCommit, object]] = {}
        self.size_bytes = 0

    def commit(self, value: object, parents: Iterable[Oid]) -> MetadataCommit:
        linked = [
            self.made[oid][0] if oid in self.made else MetadataCommit(oid, b"", ())
            for oid in parents
        ]
        commit = self.builder.commit(msgspec.json.encode(value) + b"\n", linked)
        self.made[commit.oid] = commit, value
        self.size_bytes += len(commit.message)
        return commit

    def comments(self, before: StoredPull | None, edited: Edited) -> list[Oid]:
        """Makes the commits of the edited comments, and returns those of all comments."""
        oids = {}
        if before:
            ids = (entry.id for entry in before.pull.comments)
            oids = dict(zip(ids, before.comment_oids, strict=True))
        oids |= {comment.id: self.commit(comment, ()).oid for comment in edited.comments}
        return [oids[entry.id] for entry in edited.pull.comments]

    def entry(self, record: Record) -> Entry:
        commit = self.commit(record.pull, (*record.comment_oids, *sorted(record.kept)))
        return Entry(Summary.of(record.pull), commit.oid)

    def index(self, entries: Sequence[Entry]) -> MetadataCommit:
        if len(entries) > INDEXED_MAX:
            raise EditRefused(
                f"a repository can keep about {INDEXED_MAX * CLOSED_INDEXES:,} closed pull requests"
            )
        summaries = tuple(entry.summary for entry in entries)
        return self.commit(summaries, (entry.oid for entry in entries))
