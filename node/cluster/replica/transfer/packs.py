"""Finds one repository's packs on this node, and downloads the missing ones (O1).

Tiny packs come with messages, and small ones may be in the journal. All others are downloaded from
any node that has them, and verified by checksum. A failed transfer resumes from another node.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from contextlib import aclosing, nullcontext
from functools import partial
from weakref import WeakValueDictionary

from node.cluster.replica.parts import ClusterView, Storage
from node.cluster.replica.transfer.moves import Transfers
from node.common.ports.errors import NodeError, PackRefused, TransportError
from node.common.tasks import cancel_all
from node.config import Config
from node.protocol.messages import INLINE_PACK_BYTES_MAX, Download, InlinePack
from node.protocol.model.change import Change, ChangeKind, Needs, PackRef
from node.protocol.model.ids import Digest, NodeId, RepoId
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.repack import size_of

Read = Callable[[bool, int], AsyncGenerator[bytes]]
"""Streams a pack, or else its index, from an offset."""


class PackUnavailable(NodeError):
    """No reachable node could provide a pack."""

    usual_reason = Reason.TRANSFER_FAILED


class Packs:
    """Finds, downloads and stages one repository's packs, for its replica or while the repository
    is being restored."""

    def __init__(
        self,
        config: Config,
        storage: Storage,
        cluster: ClusterView,
        transfers: Transfers,
        repository: RepoId,
        voters: Callable[[], Iterable[NodeId]] | None = None,
    ) -> None:
        """If the listed holders cannot provide a pack, the ``voters`` are asked.
        By default, all other nodes are asked."""
        self._voters = voters or (lambda: cluster.nodes.others)
        self._config = config
        self._storage = storage
        self._cluster = cluster
        self._transfers = transfers
        self._repository = repository
        self._collected = 0
        """The start version of the last garbage collection whose packs are known to be gone from
        the folder."""
        self._downloading = WeakValueDictionary[Digest, asyncio.Lock]()
        """A vote or a catch-up waits for a running download of its pack, and starts no other."""

    async def is_collected(self, on_disk: Register, committed: Callable[[], Register]) -> bool:
        """Whether all collected objects are now invisible to new git processes (K3).
        Raises ``StorageError``."""
        marked = on_disk.marked
        obsolete_packs = self._storage.store.obsolete_packs
        if (
            marked not in (0, self._collected)
            and obsolete_packs is not None
            and not on_disk.marked_packs
        ):
            shown = (await obsolete_packs.survey(on_disk.name)).shown
            if committed().marked == marked and all(name in committed().packs for name in shown):
                self._collected = marked
        return committed().marked == marked and marked in (0, self._collected)

    async def link(self, packs: tuple[PackRef, ...], parent: RepoId) -> tuple[PackRef, ...]:
        """Stage a fork's packs as links to its parent's files. Return the packs that still need to
        be staged. Raises ``StorageError``."""
        store = self._storage.store
        for name in await store.cleanup.namesakes(parent):
            packs = tuple([pack for pack in packs if not await store.stage_linked(name, pack)])
        return packs

    async def stage(
        self,
        packs: tuple[PackRef, ...],
        holders: tuple[NodeId, ...],
        inline: tuple[InlinePack, ...] = (),
        *,
        source: RepoId | None = None,
        to_memory: bool = False,
    ) -> str:
        """Make these packs durable, or hold them in memory if they are small and at hand. Return ""
        or an error message. If ``source`` is given, download them from that repository on the
        peers. With ``to_memory``, a small pack that is downloaded stays in memory too, because a
        vote is about to write it to the journal."""
        held = self._storage.store.inline(packs) if to_memory else ()
        along = {pack.sha256: pack for pack in (*held, *inline)}
        try:
            for pack in packs:
                if pack.sha256 in along:
                    continue
                kept = await self._storage.journal.inline_pack(pack)
                if kept is not None:
                    along[pack.sha256] = kept
            await self._storage.store.stage_inline(
                [(pack, along[pack.sha256]) for pack in packs if pack.sha256 in along]
            )
            others = tuple(pack for pack in packs if pack.sha256 not in along)
            if others:
                live = tuple(
                    peer for peer in self._voters() if peer not in self._cluster.peers.suspected
                )
                candidates = tuple(dict.fromkeys((*holders, *live)))
                await self._download(others, candidates, source or self._repository, to_memory)
        except NodeError as error:
            return error.sentence or type(error).__name__
        return ""

    async def stage_change(
        self,
        change: Change | Needs,
        holders: tuple[NodeId, ...],
        inline: tuple[InlinePack, ...] = (),
        *,
        for_vote: bool = False,
    ) -> str:
        """Like ``stage``, for all packs of ``change``.
        The store then keeps them for that change (O4)."""
        known = {pack.sha256 for pack in inline}
        along = tuple(pack for pack in change.packs if pack.sha256 in known)
        missing = await self._storage.store.missing(change) if along != change.packs else ()
        parent = self._parent(change) if missing else ""
        if parent:
            missing = await self.link(missing, RepoId(parent))
            missing = missing or await self._storage.store.missing(change)

        wanted = tuple(dict.fromkeys((*along, *missing)))
        if not wanted:
            return ""
        is_push = isinstance(change, Change) and change.kind is ChangeKind.UPDATE and not parent
        problem = await self.stage(wanted, holders, inline, to_memory=for_vote and is_push)
        if problem:
            return problem
        missing = await self._storage.store.missing(change)
        return f"{missing[0].name} was staged and is gone" if missing else ""

    def _parent(self, change: Change | Needs) -> str:
        """The repository that a fork may share packs with.
        A snapshot names no parent, so the repository list is consulted."""
        if isinstance(change, Change):
            return change.requests[0].parent
        family = self._cluster.catalog.placement_id(self._repository)
        return family if family != self._repository else ""

    async def hold(self, changes: Iterable[Change], inline: tuple[InlinePack, ...]) -> None:
        """Verify the ``inline`` packs that ``changes`` refer to, and keep them in memory until they
        are in the journal.

        Raises:
            PackRefused: a pack does not match its change.
            Busy: there is no room for the packs; they can be downloaded instead.
        """
        along = {pack.sha256: pack for pack in inline}
        named = {
            pack.sha256: pack for change in changes for pack in change.packs if pack.sha256 in along
        }
        await self._storage.store.stage_inline(
            [(pack, along[sha256]) for sha256, pack in named.items()]
        )

    async def small(self, change: Change) -> dict[Digest, InlinePack]:
        """The packs of ``change`` that are in memory or in the journal."""
        packs = {pack.sha256: pack for pack in self._storage.store.inline(change.packs)}
        for pack in change.packs:
            if pack.sha256 in packs:
                continue
            kept = await self._storage.journal.inline_pack(pack)
            if kept is not None:
                packs[pack.sha256] = kept
        return packs

    async def _download(
        self,
        packs: tuple[PackRef, ...],
        holders: tuple[NodeId, ...],
        source: RepoId,
        to_memory: bool,
    ) -> None:
        """Raises ``PackUnavailable`` if no holder provides a valid pack, and ``StorageError`` if
        storing a pack fails."""
        store = self._storage.store
        others = [node for node in holders if node in self._cluster.peers.others]
        for pack in packs:
            is_small = size_of(pack) <= INLINE_PACK_BYTES_MAX
            keep = self._keep_in_memory if to_memory and is_small else store.stage_downloaded
            lock = self._downloading.setdefault(pack.sha256, asyncio.Lock())
            was_downloading = lock.locked()
            async with lock if is_small else nullcontext():  # the store shares larger downloads
                if not (was_downloading and store.inline([pack])):
                    await self._download_one(pack, others, source, keep)

    async def _download_one(
        self,
        pack: PackRef,
        holders: list[NodeId],
        source: RepoId,
        keep: Callable[[PackRef, Read], Awaitable[None]],
    ) -> None:
        failures: list[str] = []
        for holder in holders:
            try:
                await keep(pack, partial(self._read, holder, source, pack))
            except (TransportError, PackRefused) as error:
                failures.append(f"{holder}: {error}")
            else:
                return
        raise PackUnavailable(
            f"{pack.name} cannot be downloaded ({'; '.join(failures) or 'not found on any node'})"
        )

    def _read(
        self, holder: NodeId, source: RepoId, pack: PackRef, index: bool, offset: int
    ) -> AsyncGenerator[bytes]:
        message = Download(source, pack, index, offset)
        stall_s = self._config.stage_stall_timeout_s
        chunks = self._cluster.peers.download(holder, message, stall_s=stall_s)
        incoming = self._transfers.incoming.get(self._repository)
        return self._transfers.throttled(incoming, chunks) if incoming else chunks

    async def _keep_in_memory(self, pack: PackRef, read: Read) -> None:
        """Downloads a small pack and its index side by side, which saves a round trip."""

        async def whole(index: bool) -> bytes:
            async with aclosing(read(index, 0)) as chunks:
                return b"".join([chunk async for chunk in chunks])

        reading_index = asyncio.create_task(whole(True))
        try:
            content = InlinePack(pack.sha256, await whole(False), await reading_index)
        finally:
            await cancel_all([reading_index])
        await self._storage.store.stage_inline([(pack, content)])
