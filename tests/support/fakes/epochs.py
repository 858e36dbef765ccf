"""Implements ``ports.Epochs`` for ``MemoryJournal``. The state survives a node's crash.
``next_start`` simulates a restart."""

import sys
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.messages import Enrolment, HeldRecord
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord, MemberState
from node.protocol.recovery.founding import merge_founders
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged

Rows = Callable[[], Iterable[tuple[RepoId, AcceptorRecord, VoterSet | None, bool]]]
"""Yields (key, record, voters, is_set_aside) for each repository, by key.
``voters`` is ``None`` if it was never created."""


class MemoryEpochs:
    """Stores epochs in memory.
    Each write awaits ``turn()``, which lets other tasks run and may raise an injected error."""

    def __init__(
        self,
        journal: str,
        rows: Rows,
        turn: Callable[[], Awaitable[None]],
        drop: Callable[[RepoId], None],
        reset_feed: Callable[[], None],
    ) -> None:
        self.epoch = JournalEpoch(FIRST, journal, 1, f"{journal}, start 1", 0)
        self.member_record = MemberRecord(MemberState.NEW)
        self.seen: Mapping[NodeId, JournalEpoch] = {}
        self._enrolled: dict[NodeId, tuple[int, str]] = {}
        self.unrestored: set[RepoId] = set()
        self._rows = rows
        self._turn = turn
        self._drop = drop
        self._reset_feed = reset_feed

    def copy_to(self, other: MemoryEpochs) -> None:
        other.epoch = self.epoch
        other.member_record = self.member_record
        other.seen = dict(self.seen)
        other._enrolled = dict(self._enrolled)
        other.unrestored = set(self.unrestored)

    def next_start(self) -> None:
        """Simulates a new process opening the journal."""
        boot = self.epoch.boot + 1
        self.epoch = replace(
            self.epoch,
            boot=boot,
            boot_id=f"{self.epoch.journal}, start {boot}",
            writes_at_boot=self.epoch.writes,
        )

    def count(self) -> None:
        """Counts a write of an acceptor record."""
        self.epoch = replace(self.epoch, writes=self.epoch.writes + 1)

    @property
    def incarnations(self) -> Incarnations:
        return merged(
            tuple((node, incarnation) for node, (incarnation, _) in self._enrolled.items())
        )

    async def found(self, founders: Sequence[str], at_ms: int) -> None:
        await self._turn()
        self.member_record = MemberRecord(
            MemberState.MEMBER,
            merge_founders(self.member_record.founders, founders),
            since_ms=at_ms,
            tried=self.member_record.tried,
        )

    async def add_founders(self, founders: Sequence[str]) -> None:
        await self._turn()
        self.member_record = replace(
            self.member_record, founders=merge_founders(self.member_record.founders, founders)
        )

    async def mark_rejoining(self, reason: str, at_ms: int) -> None:
        await self._turn()
        if self.member_record.state is not MemberState.REJOINING:
            self.member_record = replace(
                self.member_record, state=MemberState.REJOINING, reason=reason, since_ms=at_ms
            )

    async def keep_attempt(self, incarnation: int) -> None:
        await self._turn()
        self.member_record = replace(
            self.member_record, tried=max(self.member_record.tried, incarnation)
        )

    async def clear_rejoining(
        self, incarnation: int, incarnations: Incarnations, at_ms: int
    ) -> None:
        await self._turn()
        for node, number in incarnations:
            if number > self._enrolled.get(node, (FIRST, ""))[0]:
                self._enrolled[node] = (number, "")
        named = self.member_record.founders
        self.member_record = MemberRecord(
            MemberState.MEMBER, named, since_ms=at_ms, tried=self.member_record.tried
        )
        self.epoch = replace(self.epoch, incarnation=incarnation)
        self._reset_feed()

    async def enrol(self, node: NodeId, incarnation: int, epoch: str) -> Enrolment:
        await self._turn()
        known = self._enrolled.get(node, (FIRST, ""))
        if incarnation > known[0]:
            known = self._enrolled[node] = (incarnation, epoch)
            # A grant counts as a write, so that peers can detect a rollback of the grant.
            self.count()
        return Enrolment(incarnation > FIRST and known == (incarnation, epoch), known[0])

    async def forget(self, repository: RepoId) -> None:
        await self._turn()
        self._drop(repository)

    async def keep_seen(
        self, seen: Mapping[NodeId, JournalEpoch], *, unhurried: bool = False
    ) -> None:
        await self._turn()
        self.seen = {**self.seen, **seen}

    async def set_unrestored(self, repositories: Collection[RepoId]) -> None:
        await self._turn()
        self.unrestored.clear()
        self.unrestored.update(repositories)

    async def add_unrestored(self, repositories: Collection[RepoId]) -> None:
        await self._turn()
        self.unrestored.update(repositories)

    def unrestored_page(self, after: str, limit: int) -> Sequence[RepoId]:
        return sorted(each for each in self.unrestored if each > after)[:limit]

    async def mark_restored(self, *repositories: RepoId) -> None:
        await self._turn()
        self.unrestored.difference_update(repositories)

    async def records_of(
        self, repositories: Sequence[RepoId], members: VoterSet
    ) -> Mapping[RepoId, HeldRecord | None]:
        held = {
            record.repository: record
            for record in (await self.records("", sys.maxsize, members))[0]
        }
        return {repository: held.get(repository) for repository in repositories}

    async def records(
        self, after: str, limit: int, members: VoterSet
    ) -> tuple[Sequence[HeldRecord], bool]:
        await self._turn()
        page = [
            HeldRecord(
                repository,
                voters or members,
                record.promised,
                record.accepted,
                record.committed,
                set_aside,
            )
            for repository, record, voters, set_aside in self._rows()
            if repository > after
        ]
        return page[:limit], len(page) > limit
