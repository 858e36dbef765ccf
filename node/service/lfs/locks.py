"""Serves Git LFS locks. Locks are part of a repository's replicated state, so only one of two
concurrent requests succeeds."""

from dataclasses import dataclass
from functools import partial

from node.cluster.replica.parts import Environment
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import RefName
from node.protocol.model.lfs import LfsUpdate, Lock
from node.protocol.model.lock_paths import other_spelling
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import (
    AccessRefused,
    Credential,
    Decision,
    Right,
    Ruling,
    Who,
    holder_of_locks,
    owns_lock,
)
from node.service.access.authorizer import Access
from node.service.read.contents import RepositoryContents
from node.service.read.paths import file_at
from node.service.read.reads import Consistency, Reads
from node.service.write.request import WriteRequest, new_header
from node.service.write.writes import Writes

SPELLINGS_MAX = 8
"""How many other spellings of one path may be locked."""


@dataclass(frozen=True, slots=True)
class LockService:
    env: Environment
    reads: Reads
    writes: Writes
    access: Access
    contents: RepositoryContents

    async def lock(
        self, name: RepositoryName, path: str, *, by: Credential, branch: str = ""
    ) -> tuple[Outcome, Lock | None]:
        """Locks a path. Returns the outcome with the new lock, or REJECTED with the conflicting
        lock. A lock on another spelling conflicts, unless the default branch or the ref ``branch``
        has both files (L10)."""
        distinct = frozenset[str]()
        while True:
            outcome, lock = await self._submit_lock(name, path, by, distinct)
            if outcome.kind is not OutcomeKind.REJECTED:
                return outcome, lock
            register = await self.reads.read(name, Consistency.LINEARIZABLE)
            other = other_spelling(path, register.locks, distinct)
            if other is None or path in register.locks:
                return outcome, register.locks.get(path)
            has_room = len(distinct) < SPELLINGS_MAX
            if not (has_room and await self._has_both(register, branch, path, other)):
                return outcome, register.locks[other]
            distinct |= {other}

    async def _submit_lock(
        self, name: RepositoryName, path: str, by: Credential, distinct: frozenset[str]
    ) -> tuple[Outcome, Lock]:
        admit = partial(self._admit, by, Right.WRITE, name)
        who = await admit()
        txn = self.env.entropy.txn_id()
        at_ms = self.env.clock.wall_ms()
        lock = Lock(txn, path, holder_of_locks(who), at_ms)
        request = Request(txn, who.name, self.env.config.me, at_ms, lfs=LfsUpdate(locks=lock))
        write = WriteRequest(ChangeKind.LOCK, name, request, admit, distinct_paths=distinct)
        return await self.writes.submit(write), lock

    async def restore(self, name: RepositoryName, lock: Lock, *, by: Credential) -> Outcome:
        """Puts back a lock from a backup, with its holder and time. It needs a cluster admin.
        Returns REJECTED if the path is locked."""
        admit = partial(self.access.require, by, Right.ADMIN)
        who = await admit()
        register = await self.reads.read(name, Consistency.LINEARIZABLE)
        request = Request(*new_header(self.env, who.name), lfs=LfsUpdate(locks=lock))
        distinct = frozenset[str]()
        while other := other_spelling(lock.path, register.locks, distinct):
            distinct |= {other}
        write = WriteRequest(ChangeKind.LOCK, name, request, admit, distinct_paths=distinct)
        return await self.writes.submit(write)

    async def _has_both(self, register: Register, branch: str, path: str, other: str) -> bool:
        refs = {register.head}
        if branch.startswith("refs/heads/"):
            refs.add(RefName(branch))
        for commit in {register.refs[ref].oid for ref in refs if ref in register.refs}:
            find = partial(file_at, self.contents, register, commit)
            if await find(path) and await find(other):
                return True
        return False

    async def unlock(
        self, name: RepositoryName, lock: Lock, *, by: Credential, force: bool
    ) -> Outcome:
        """Removes a lock. Removing another user's lock needs ``force`` and ``ADMIN``.
        Returns REJECTED if the lock is gone."""
        who = await self.access.require(by, Right.WRITE, name.key)
        own = owns_lock(self.access.state, who, lock.holder)
        if not own and not force:
            reason = (
                f"{self.holder_of(lock)} has locked {lock.path}: ask them, "
                "or an admin can use --force"
            )
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
        admit = partial(self._admit, by, Right.WRITE if own else Right.ADMIN, name)
        await admit()
        request = Request(*new_header(self.env, who.name), lfs=LfsUpdate(unlocks=lock))
        return await self.writes.submit(WriteRequest(ChangeKind.LOCK, name, request, admit))

    def holder_of(self, lock: Lock) -> str:
        """Returns the name to show for a lock's holder, whose account may have been renamed."""
        return self.access.state.present_owner(lock.holder)

    async def _admit(self, by: Credential, right: Right, name: RepositoryName) -> Who:
        who = await self.access.require(by, right, name.key)
        if who.refs:
            reason = (
                "locks apply to all branches, "
                f"and the {who.noun} {who.name} is limited to some refs: use another one"
            )
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
        return who
