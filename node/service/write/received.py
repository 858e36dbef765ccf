"""The objects of a push that moves no ref of its own, between their examination and their write."""

from collections.abc import Awaitable, Callable, Set

from node.common.ports.errors import PackRefused
from node.common.ports.objects import Quarantine
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.service.write.push_state import PushState, inline_bytes_of
from node.service.write.request import Staged


class Received:
    """The examined objects of a push that a write of metadata is to bring. That write may need
    several attempts, so the answers are remembered. Methods raise ``NodeError``."""

    def __init__(
        self, push: PushState, quarantine: Quarantine, stage: Callable[[], Awaitable[None]]
    ) -> None:
        self.quarantine = quarantine
        self._push = push
        self._stage = stage
        self._txn = push.request.txn
        self._is_staged = False
        self._forks: dict[tuple[Oid, Oid], Oid | None] = {}
        self._messages: dict[Oid, str] = {}

    @property
    def size_bytes(self) -> int:
        return sum(map(size_of, self.quarantine.packs))

    @property
    def commits(self) -> Set[Oid]:
        return {update.new for update in self._push.updates}

    async def fork_of(self, old: Oid, new: Oid) -> Oid | None:
        if (old, new) not in self._forks:
            self._forks[old, new] = await self.quarantine.fork(old, new)
        return self._forks[old, new]

    async def message_of(self, commit: Oid) -> str:
        if commit not in self._messages:
            self._messages[commit] = await self.quarantine.message(commit)
        return self._messages[commit]

    async def staged(self, register: Register) -> Staged:
        """Returns the packs for a write that has read this version. They are checked again if a
        garbage collection has begun since their last check (K3, L5)."""
        push = self._push
        if register.deleted_at_version != push.deleted_at_version:
            raise PackRefused("the repository was deleted meanwhile: push again")
        is_outdated = push.marked < register.marked or push.dropped < register.dropped
        if is_outdated or not self._is_staged:
            push.may_use_garbage |= is_outdated
            await self._stage()
            self._is_staged = True
        txn, self._txn = self._txn, None
        packs = self.quarantine.packs
        inline_bytes = inline_bytes_of(self.quarantine)
        return Staged(packs, inline_bytes, push.marked, push.dropped, txn, push.request.wait)
