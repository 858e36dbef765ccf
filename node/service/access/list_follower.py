"""Keeps the on-disk index of names and rights in sync with ``gitquorum/access`` (N7). It is called
by ``authorizer.py``.

The index file records its position in history. There are three ways to update it to a newer
register, cheapest first:

1. While the node runs, the changed tags are found by comparing the two registers' refs.
2. After a restart, they are found in the history between the two positions.
3. Otherwise a new file is built from all tags. This also replaces a file that is missing, damaged
   or of an older format. A build changes no replicated data, so it simply starts over after a
   crash.

Changes take effect in memory and are saved a moment later, so they never wait for the file. The
file keeps only the current blobs. A request that still reads an earlier version finds the others in
memory.

If the packs have lost a record's blob, it is stored as an empty blob, which is unreadable, and read
again with each update.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import islice

import msgspec
import structlog

from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.jobs import Periodic
from node.common.ports.errors import HistorySkipped, JournalDamaged, ListUnreadable, NodeError
from node.common.ports.list_index import IndexFile, IndexFolder
from node.common.tasks import Tasks
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import Oid, Position, RefName, RepoId
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.state import AccessState, StoredBlobs, term_changes
from node.records.access.terms import Term, unreadable_term
from node.records.catalog.index import Changes, FrozenIndex, Index, IndexVersion, changes_between
from node.records.catalog.repositories import (
    Entry,
    decode_entry,
    is_access_tag,
    key_of,
    stays_on_disk,
)
from node.records.catalog.stored_entries import StoredEntries

SAVE_DELAY_S = 1.0
CHANGES_MAX = 20_000
"""The index file may lag by this many changes or tags.
Beyond that it is rebuilt, as catching up would need more memory."""
TAGS_PER_CHANGE = 100
"""The index of a long list may instead lag by one change for this many tags. Its build takes
minutes, and would begin again for ever if more changes arrived meanwhile than it may lag by."""
HISTORY_PAGE = 128
BUILD_PAGE = 10_000
INLINE_MAX = 1000
"""More tags than this are read and decoded in a thread."""
BUILD_WAIT_S = 10.0
"""Requests wait for an index build until it has run this long.
After that they are refused, so clients try another node."""
BEING_BUILT = "its index is being built; try again, or ask another node"
DECODED_MAX = 4096
"""How many decoded blobs are cached.
Repositories with the same initial voters share one blob until they are renamed."""

Moves = dict[RefName, tuple[Oid | None, Oid | None]]
"""The old and the new object ID of each tag that has changed."""


log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Followed:
    """One version of names and rights.
    ``changed`` maps each tag that differs from the previous version to its blob."""

    entries: StoredEntries
    index: Index
    rights: AccessState
    changed: Mapping[RefName, bytes | None]


@dataclass(slots=True, weakref_slot=True, repr=False)
class _Superseded:
    """The blobs that one version has and the next may lack. It refers only to later versions, so it
    is freed with the last state that needs it. Any thread may read it."""

    blobs: Mapping[Oid, bytes | None] = field(default_factory=dict)
    later: _Superseded | None = None

    def blob(self, oid: Oid) -> bytes | None:
        version = self
        while oid not in version.blobs and version.later is not None:
            version = version.later
        return version.blobs.get(oid)


class _IndexedList:
    """One index file and its unsaved changes."""

    def __init__(self, file: IndexFile) -> None:
        self.file = file
        self.index = Index(file)
        self.position = file.position
        self.version = IndexVersion(self.index)
        self.rights = AccessState()
        """The records at ``position``, once they were followed in this process."""
        self.unread: set[RefName] | None = None
        """The records to read again.
        After a start these are all unreadable ones, and later those whose blobs are lost."""
        self.register: Register | None = None
        """The register at ``position``, if it was seen in this process."""
        self.unsaved: dict[Oid, bytes] = {}
        self.references = Counter[Oid]()
        """How many tags each blob has gained or lost since the last save began."""
        self.superseded = _Superseded()
        self.lacks_blob = False
        self._decoded: dict[Oid, Entry] = {}

    @property
    def damaged(self) -> bool:
        return self.lacks_blob or self.file.damaged

    def blob(self, oid: Oid) -> bytes | None:
        blob = self.unsaved.get(oid)
        return self.file.blob(oid) if blob is None else blob

    def needed_blob(self, superseded: _Superseded, oid: Oid) -> bytes:
        """Raises ``ListUnreadable``."""
        blob = self.blob(oid)
        if blob is None:
            blob = superseded.blob(oid)
        if blob is None:
            self.lacks_blob = True
            raise ListUnreadable("its index is damaged, and is being built again")
        return blob

    def entry(self, superseded: _Superseded, oid: Oid) -> Entry:
        """Raises ``ListUnreadable``."""
        if (entry := self._decoded.get(oid)) is None:
            blob = self.needed_blob(superseded, oid)
            if len(self._decoded) >= DECODED_MAX:
                self._decoded = {}
            entry = self._decoded[oid] = _decoded(blob)
        return entry

    def move_tags(self, moves: Moves, blobs: Mapping[Oid, bytes | None]) -> None:
        """Begins the next version. Even a blob that the file has is saved again, because a running
        save may be deleting it."""
        old = [oid for oid, _ in moves.values() if oid]
        new = [oid for _, oid in moves.values() if oid]
        self.unsaved |= {oid: blobs[oid] or b"" for oid in new}
        self.references.update(new)
        self.references.subtract(old)
        if old:
            later = _Superseded()
            self.superseded.blobs = {oid: blobs[oid] for oid in old}
            self.superseded.later = later
            self.superseded = later


class ListFollower:
    """Owns this node's index file. Calls of ``follow`` must not overlap."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        replicas: Replicas,
        folder: IndexFolder,
    ) -> None:
        self._env = env
        self._storage = storage
        self._replicas = replicas
        self._folder = folder
        self._list: _IndexedList | None = None
        self._tasks = Tasks()
        self._building: asyncio.Task[None] | None = None
        self._build_began_at = 0.0
        self._saving: asyncio.Task[None] | None = None
        self._checking: asyncio.Task[None] | None = None
        self._opened = False
        self._failure = ""
        self._check = Periodic(
            "list_index_check",
            self._check_file,
            every_s=lambda: env.config.scrub_interval_s,
            expected=ListUnreadable,
            on_error=lambda error: log.warning("list index not verified", reason=str(error)),
        )

    async def close(self) -> None:
        await self._tasks.end()
        await self._folder.close()

    @property
    def damaged(self) -> bool:
        """Whether the index is damaged.
        If so, ``follow`` must be called again, even if the register is unchanged."""
        return self._list is not None and self._list.damaged

    @property
    def builds(self) -> bool:
        """Whether names and rights cannot be followed until a running build has ended."""
        return self._building is not None and not self._building.done()

    @property
    def incomplete(self) -> bool:
        """Whether the blob of a record is lost.
        If so, each call of ``follow`` looks for it again."""
        return self._list is not None and bool(self._list.unread)

    async def follow(self, register: Register, *, continuous: bool) -> Followed:
        """Returns the names and rights in ``register``. ``continuous`` must be false on the first
        call after the node rejoins.

        Raises:
            NodeError: the list cannot be read now.
        """
        if not self._opened:
            file = await self._folder.open()
            self._list = self._list or (_IndexedList(file) if file else None)
            self._opened = True
        if self.builds:
            await self._build_once(register)
        self._checking = self._checking or self._tasks.spawn(self._check.run())
        known = self._list
        if known is not None and not known.damaged:
            try:
                moves = await self._moves(known, register, continuous)
                if moves is not None:
                    return await self._advance(known, register, moves)
            except ListUnreadable:
                if not self.damaged:
                    raise
        await self._build_once(register)
        known = self._list
        if known is None or known.position != register.position:
            raise ListUnreadable(BEING_BUILT)
        return await self._advance(known, register, {})

    async def _build_once(self, register: Register) -> None:
        """Builds a new index file for ``register``, or waits for the running build. The wait ends
        when the build has run for ``BUILD_WAIT_S``. Neither this timeout nor a cancellation stops
        the build. Raises ``ListUnreadable``."""
        now = self._env.clock.now()
        if self._building is None or self._building.done():
            self._building = self._tasks.spawn(self._build_or_report(register))
            self._build_began_at = now
        left_s = max(0.0, self._build_began_at + BUILD_WAIT_S - now)
        if not (await asyncio.wait([self._building], timeout=left_s))[0]:
            raise ListUnreadable(BEING_BUILT)
        if self._failure:
            raise ListUnreadable(self._failure)

    # ------------------------------------------------------------ following

    async def _moves(
        self, known: _IndexedList, register: Register, continuous: bool
    ) -> Moves | None:
        """Returns the tags that differ between ``known`` and ``register``, or ``None`` if the index
        must be rebuilt."""
        if known.position == register.position:
            return {}
        before = known.register
        if continuous and before is not None:
            try:
                tags = [
                    tag for tag in register.refs.keys_changed_since(before.refs) if _is_indexed(tag)
                ]
                if len(tags) > CHANGES_MAX:
                    return None
                return {
                    tag: (_oid(before.refs.get(tag)), _oid(register.refs.get(tag))) for tag in tags
                }
            except ListUnreadable:
                # Fall back to the history, which does not need the damaged row (it may have been
                # overwritten by now).
                pass

        if not known.position:
            return None
        try:
            return await self._moves_in_history(known.position, register)
        except HistorySkipped, JournalDamaged:
            return None

    async def _moves_in_history(self, at: Position, register: Register) -> Moves | None:
        goal = register.position
        lag_max = max(CHANGES_MAX, len(register.refs) // TAGS_PER_CHANGE)
        moves: Moves = {}
        while at != goal:
            left = goal.version - at.version
            if not 0 < left <= lag_max:
                return None
            entries = await self._storage.journal.history(
                ACCESS_REPOSITORY.key, at.version, min(left, HISTORY_PAGE)
            )
            if not entries:
                return None
            for change in (entry.change for entry in entries):
                if (
                    change.base != at
                    or change.kind is ChangeKind.DELETE
                    or len(moves) + change.update_count > lag_max
                ):
                    return None
                updates = (update for request in change.requests for update in request.updates)
                for update in updates:
                    if not _is_indexed(update.ref):
                        continue
                    if update.ref in moves:
                        old, _ = moves[update.ref]
                    else:
                        old = update.old if update.old.strip("0") else None
                    new = None if update.deletes else update.new
                    moves[update.ref] = old, new
                at = change.position
        return moves

    async def _advance(self, known: _IndexedList, register: Register, moves: Moves) -> Followed:
        refs = register.refs
        unread = known.unread
        if unread is None:
            indexed = AccessState(index=FrozenIndex(known.index))
            unread = set(map(RefName, indexed.names(Term.UNREADABLE)))
        retried: Moves = {
            tag: (oid, oid) for tag in unread - moves.keys() if (oid := _oid(refs.get(tag)))
        }
        moves = retried | moves

        held = {oid: known.blob(oid) for _, oid in moves.values() if oid}
        # The packs may no longer have a replaced blob (K11), so the index must.
        replaced = {oid for oid, _ in moves.values() if oid and oid not in held}
        held |= {oid: known.needed_blob(known.superseded, oid) for oid in replaced}
        wanted = {
            (tag, oid) for tag, pair in moves.items() for oid in pair if oid and not held[oid]
        }
        new, lost = await self._read(register, wanted)
        blobs = {**held, **new}

        before = {tag: blobs[oid] if oid else None for tag, (oid, _) in moves.items()}
        after = {tag: blobs[oid] if oid else None for tag, (_, oid) in moves.items()}
        terms = await _run(len(moves), _changes, before | dict.fromkeys(unread), after)
        # Such a tag had only this term, whatever its blob yields now.
        for term in map(unreadable_term, unread):
            if not terms.pop(term, False):
                terms[term] = False

        known.move_tags(moves, blobs)
        still_unread = {tag for tag in lost if after[tag] == b""}
        known.version = known.version.updated(terms)
        known.unread = still_unread
        known.position = register.position
        known.register = register
        if self._saving is None or self._saving.done():
            self._saving = self._tasks.spawn(self._save())
        blob_of = partial(known.needed_blob, known.superseded)
        entry_of = partial(known.entry, known.superseded)
        known.rights = known.rights.followed_by(
            StoredBlobs(refs, blob_of, {}), FrozenIndex(known.version), moves
        )
        return Followed(StoredEntries(refs, entry_of, {}), known.index, known.rights, after)

    async def _read(
        self, register: Register, tags: Collection[tuple[RefName, Oid]]
    ) -> tuple[dict[Oid, bytes], set[RefName]]:
        """Reads blobs from the packs. Also returns the records whose blobs are lost. A lost list
        entry is an error, or else its repository name would appear unused."""
        oids = {oid for _, oid in tags}
        blobs = await (await self._replicas.get(ACCESS_REPOSITORY.key)).read_blobs(register, oids)
        lost = {tag for tag, oid in tags if oid not in blobs}
        if lost:
            self._storage.damage_signs.add(register, f"records are missing: {min(lost)}")
        entries = [tag for tag in lost if key_of(tag)]
        if entries:
            raise ListUnreadable(f"the entry {min(entries)} is missing; ask another node")
        return {oid: blobs.get(oid, b"") for oid in oids}, lost

    async def _save(self) -> None:
        """Saves all pending changes.
        After a failure they stay in memory, and the next change triggers a retry."""
        while (known := self._list) is not None:
            is_saved = known.position == known.file.position and not known.references
            if is_saved or known.damaged:
                return
            await asyncio.sleep(SAVE_DELAY_S)
            terms = known.index.unsaved.copy()
            blobs = known.unsaved.copy()
            references = known.references
            known.references = Counter()
            position = known.position
            try:
                # After a crash, the index file is useless if it is ahead of the journal.
                await self._storage.journal.flush()
                await known.file.save(terms, blobs, references, position)
            except NodeError as error:
                known.references.update(references)
                log.warning("list index not saved", reason=str(error))
                return
            known.index.mark_saved(terms)
            known.unsaved = {
                oid: blob for oid, blob in known.unsaved.items() if oid in known.references
            }

    # ------------------------------------------------------------ building and checking

    async def _build_or_report(self, register: Register) -> None:
        began_at = self._env.clock.now()
        self._failure = ""
        log.info(
            "building the list index", version=register.position.version, refs=len(register.refs)
        )
        try:
            self._list = await self._build(register)
        except NodeError as error:
            self._failure = f"its index cannot be built: {error}"
            log.warning("list index not built", reason=str(error))
        else:
            log.info("list index built", seconds=round(self._env.clock.now() - began_at, 1))

    async def _build(self, register: Register) -> _IndexedList:
        file = await self._folder.create()
        refs = iter(register.refs.items())
        while (page := await _run(len(register.refs), _next_page, refs)) is not None:
            blobs, _ = await self._read(register, page.items())
            await file.save(
                await _run(len(page), _changes, {}, {tag: blobs[oid] for tag, oid in page.items()}),
                blobs,
                Counter(page.values()),
                None,
            )
        await self._storage.journal.flush()
        await file.save({}, {}, {}, register.position)
        self._opened = True
        return _IndexedList(file)

    async def _check_file(self) -> None:
        """A failed check sets the ``damaged`` flag."""
        if self._list is not None:
            await self._list.file.check()


async def _run[*Arguments, Result](
    tags: int, work: Callable[[*Arguments], Result], *arguments: *Arguments
) -> Result:
    return await asyncio.to_thread(work, *arguments) if tags > INLINE_MAX else work(*arguments)


def _is_indexed(tag: str) -> bool:
    return bool(key_of(tag)) or (stays_on_disk(tag) and is_access_tag(tag))


def _next_page(refs: Iterator[tuple[RefName, Ref]]) -> dict[RefName, Oid] | None:
    """Reads the next page of refs and returns its names and rights.
    Returns ``None`` when no refs are left."""
    page = list(islice(refs, BUILD_PAGE))
    return {tag: ref.oid for tag, ref in page if _is_indexed(tag)} if page else None


def _changes(
    before: Mapping[RefName, bytes | None], after: Mapping[RefName, bytes | None]
) -> Changes:
    """Returns the terms to add and remove when these tags change. Raises ``ListUnreadable``."""
    read = cache(_decoded)

    def entries(blobs: Mapping[RefName, bytes | None]) -> dict[RepoId, Entry]:
        keyed = ((key_of(tag), blob) for tag, blob in blobs.items() if blob is not None)
        return {key: read(blob) for key, blob in keyed if key}

    def rights(blobs: Mapping[RefName, bytes | None]) -> dict[RefName, bytes | None]:
        return {tag: blob for tag, blob in blobs.items() if is_access_tag(tag)}

    of_entries = changes_between(entries(before), entries(after))
    of_rights = term_changes(rights(before), rights(after))
    return of_entries | of_rights


def _decoded(blob: bytes) -> Entry:
    try:
        return decode_entry(blob)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise ListUnreadable(f"an entry cannot be decoded: {error}") from error


def _oid(ref: Ref | None) -> Oid | None:
    return None if ref is None else ref.oid
