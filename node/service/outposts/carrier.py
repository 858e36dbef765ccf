"""Copies refs, with their objects and large files, between two repositories on this node. Writes
use ordinary changes.

This node need not be a voter of the target. If it is not, a voter coordinates the change (P15).
Methods raise ``NodeError``.

A large backlog is sent in pieces, oldest commits first. A piece moves no ref, but the target
retains its objects (K3). After an interruption, the commits that the target already has are not
sent again.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from itertools import batched
from typing import Any

import structlog

from node.cluster.repair.read_repair import HEAL_S
from node.cluster.replica.parts import Environment
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.distribute import Distributor
from node.cluster.replica.transfer.file_copies import FileCopies
from node.cluster.replica.transfer.relay import Relays
from node.common.ports.errors import ReadUnavailable
from node.common.ports.objects import EMPTY_PACK, ObjectStore, Quarantine
from node.common.ports.stored import as_bytes
from node.protocol import repack
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import INLINE_TOTAL_BYTES_MAX
from node.protocol.model.change import PACKS_PER_REQUEST_MAX, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import Oid
from node.protocol.model.lfs import LargeFile, LfsUpdate
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.records.access.packs import packed
from node.records.access.records import SYSTEM
from node.service.outposts.decisions import Push
from node.service.write.command import Command, PushRequest
from node.service.write.protection import ProtectionVerdict
from node.service.write.push import Pushes
from node.service.write.pusher import Pusher
from node.service.write.request import WriteRequest, always
from node.service.write.revalidation import Revalidation
from node.service.write.writes import Writes

FILES_AT_ONCE = 4
FILES_PER_CHANGE = 64

Check = Callable[[Sequence[RefUpdate], Quarantine, Revalidation], Awaitable[ProtectionVerdict]]

_HEADER_BYTES = 12

log = structlog.get_logger()


class _CarryingPusher(Pusher):
    """Applies the caller's check, and then copies the push's large files, so that no pointer lacks
    its file (H9)."""

    may_lack_files = True

    def __init__(
        self,
        carrier: Carrier,
        source: Register,
        target: Register,
        actor: str,
        check: Check | None,
    ) -> None:
        super().__init__(actor, always)
        self._carrier = carrier
        self._source = source
        self._target = target
        self._check = check or super().protect
        self.checks_locks = check is not None

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        verdict = await self._check(updates, quarantine, revalidation)
        files = self._source.files
        if files and not verdict.refusals:
            pointers = await quarantine.pointers()
            named = set(pointers.values())
            available = [files[name].file for name in named if name in files]
            await self._carrier.upload(available, self._target)
            # If the source has all files, the pointers are still checked: a file may be dropped
            # before the push commits (L4).
            self.may_lack_files = not all(name in files for name in named)
        return verdict


@dataclass(frozen=True, slots=True)
class Carrier:
    """Copies refs, objects and large files between this node's repositories."""

    env: Environment
    store: ObjectStore
    files: FileCopies
    replicas: Replicas
    distributor: Distributor
    relays: Relays
    writes: Writes
    pushes: Pushes

    async def push(
        self,
        push: Push,
        source: Register,
        target: Register,
        actor: str = SYSTEM,
        check: Check | None = None,
    ) -> Outcome:
        """Pushes from ``source`` to ``target``. Quotas and ``pack_bytes_max`` do not apply, because
        the data comes from client pushes that were already acknowledged."""
        tips, known = await asyncio.to_thread(_lacking, push, source, target)
        if tips and source.pack_bytes > repack.PIECE_BYTES:
            known |= await self._send_pieces(source, target, tips, known)
        pack = self._pack(push, source, target, tips, known)
        return await self._run(push, pack, source, target, actor, check)

    async def _send_pieces(
        self, source: Register, target: Register, tips: set[Oid], known: set[Oid]
    ) -> set[Oid]:
        """Sends commits in pieces until the rest fits into one piece.
        Returns the commits that the target now has in full."""
        held = set[Oid]()
        repacker = self.store.repacker
        no_refs = Push(())
        await self.write_out(source, target)
        while repacker:
            piece = await repacker.next_piece(
                source.name, target.name, tips, known | held, repack.PIECE_BYTES
            )
            held |= piece.held
            if piece.commit is None:
                break
            pack = self._pack(no_refs, source, target, {piece.commit}, known | held)
            outcome = await self._run(
                no_refs, pack, source, target, actor=SYSTEM, check=None, stores=piece.commit
            )
            _require(outcome)
            log.info(
                "backlog piece sent", repository=target.repository, bytes_before=piece.left_bytes
            )
            held.add(piece.commit)
            # This node validates the next piece against its own copy of the target.
            if outcome.position:
                replica = await self.replicas.get(target.repository)
                await replica.wait_applied(outcome.position.version, HEAL_S)
        return held

    async def _run(
        self,
        push: Push,
        pack: AsyncGenerator[bytes],
        source: Register,
        target: Register,
        actor: str,
        check: Check | None,
        stores: Oid | None = None,
    ) -> Outcome:
        commands = [Command(update.ref, update.old, update.new) for update in push.updates]
        async with aclosing(pack):
            name = RepositoryName.parse(target.repository)
            size = source.pack_bytes
            request = PushRequest(
                name, commands, pack, atomic=True, stores=stores, source_bytes=size, note=push.note
            )
            pusher = _CarryingPusher(self, source, target, actor, check)
            return await self.pushes.run(request, pusher)

    async def _pack(
        self, push: Push, source: Register, target: Register, tips: set[Oid], known: set[Oid]
    ) -> AsyncGenerator[bytes]:
        if not tips:
            if push.receipt:
                yield packed([push.receipt.content], push.receipt.object_format)[0]
            else:
                yield EMPTY_PACK
            return

        await self.write_out(source, target)
        pack = self.store.reader.pack_between(source.name, target.name, tips, known)
        pieces = pack
        if push.receipt:
            pieces = with_blob(pack, push.receipt.content, source.object_format)
        async with aclosing(pack), aclosing(pieces):
            async for piece in pieces:
                yield piece

    async def write_out(self, *registers: Register) -> None:
        """Waits until the registers' objects are on disk, where git is about to read them (F2)."""
        for register in registers:
            replica = await self.replicas.get(register.repository)
            if not await replica.write_out(register.position.version, HEAL_S, patient=True):
                raise ReadUnavailable(f"this node cannot write the files of {register.name} now")

    async def share_packs(self, source: Register, target: Register) -> None:
        """Links the source's packs into the target, as a fork does, so that a new outpost needs no
        transfer or extra space."""
        packs = tuple(pack for pack in source.needs(0).packs if pack.name not in target.packs)
        if not 0 < len(packs) <= PACKS_PER_REQUEST_MAX:
            return
        await self.write_out(source)
        own = (await self.replicas.get(target.repository)).packs
        linked = await own.link(packs, source.repository)
        problem = await own.stage(linked, (), source=source.repository)
        if not problem:
            problem = await self.distributor.on_peers(
                target, packs, lambda _: None, parent=source.repository
            )
        if problem:
            raise ReadUnavailable(problem)
        await self.change(
            ChangeKind.UPDATE, target, packs=packs, marked=target.marked, dropped=target.dropped
        )

    async def upload(self, files: Collection[LargeFile], target: Register) -> None:
        """Uploads the given large files, skipping any that the target already has (H9)."""
        listed = (await self.replicas.get(target.repository)).register.files
        lacking = [file for file in files if file.sha256 not in listed]
        for batch in batched(lacking, FILES_PER_CHANGE, strict=False):
            for together in batched(batch, FILES_AT_ONCE, strict=False):
                staging = (self._stage(file, target) for file in together if not file.upload)
                results = await asyncio.gather(*staging, return_exceptions=True)
                for error in filter(None, results):
                    raise error
            await self.change(ChangeKind.UPLOAD, target, lfs=LfsUpdate(adds=batch))

    async def _stage(self, file: LargeFile, target: Register) -> None:
        other_voters = target.voters.others(self.env.config.me)
        if other_voters or await self.store.files.lacking([file], durably=True):
            async with aclosing(as_bytes(self.files.read(file, 0))) as pieces:
                await self.relays.on_quorum(target, file, self.env.entropy.txn_id(), pieces)

    async def create(self, name: RepositoryName, object_format: ObjectFormat | None) -> None:
        outcome = await self.writes.create_internal(name, SYSTEM, always, object_format)
        _require(outcome)

    async def change(self, kind: ChangeKind, target: Register, **parts: Any) -> None:
        """Commits a change that updates no refs, with this node as its author."""
        name = RepositoryName.parse(target.repository)
        request = Request(
            self.env.entropy.txn_id(),
            SYSTEM,
            self.env.config.me,
            self.env.clock.wall_ms(),
            **parts,
        )
        alone = INLINE_TOTAL_BYTES_MAX + 1 if request.packs else 0
        write = WriteRequest(
            kind, name, request, always, inline_bytes=alone, after=target.deleted_at_version
        )
        outcome = await self.writes.submit(write)
        _require(outcome)


def _lacking(push: Push, source: Register, target: Register) -> tuple[set[Oid], set[Oid]]:
    """Returns two sets: the pushed ref values whose objects the target may lack, and the target's
    current ref values."""
    if all(name in target.packs for name in source.packs):
        return set(), set()
    known = {ref.oid for ref in target.refs.values()}
    tips = {update.new for update in push.updates if not update.deletes} - known
    if push.receipt:
        tips = tips - {push.receipt.oid}
    return tips, known


def _require(outcome: Outcome) -> None:
    if outcome.kind is not OutcomeKind.COMMITTED:
        raise ReadUnavailable(outcome.reason)


async def with_blob(
    pack: AsyncGenerator[bytes], content: bytes, object_format: ObjectFormat
) -> AsyncGenerator[bytes]:
    """Yields the pack with one blob appended. See gitformat-pack(5)."""
    trailer_bytes = object_format.oid_bytes
    checksum = object_format.hasher()
    held = b""
    counted = False
    async for piece in pack:
        held += piece
        if not counted and len(held) >= _HEADER_BYTES:
            object_count = int.from_bytes(held[8:12]) + 1
            held = held[:8] + object_count.to_bytes(4) + held[12:]
            counted = True
        if counted and len(held) > trailer_bytes:
            piece = held[:-trailer_bytes]
            held = held[-trailer_bytes:]
            checksum.update(piece)
            yield piece
    entry = packed([content], object_format)[0][_HEADER_BYTES:-trailer_bytes]
    checksum.update(entry)
    yield entry + checksum.digest()
