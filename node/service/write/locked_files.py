"""Refuses the ref updates that change a file which another account has locked (L11).

An update may always give a locked file a version that the branch lacks and that comes from the
default branch, or from a push of the lock's holder. Any other change is refused on the default
branch, in the merge of a pull request, and on a branch that the holder has pushed to.

On the remaining refs, only the push's new commits count. So a branch can take in another one, or
be rebased, whatever the locked files are like there.

A node that lags may have missed a lock, so the push names the locks that the node knew, and the
coordinator compares them. If other accounts hold locks, the check also depends on the refs and on
history, so the node catches up first.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import cache

from node.cluster.replica.history import PAGE_MAX, HistoryReader
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import HistorySkipped, PackRefused
from node.common.ports.objects import EMPTY_PACK, FileVersion, ObjectStore, Quarantine
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId, TxnId
from node.protocol.model.judged_locks import slot_of
from node.protocol.model.lfs import Lock
from node.protocol.model.lock_paths import folded
from node.protocol.model.names import RepositoryName
from node.protocol.model.proposal_refs import PULL_REF_PREFIX
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.rules import Right, Who, client_of, owns_lock
from node.records.pulls import notes
from node.service.access.authorizer import Access
from node.service.write.command import Refusals
from node.service.write.revalidation import Revalidation

REFS_MAX = 500
"""The maximum number of refs in one push for which git compares files."""
CHANGES_MAX = 10_000
"""How far back history is searched for the pushes of a lock's holder."""

_BRANCHES = "refs/heads/"
_CHECKED = (_BRANCHES, "refs/tags/")
_TOO_MANY = f"more than {REFS_MAX} refs in one push while files are locked, push it again"


@dataclass(frozen=True, slots=True)
class LockedFiles:
    """Enforces the locks of this node's repositories."""

    store: ObjectStore
    replicas: Replicas
    access: Access
    history: HistoryReader

    async def refusals(
        self,
        repository: RepoId,
        actor: str,
        updates: Sequence[RefUpdate],
        quarantine: Quarantine,
        revalidation: Revalidation,
        *,
        merged: RefName | None = None,
        outpost: RepoId | None = None,
    ) -> Refusals:
        """Judges the actor's updates. ``merged`` is the base of the pull request that they merge,
        and ``outpost`` is where they were pushed first. Raises ``NodeError``."""
        home = self.access.state.lists.home_id(repository)
        moves = [each for each in updates if may_change_files(each)]
        if not (moves and self._other_holders(actor, (await self._register(home)).locks)):
            return {}

        await revalidation.confirm()
        check = await self._check(repository, actor, quarantine, merged, outpost)
        return await check.refusals(moves) if check else {}

    async def changed_slots(
        self, repository: RepoId, updates: Sequence[RefUpdate], quarantine: Quarantine
    ) -> set[int] | None:
        """Returns the slots of all paths on which a lock could refuse one of the updates, or
        ``None`` if git cannot list them. Raises ``NodeError``."""
        moves = [each for each in updates if may_change_files(each)]
        compared = [(old, each.new) for each in moves if (old := _old_tip(each))]
        if len(compared) > REFS_MAX:
            return None
        new_tips = [each.new for each in moves if not _old_tip(each)]
        published = await asyncio.to_thread(_published, await self._register(repository))
        slots = set[int]()

        def note(path: str) -> bool:
            slots.add(slot_of(path))
            return False

        try:
            await quarantine.versions_between(new_tips, published, note)
            for old, new in compared:
                await quarantine.differences(old, new, note)
        except PackRefused:
            return None
        return slots

    async def merge_refusal(
        self, register: Register, actor: str, base: RefName, head: Oid, forks: Sequence[Oid]
    ) -> str:
        """Predicts why the actor's merge of ``head`` into ``base`` will be refused, if it will.
        ``forks`` are their merge bases. Raises ``NodeError``."""
        if not register.locks:
            return ""
        replica = await self.replicas.get(register.repository)

        async def write_out() -> None:
            await replica.write_out_objects()

        quarantine = await self.store.receive(
            RepositoryName.parse(register.name),
            TxnId(""),
            EMPTY_PACK,
            write_out=write_out,
            object_format=register.object_format,
            client=client_of(actor),
        )
        async with quarantine:
            check = await self._check(register.repository, actor, quarantine, base, None)
            update = RefUpdate(base, register.refs[base].oid, head)
            lock = await check.violated_by(update, forks) if check else None
        return self.reason(lock) if lock else ""

    async def _check(
        self,
        repository: RepoId,
        actor: str,
        quarantine: Quarantine,
        merged: RefName | None,
        outpost: RepoId | None,
    ) -> _Check | None:
        """Returns ``None`` if no other account holds a lock."""
        home = self.access.state.lists.home_id(repository)
        locks = (await self._register(home)).locks
        others = self._other_holders(actor, locks)
        if not others:
            return None

        register = await self._register(repository)
        ends = [await self._register(each) for each in {repository, home, outpost or home}]
        paths = await asyncio.to_thread(_LockedPaths, locks, others)
        published = await asyncio.to_thread(_published, register)
        return _Check(self, register, ends, paths, published, quarantine, merged)

    def _other_holders(self, actor: str, locks: Mapping[str, Lock]) -> set[str]:
        holders = {lock.holder for lock in locks.values()}
        return {each for each in holders if not self.owns(actor, each)}

    async def _register(self, repository: RepoId) -> Register:
        return (await self.replicas.get(repository)).register

    def owns(self, actor: str, holder: str) -> bool:
        return owns_lock(self.access.state, Who(actor, Right.WRITE), holder)

    async def pushes_of(self, holder: str, ends: Sequence[Register]) -> list[RefUpdate]:
        """Returns the holder's recent updates of branches and proposals."""
        owns = cache(self.owns)
        updates = list[RefUpdate]()
        for register in ends:
            versions = range(register.deleted_at_version + 1, register.position.version + 1)
            entries = self.history.backward(register, versions[-CHANGES_MAX:], PAGE_MAX)
            with suppress(HistorySkipped):
                async with aclosing(entries):
                    async for entry in entries:
                        for request in entry.change.requests:
                            if owns(request.actor, holder):
                                updates += notes.moves(request)
        heads = _BRANCHES, PULL_REF_PREFIX
        return [each for each in updates if each.ref.startswith(heads) and not each.deletes]

    def reason(self, lock: Lock) -> str:
        holder = self.access.state.present_owner(lock.holder)
        return (
            f"{holder} has locked {lock.path}: undo the change of that file, "
            "or ask them or an admin to unlock it"
        )


class _LockedPaths:
    """Finds the lock of another holder on a path, also if it has another spelling (L10)."""

    def __init__(self, locks: Mapping[str, Lock], others: Collection[str]) -> None:
        self._locks = locks
        self._others = others
        self._by_folded = {
            folded(lock.path): lock for lock in locks.values() if lock.holder in others
        }

    def lock_on(self, path: str) -> Lock | None:
        lock = self._locks.get(path) or self._by_folded.get(folded(path))
        return lock if lock and lock.holder in self._others else None

    def has(self, path: str) -> bool:
        return self.lock_on(path) is not None


class _Check:
    """The check of one push."""

    def __init__(
        self,
        service: LockedFiles,
        register: Register,
        ends: Sequence[Register],
        paths: _LockedPaths,
        published: Collection[Oid],
        quarantine: Quarantine,
        merged: RefName | None,
    ) -> None:
        self._service = service
        self._register = register
        self._ends = ends
        self._paths = paths
        self._published = published
        self._quarantine = quarantine
        self._merged = merged
        head = register.refs.get(register.head)
        self._default = head.oid if head else None
        self._pushes: dict[str, list[RefUpdate]] = {}

    async def refusals(self, updates: Sequence[RefUpdate]) -> Refusals:
        # One process usually clears all tags and new branches, however many they are.
        if not await self._in_new_commits([each.new for each in updates if not _old_tip(each)]):
            updates = [each for each in updates if _old_tip(each)]

        refusals = {update.ref: _TOO_MANY for update in updates[REFS_MAX:]}
        for update in updates[:REFS_MAX]:
            try:
                lock = await self.violated_by(update)
            except PackRefused:
                current = self._register.refs.get(update.ref)
                if update.old == (current.oid if current else ZERO_OID):
                    raise
                # The client has named an old value that the repository does not have.
                refusals[update.ref] = Reason.REF_MOVED.sentence()
            else:
                if lock:
                    refusals[update.ref] = self._service.reason(lock)
        return refusals

    async def violated_by(self, update: RefUpdate, forks: Sequence[Oid] = ()) -> Lock | None:
        """With ``forks``, the update stands for a merge, so only changes since them count."""
        old = _old_tip(update)
        if old:
            changed = await self._differences(old, update.new)
        else:
            changed = await self._new_changes(update)
        for fork in forks:
            if changed:
                changed &= await self._differences(fork, update.new)
        if changed and old and self._default:
            changed -= await self._versions([self._default], [old])

        base = old or self._default
        for holder, versions in (await self._by_holder(changed, base)).items():
            pushes = await self._pushes_of(holder)
            tips = {each.new for each in pushes}
            versions -= await self._versions(tips, [base] if base else [])
            guarded = {self._register.head, self._merged, *(each.ref for each in pushes)}
            if versions and update.ref not in guarded:
                versions &= await self._new_changes(update)
            if versions:
                return self._paths.lock_on(min(versions).path)
        return None

    async def _new_changes(self, update: RefUpdate) -> set[FileVersion]:
        """Returns the locked files that new commits change, unless they end up as they are on the
        default branch."""
        touched = await self._in_new_commits([update.new])
        if not touched:
            return set()
        return touched & await self._differences(self._default, update.new)

    async def _by_holder(
        self, versions: Collection[FileVersion], base: Oid | None
    ) -> dict[str, set[FileVersion]]:
        found = defaultdict[str, set[FileVersion]](set)
        for version in versions:
            lock = self._paths.lock_on(version.path)
            assert lock is not None, "git's output is filtered by the same locks"
            may_differ = lock.path != version.path
            if not (may_differ and base and await self._quarantine.has_file(base, lock.path)):
                found[lock.holder].add(version)
        return found

    async def _pushes_of(self, holder: str) -> list[RefUpdate]:
        if holder not in self._pushes:
            self._pushes[holder] = await self._service.pushes_of(holder, self._ends)
        return self._pushes[holder]

    async def _in_new_commits(self, tips: Collection[Oid]) -> set[FileVersion]:
        return await self._versions(tips, self._published)

    async def _versions(self, tips: Collection[Oid], known: Collection[Oid]) -> set[FileVersion]:
        return await self._quarantine.versions_between(tips, known, self._paths.has)

    async def _differences(self, old: Oid | None, new: Oid) -> set[FileVersion]:
        return await self._quarantine.differences(old, new, self._paths.has)


def may_change_files(update: RefUpdate) -> bool:
    """Whether locks apply to the update."""
    return update.ref.startswith(_CHECKED) and not update.deletes and update.old != update.new


def _old_tip(update: RefUpdate) -> Oid | None:
    """Returns the commit from which a branch moves. A tag may point to any kind of object."""
    is_moved_branch = update.ref.startswith(_BRANCHES) and update.old != ZERO_OID
    return update.old if is_moved_branch else None


def _published(register: Register) -> set[Oid]:
    return {ref.oid for name, ref in register.refs.items() if name.startswith(_CHECKED)}
