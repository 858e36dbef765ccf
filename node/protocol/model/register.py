"""The register's value (refs, HEAD, packs, large files, locks, "deleted"), and its pure functions.

``refuses`` returns why a change is impossible, and ``applied`` returns the value after a change.
Both depend only on the value, so all voters at one base give the same answer. A change recovered in
Paxos phase 1 is thus valid on all voters or on none.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from node.protocol.model.change import (
    LFS,
    MAINTENANCE,
    REPLACED_MAX,
    Change,
    ChangeKind,
    Needs,
    PackRef,
    Request,
)
from node.protocol.model.ids import ORIGIN, Digest, NodeId, Position, RefName, RepoId, digest_of
from node.protocol.model.lfs import LOCKS_MAX, NO_FILES, NO_LOCKS, FileTable, LfsUpdate, Lock
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason
from node.protocol.model.refs import EMPTY, Draft, Ref, RefTable, value_of
from node.protocol.model.table import Table

DEFAULT_HEAD = RefName("refs/heads/main")

LABELED_ALREADY = "the repository has this label or a newer one"


@dataclass(frozen=True, slots=True)
class ListedPack:
    """A pack of the repository, and the version of the last change that added it (K1)."""

    pack: PackRef
    version: int

    def __str__(self) -> str:
        pack = self.pack
        return (
            f"{pack.sha256} {pack.size_bytes} {pack.index_sha256} "
            f"{pack.index_size_bytes} {self.version}"
        )


NO_PACKS = Table[str, ListedPack]()


@dataclass(frozen=True, slots=True)
class Register:
    """The committed value of one repository at ``position``."""

    repository: RepoId
    voters: VoterSet
    """The voters set by the last handover or by the creation.
    If the repository was never created, its initial voters."""
    position: Position = ORIGIN
    exists: bool = False
    name: str = ""
    head: RefName = DEFAULT_HEAD
    refs: RefTable = field(default_factory=lambda: EMPTY)
    deleted_at_version: int = 0
    """The version of the last deletion.
    The packs of all changes up to that version are gone, and are not needed."""
    packs: Table[str, ListedPack] = field(default_factory=lambda: NO_PACKS)
    """The packs, by name. They hold every object that is reachable from the refs."""
    marked: int = 0
    """The version of the last ``MARK`` change.
    Packs added before that version are waiting for garbage collection (K3)."""
    files: FileTable = field(default_factory=lambda: NO_FILES)
    """The repository's large files, by name (L3)."""
    dropped: int = 0
    """The version of the last change that dropped large files (L5)."""
    locks: Table[str, Lock] = field(default_factory=lambda: NO_LOCKS)
    """The Git LFS locks, by path."""
    labeled: int = 0
    """The version of the repository list that last changed this repository's name or state.
    It survives a deletion (N5)."""
    chosen_format: ObjectFormat | None = None
    """The object format, as set by the creation or else by the first pack.
    A SHA-1 pack leaves this field ``None``."""

    @property
    def object_format(self) -> ObjectFormat:
        return self.chosen_format or ObjectFormat.SHA1

    @property
    def takes_any_format(self) -> bool:
        """Whether the object format is undecided, so that the first push will determine it."""
        return self.chosen_format is None and not (self.packs.count or self.refs.count)

    @property
    def value(self) -> Digest:
        """A digest of the register's content. It does not cover the position (K6)."""
        facts = (
            f"{self.exists} {self.name} {self.head} {self.deleted_at_version} {self.refs.sum:x} "
            f"{self.packs.sum:x}"
        )
        if self.files.count or self.dropped or self.locks.count:
            facts += f" lfs {self.files.sum:x} {self.dropped} {self.locks.sum:x}"
        if self.labeled:
            facts += f" labeled {self.labeled}"
        if self.chosen_format:
            facts += f" format {self.chosen_format.value}"
        if self.marked:
            facts += f" {self.marked}"
        return digest_of("gitquorum-value-v1", self.repository, self.voters.digest, facts)

    @property
    def pack_bytes(self) -> int:
        return sum(each.pack.size_bytes for each in self.packs.values())

    @property
    def marked_packs(self) -> tuple[str, ...]:
        """The sorted names of the packs that are waiting for the garbage collection (K3)."""
        if not self.marked:
            return ()
        names = (name for name, each in self.packs.items() if each.version < self.marked)
        return tuple(sorted(names))

    def needs(self, since: int) -> Needs:
        """The packs that were added after version ``since``, oldest first."""
        newer = sorted(
            (each for each in self.packs.values() if each.version > since),
            key=lambda each: each.version,
        )
        return Needs(self.repository, self.position, tuple(each.pack for each in newer))

    def applied(self, change: Change) -> Register:
        """Return the register that results from ``change``.
        The change's base must equal ``self.position``."""
        if change.base != self.position:
            raise ValueError(
                f"cannot apply a change based on {change.base}: "
                f"{self.repository} is at {self.position}"
            )
        return self._after(change, change.position)

    def value_after(self, change: Change) -> Digest:
        """Return the value's digest after ``change``, which ``change.value`` must equal (K6)."""
        return self._after(change, self.position).value

    def _after(self, change: Change, at: Position) -> Register:
        version = change.base.version + 1
        if change.kind is ChangeKind.CREATE:
            assert change.voters is not None
            head = change.requests[0].head or DEFAULT_HEAD
            return Register(
                repository=self.repository,
                voters=change.voters,
                position=at,
                exists=True,
                name=change.name,
                head=head,
                refs=self.refs,  # it is empty, but may be a table that stays on disk (N7)
                deleted_at_version=self.deleted_at_version,
                labeled=self.labeled,
                chosen_format=change.chosen_format,
            )
        if change.kind is ChangeKind.DELETE:
            return Register(
                repository=self.repository,
                voters=self.voters,
                position=at,
                exists=False,
                name=self.name,
                head=self.head,
                refs=EMPTY,
                deleted_at_version=version,
                labeled=self.labeled,
                chosen_format=self.chosen_format,
            )
        if handover := change.requests[0].handover:
            return replace(self, position=at, voters=handover.new)
        if label := change.requests[0].label:
            return replace(self, position=at, labeled=label.version)
        if change.kind is ChangeKind.MARK:
            return replace(self, position=at, marked=version)
        if change.kind in LFS:
            updates = [request.lfs for request in change.requests if request.lfs]
            return self._after_lfs(updates, at, version)
        return self._after_push(change, at, version)

    def _after_push(self, change: Change, at: Position, version: int) -> Register:
        """Applies the refs and packs of a push, a repack or a sweep."""
        head = self.head
        refs: dict[RefName, Ref | None] = {}
        packs: dict[str, ListedPack | None] = {}
        for request in change.requests:
            head = request.head or head
            for update in request.updates:
                refs[update.ref] = value_of(update)
            for name in request.replaces:
                packs[name] = None
            for pack in request.packs:
                packs[pack.name] = ListedPack(pack, version)

        return Register(
            repository=self.repository,
            voters=self.voters,
            position=at,
            exists=self.exists,
            name=self.name,
            head=head,
            refs=self.refs.changed(refs),
            deleted_at_version=self.deleted_at_version,
            packs=self.packs.changed(packs),
            marked=self.marked,
            files=self.files,
            dropped=self.dropped,
            locks=self.locks,
            labeled=self.labeled,
            chosen_format=self.chosen_format or change.chosen_format,
        )

    def _after_lfs(self, updates: list[LfsUpdate], at: Position, version: int) -> Register:
        files = self.files.changed(
            {name: new for update in updates for name, new in update.files_after(version).items()}
        )
        dropped = version if updates[0].drops else self.dropped
        locks = self.locks.changed(updates[0].locks_after())
        return replace(self, position=at, files=files, dropped=dropped, locks=locks)

    def refuses(self, change: Change) -> str | None:
        """Why ``change`` cannot be applied to this value, or ``None``.
        A voter checks this before it votes yes (V2)."""
        if change.kind is ChangeKind.CREATE:
            if self.exists:
                return Reason.REPOSITORY_EXISTS.sentence(self.name)
            known = self.position.version > 0
            if known and change.voters != self.voters:
                return "a creation never changes the voter set"
            return None
        if handover := change.requests[0].handover:
            return handover.objection(self.voters)
        label = change.requests[0].label
        if label and self.position.version:
            return None if label.version > self.labeled else LABELED_ALREADY
        if not self.exists:
            return Reason.REPOSITORY_ABSENT.sentence()
        reason = self.refuses_packs(change.packs)
        if reason:
            return reason
        if lfs := change.requests[0].lfs:
            return self._refuses_lfs(lfs)
        if change.kind in MAINTENANCE:
            return self._refuses_maintenance(change.kind, change.requests[0])

        draft = Draft(self.refs, self.head)
        for request in change.requests:
            is_outdated = request.marked != self.marked or request.dropped != self.dropped
            if is_outdated and (request.updates or request.packs):
                return Reason.GC_BEGAN.sentence()
            for update in request.updates:
                reason = draft.refuses(update)
                if reason:
                    return f"{update.ref}: {reason}"
                draft.apply(update)
            reason = draft.refuses_head(request.head)
            if reason:
                return reason
            draft.point_head(request.head)
        return None

    def refuses_packs(self, packs: Sequence[PackRef]) -> str | None:
        """Returns why the packs cannot be added together, or ``None``.
        All packs of a repository have one object format."""
        own = packs[0].object_format if packs and self.takes_any_format else self.object_format
        for pack in packs:
            if pack.object_format is not own:
                return other_format(own, pack.object_format)
        return None

    def refuses_format(self, request: Request) -> str | None:
        """Returns why a push has the wrong object format, or ``None``. A lagging node may have
        checked the push before learning that the repository's format was decided."""
        if request.packs:
            return self.refuses_packs(request.packs)
        formats = (update.object_format for update in request.updates if not update.deletes)
        pushed = next(formats, self.object_format)
        return None if pushed is self.object_format else other_format(self.object_format, pushed)

    def _refuses_lfs(self, update: LfsUpdate) -> str | None:
        if update.locks:
            if update.locks.path in self.locks:
                return "it is locked already"
            if len(self.locks) >= LOCKS_MAX:
                return f"the repository has {LOCKS_MAX:,} locks: unlock some"
            return None
        if update.unlocks:
            is_held = self.locks.get(update.unlocks.path) == update.unlocks
            return None if is_held else "there is no such lock"
        if not update.drops:
            return None
        if any(each.version > update.searched for each in self.packs.values()):
            return "a pack was added that was not searched for pointers"
        for name in update.drops:
            if name not in self.files or self.files[name].version > update.searched:
                return "a file was added or removed since the search for pointers"
        return None

    def _refuses_maintenance(self, kind: ChangeKind, request: Request) -> str | None:
        if request.marked != self.marked:
            return Reason.GC_BEGAN.sentence()
        if kind is ChangeKind.MARK:
            if not self.deleted_at_version < request.keeps_from <= self.position.version:
                return f"{request.keeps_from} is not a version of this repository"
            if len(self.packs) > REPLACED_MAX:
                return f"it has more than {REPLACED_MAX} packs: wait for a repack"
            return None
        if kind is ChangeKind.SWEEP:
            unchanged = request.replaces == self.marked_packs
            return None if unchanged else "the packs that wait for the sweep have changed"
        gone = [name for name in request.replaces if name not in self.packs]
        if gone:
            return f"{gone[0]} is no longer a pack of this repository"
        waiting = [name for name in request.replaces if self.packs[name].version < self.marked]
        return f"{waiting[0]} waits for the sweep" if waiting else None

    def __repr__(self) -> str:
        return (
            f"<Register {self.repository} {self.position} {'exists' if self.exists else 'absent'} "
            f"{len(self.refs)} refs>"
        )


def other_format(own: ObjectFormat, pushed: ObjectFormat) -> str:
    """Returns the error message for a push in the wrong object format."""
    return (
        f"the repository has the object format {own.value}, and this push has {pushed.value}; "
        "push to a new repository instead: "
        f"gitquorum repo create --object-format {pushed.value} OWNER/NAME"
    )


def preferred(repository: RepoId, voters: VoterSet, alive: Iterable[NodeId]) -> NodeId | None:
    """Return the preferred writer, which is the first live voter by rendezvous hash (C7).
    Safety never depends on it."""
    candidates = set(alive).intersection(voters.nodes)
    return min(candidates, key=lambda node: digest_of(repository, node), default=None)
