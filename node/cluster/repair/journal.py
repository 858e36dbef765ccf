"""Repairs one repository's rows in the journal (R3).

A committed change is downloaded from any voter, and verified against the digest in the next change
or in the acceptor record. A certificate is verified by its signatures. Refs and value are rebuilt
from history.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, replace

from node.cluster.repair.backfill import fill
from node.cluster.repair.replica_check import ReplicaChecker
from node.cluster.repair.sources import (
    HISTORY_PAGE,
    Unrepaired,
    history_sources,
    history_up_to,
    matches,
    sources,
    voters_at,
)
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.ports.errors import (
    DamagedPart,
    JournalDamaged,
    TransportError,
)
from node.protocol.messages import (
    Download,
    HistoryEntry,
    InlinePack,
)
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused, leading_to

TRIES = 3
"""The number of attempts to rebuild the register.
An attempt fails if history grows during the rebuild."""


@dataclass(frozen=True, slots=True)
class JournalRepair:
    """Repairs the damage that a check of the journal has found."""

    env: Environment
    storage: Storage
    cluster: ClusterView
    checker: ReplicaChecker

    async def run(self, repository: RepoId, actions: list[str]) -> None:
        """Repairs history first, because everything else is verified against it."""
        integrity = self.storage.journal.integrity
        await integrity.reindex()  # with a damaged index, rows seem to be missing
        damages = await self.checker.damages(repository)
        parts = {damage.part for damage in damages}
        in_history = (DamagedPart.HISTORY, DamagedPart.CERTIFICATE)
        versions = {damage.version for damage in damages if damage.part in in_history}
        await self._repair_history(repository, versions, actions)
        if parts & {DamagedPart.VALUE, DamagedPart.REFS}:
            await self._fill(repository)
            for _ in range(TRIES):
                register = await self._value(repository)
                if await integrity.repair_value(register):
                    break
            actions.append("state and refs rebuilt from history")
        if DamagedPart.INDEX in parts:
            await integrity.repair_index(repository)
            actions.append("indexes rebuilt from history")
        if DamagedPart.PACK in parts:
            await self._repair_small(repository, actions)
        if not parts:
            actions.append("indexes rebuilt")

    async def _fill(self, repository: RepoId) -> None:
        """Backfills the history that a snapshot skipped, because rebuilding the register requires
        the full history."""
        try:
            await fill(self.env, self.storage, self.cluster, repository, known={})
        except HistoryRefused as error:
            raise Unrepaired(str(error)) from error

    async def _repair_history(
        self, repository: RepoId, versions: set[int], actions: list[str]
    ) -> None:
        """Repairs history, newest first.
        Adjacent versions are fetched together, as one damaged block affects hundreds (K7)."""
        left = sorted(versions)
        while left:
            newest_first = reversed(left[-HISTORY_PAGE:])
            adjacent = sum(version == left[-1] - back for back, version in enumerate(newest_first))
            last = await self._proved(repository, left[-1])
            entries = await self._entries(repository, last, adjacent)
            await asyncio.gather(
                *map(self.storage.journal.integrity.repair_history, reversed(entries))
            )
            if len(entries) == 1:
                which = f"version {left[-1]}"
            else:
                which = f"versions {left[-len(entries)]} to {left[-1]}"
            actions.append(f"{which} of the history downloaded")
            del left[-len(entries) :]

    async def _entries(self, repository: RepoId, last: Position, count: int) -> list[HistoryEntry]:
        """Fetches up to ``count`` committed changes from a peer, ending at position ``last``."""
        in_force = await voters_at(self.storage.journal, self.cluster, repository, last.version)
        for peer in history_sources(self.cluster, repository):
            with suppress(TransportError, HistoryRefused):
                page = await history_up_to(self.cluster.peers, peer, repository, last, count)
                voters = in_force
                believed: list[HistoryEntry] = []
                for entry in reversed(page):
                    voters = entry.change.voters_before(voters)
                    believed.insert(0, await self._believed(entry, voters))
                return leading_to(repository, last, believed)
        raise Unrepaired(
            f"no reachable voter has a matching copy of version {last.version} of {repository}"
        )

    async def _believed(self, entry: HistoryEntry, voters: VoterSet) -> HistoryEntry:
        """Returns the entry, dropping its certificate if the certificate is invalid."""
        await asyncio.sleep(0)
        proof = entry.certificate
        verify = self.env.signer.verify_history
        flawed = proof is not None and (
            proof.position != entry.change.position or proof.flaw(voters, verify) is not None
        )
        return replace(entry, certificate=None) if flawed else entry

    async def _proved(self, repository: RepoId, version: int) -> Position:
        committed = await self.storage.journal.integrity.committed(repository)
        if version == committed.version:
            return committed
        (after,) = await self.storage.journal.history(repository, version, 1)
        return after.change.base

    async def _value(self, repository: RepoId) -> Register:
        """Rebuilds the repository's register from its history."""
        register = Register(repository, self.env.config.voters)
        while entries := await self.storage.journal.history(
            repository, register.position.version, HISTORY_PAGE
        ):
            for entry in entries:
                register = register.applied(entry.change)
            await asyncio.sleep(0)
        return register

    async def _repair_small(self, repository: RepoId, actions: list[str]) -> None:
        """Repairs damaged small packs in the journal: drops those already in the repository, and
        downloads the rest."""
        journal = self.storage.journal
        store = self.storage.store
        register = (await journal.load(repository, self.env.config.voters)).register
        for pack in await journal.integrity.waited_for(repository):
            try:
                await journal.inline_pack(pack)
            except JournalDamaged:
                intact = False
                if register.exists:
                    spend = self.checker.pace.spend
                    finding = await store.checker.verify_pack(register.name, pack, spend)
                    intact = finding is None
                if intact:
                    await journal.integrity.drop_pack(pack.sha256)
                    actions.append(
                        f"{pack.name} dropped from the journal, because the repository has it"
                    )
                else:
                    inline = await self._small(register, pack)
                    await journal.integrity.repair_pack(inline)
                    actions.append(f"{pack.name} downloaded into the journal")

    async def _small(self, register: Register, pack: PackRef) -> InlinePack:
        for peer in sources(self.env.config, self.cluster.peers, register):
            with suppress(TransportError):
                content = await self._bytes(peer, Download(register.repository, pack, False))
                index = await self._bytes(peer, Download(register.repository, pack, True))
                inline = InlinePack(pack.sha256, content, index)
                if matches(inline, pack):
                    return inline
        raise Unrepaired(f"{pack.name} cannot be downloaded")

    async def _bytes(self, peer: NodeId, message: Download) -> bytes:
        stream = self.cluster.peers.download(
            peer, message, stall_s=self.env.config.stage_stall_timeout_s
        )
        return b"".join([chunk async for chunk in stream])
