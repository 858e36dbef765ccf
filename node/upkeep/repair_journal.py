"""Repairs one repository's rows in the journal (R3).

A committed change is downloaded from any voter; the next change, or the acceptor record, names its digest. A certificate is
verified by its signatures. Refs and value are made again from history.
"""

import asyncio
from contextlib import suppress

from node.ports.errors import (
    DamagedPart,
    JournalDamaged,
    TransportError,
)
from node.protocol.catch_up import HistoryRefused
from node.protocol.change import PackRef
from node.protocol.ids import NodeId, Position, RepoId
from node.protocol.messages import (
    Download,
    History,
    HistoryEntry,
    InlinePack,
)
from node.protocol.register import Register
from node.replica.context import Context
from node.replica.registry import Registry
from node.upkeep.audit import Examiner
from node.upkeep.backfill import fill
from node.upkeep.repair_sources import ASK_TIMEOUT_S, HISTORY_PAGE, Unrepaired, matches, sources

TRIES = 3
"""History may grow while the value is made from it."""


class JournalRepair:
    """Repairs what a check of the journal finds."""

    def __init__(self, context: Context, registry: Registry, examiner: Examiner) -> None:
        self._context = context
        self._registry = registry
        self._examiner = examiner

    async def run(self, repository: RepoId, actions: list[str]) -> None:
        """The order matters: history proves everything else."""
        care = self._context.journal.care
        await care.reindex()  # with a damaged index, rows seem to be missing
        damages = await self._examiner.damages(repository)
        parts = {damage.part for damage in damages}
        versions = {d.version for d in damages if d.part in (DamagedPart.HISTORY, DamagedPart.CERTIFICATE)}
        for version in sorted(versions, reverse=True):
            await care.repair_history(await self._entry(repository, version))
            actions.append(f"version {version} of the history downloaded")
        if parts & {DamagedPart.VALUE, DamagedPart.REFS}:
            await self._fill(repository)
            for _ in range(TRIES):
                if await care.repair_value(await self._value(repository)):
                    break
            actions.append("value and refs made again from history")
        if DamagedPart.INDEX in parts:
            await care.repair_index(repository)
            actions.append("indexes made again from history")
        if DamagedPart.PACK in parts:
            await self._repair_small(repository, actions)
        if not parts:
            actions.append("indexes made again")

    async def _fill(self, repository: RepoId) -> None:
        """The value is made from all history, also from what a snapshot has skipped."""
        try:
            await fill(self._context, repository)
        except HistoryRefused as error:
            raise Unrepaired(str(error)) from error

    async def _entry(self, repository: RepoId, version: int) -> HistoryEntry:
        """The committed change of that version from a peer, proved by this node's next change or acceptor record."""
        wanted = await self._proved(repository, version)
        replica = self._registry.peek(repository)
        register = replica.register if replica else Register(repository, self._context.config.voters)
        for peer in sources(self._context, register):
            with suppress(TransportError):
                page = await self._context.peers.ask(peer, History(repository, version - 1, 1), timeout_s=ASK_TIMEOUT_S)
                entry = page.entries[0] if page.entries else None
                if entry is None or entry.change.position != wanted or entry.change.repository != repository:
                    continue
                proof = entry.certificate
                flawed = proof is not None and (
                    proof.position != wanted or proof.flaw(register.voters, self._context.signer.verify_history) is not None
                )
                return HistoryEntry(entry.change, None if flawed else proof, entry.committed_at_ms)
        raise Unrepaired(f"no voter in reach has version {version} of {repository} as it was committed here")

    async def _proved(self, repository: RepoId, version: int) -> Position:
        committed = await self._context.journal.care.committed(repository)
        if version == committed.version:
            return committed
        (after,) = await self._context.journal.history(repository, version, 1)
        return after.change.base

    async def _value(self, repository: RepoId) -> Register:
        """The value that follows from history."""
        register = Register(repository, self._context.config.voters)
        while entries := await self._context.journal.history(repository, register.position.version, HISTORY_PAGE):
            for entry in entries:
                register = register.applied(entry.change)
            await asyncio.sleep(0)
        return register

    async def _repair_small(self, repository: RepoId, actions: list[str]) -> None:
        """Small packs that wait in the journal: downloaded, or dropped if the repository contains them already."""
        journal, store = self._context.journal, self._context.store
        register = (await journal.load(repository, self._context.config.voters)).register
        for pack in await journal.care.waited_for(repository):
            try:
                await journal.inline_pack(pack)
            except JournalDamaged:
                if register.exists and await store.verify_pack(register.name, pack, self._examiner.pace.spend) is None:
                    await journal.care.drop_pack(pack.sha256)
                    actions.append(f"{pack.name} dropped from the journal, the repository holds it")
                else:
                    await journal.care.repair_pack(await self._small(register, pack))
                    actions.append(f"{pack.name} downloaded into the journal")

    async def _small(self, register: Register, pack: PackRef) -> InlinePack:
        for peer in sources(self._context, register):
            with suppress(TransportError):
                content = await self._bytes(peer, Download(register.repository, pack, False))
                index = await self._bytes(peer, Download(register.repository, pack, True))
                inline = InlinePack(pack.sha256, content, index)
                if matches(inline, pack):
                    return inline
        raise Unrepaired(f"{pack.name} cannot be downloaded")

    async def _bytes(self, peer: NodeId, message: Download) -> bytes:
        stream = self._context.peers.download(peer, message, stall_s=self._context.config.stage_stall_timeout_s)
        return b"".join([chunk async for chunk in stream])
