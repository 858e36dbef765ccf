"""Fetches a snapshot and its objects from a peer. Used when history would cost more to fetch, or
needs deleted packs (K9).

Packs may be replaced during the fetch. The next attempt then fetches the new pack list, and reuses
any packs already staged.
"""

import asyncio
from collections.abc import AsyncGenerator, Collection, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial

import structlog
from msgspec import structs

from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Storage
from node.cluster.replica.transfer.packs import Packs
from node.common.ports.errors import NodeError, PackRefused, TransportError
from node.common.ports.journal import Journal
from node.common.ports.list_index import IncomingList
from node.common.ports.objects import ObjectStore
from node.common.ports.system import Signer
from node.protocol.messages import SnapshotPage, SnapshotWanted
from node.protocol.model.certificate import Certificate
from node.protocol.model.ids import NodeId, Position
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import Snapshot, proved
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import stays_on_disk

PAGE_TIMEOUT_S = 5.0
PAGES_MAX = 4000
"""Enough pages for 20 million refs, because the repository list can grow that large."""

log = structlog.get_logger()


class NoSnapshot(NodeError):
    """No reachable peer could provide a snapshot."""


async def staged_snapshot(
    signer: Signer,
    storage: Storage,
    peers: Peers,
    packs: Packs,
    here: Register,
    holders: tuple[NodeId, ...],
    known_committed: Collection[Position],
    *,
    lossy: bool = False,
) -> Snapshot:
    """Fetch and verify a newer snapshot, and stage its packs. ``catch_up.staged_history`` explains
    the ``lossy`` option.

    Raises:
        NoSnapshot, StorageError, Busy
    """
    failures: list[str] = []
    for holder in holders:
        try:
            pages, incoming = await _received(storage.journal, peers, here, holder)
            snapshot = await _proved(signer, here, pages, known_committed, incoming)
            await _stage(
                storage.store, packs, here, snapshot, pages, holders=(holder, *holders), lossy=lossy
            )
        except (NoSnapshot, HistoryRefused, TransportError, PackRefused) as error:
            failures.append(f"{holder}: {error}")
        else:
            version = snapshot.register.position.version
            log.info("taking a snapshot", repository=here.repository, peer=holder, version=version)
            return snapshot
    raise NoSnapshot("; ".join(failures) or "no reachable peer")


async def snapshot_pages(
    peers: Peers, here: Register, holder: NodeId
) -> AsyncGenerator[SnapshotPage]:
    """Fetch a snapshot's pages from ``holder``, without verifying them.
    Raises ``NoSnapshot`` or ``TransportError``."""
    question = SnapshotWanted(here.repository, here.position.version)
    for following in range(1, PAGES_MAX + 1):
        page = await peers.request(holder, question, timeout_s=PAGE_TIMEOUT_S)
        if not page.version:
            raise NoSnapshot("the peer has no snapshot to offer")
        yield page
        if not page.more:
            return
        question = replace(question, version=page.version, page=following)
    raise NoSnapshot(f"the peer's snapshot has more than {PAGES_MAX} pages")


async def _received(
    journal: Journal, peers: Peers, here: Register, holder: NodeId
) -> tuple[list[SnapshotPage], IncomingList | None]:
    """Fetches all pages.
    The tags of names and rights are moved from the pages to disk to save memory (N7)."""
    pages: list[SnapshotPage] = []
    incoming = await journal.receive_list() if here.repository == ACCESS_REPOSITORY.key else None
    async with aclosing(snapshot_pages(peers, here, holder)) as arriving:
        async for page in arriving:
            pages.append(page if incoming is None else await _without_list(page, incoming))
    return pages, incoming


async def _without_list(page: SnapshotPage, incoming: IncomingList) -> SnapshotPage:
    try:
        await incoming.add([row for row in page.refs if stays_on_disk(row[0])])
    except ValueError as error:
        raise HistoryRefused(f"a snapshot has a bad ref: {error}") from error
    return structs.replace(page, refs=tuple(row for row in page.refs if not stays_on_disk(row[0])))


async def _proved(
    signer: Signer,
    here: Register,
    pages: Sequence[SnapshotPage],
    known: Collection[Position],
    incoming: IncomingList | None,
) -> Snapshot:
    def flaw(voters: VoterSet, certificate: Certificate) -> str | None:
        return certificate.flaw(voters, signer.verify_history)

    to_table = incoming.with_rest if incoming else RefTable
    work = partial(proved, here.repository, pages, flaw, frozenset(known), to_table)
    large = any(page.refs or page.files for page in pages[1:])
    snapshot = await asyncio.to_thread(work) if large else work()
    if snapshot.register.position.version <= here.position.version:
        raise NoSnapshot("the peer has no newer version")
    if here.position.version and not snapshot.register.voters.may_follow(here.voters):
        raise HistoryRefused("the peer's snapshot has different voters")
    return snapshot


async def _stage(
    store: ObjectStore,
    packs: Packs,
    here: Register,
    snapshot: Snapshot,
    pages: Sequence[SnapshotPage],
    holders: tuple[NodeId, ...],
    lossy: bool,
) -> None:
    needs = snapshot.register.needs(here.position.version)
    try:
        inline = tuple(pack for page in pages for pack in page.packs)
        problem = await packs.stage_change(needs, holders, inline)
        if problem and not lossy:
            raise NoSnapshot(problem)
    except BaseException:
        with suppress(NodeError):
            await store.discard(needs)
        raise
    if problem:
        log.error(
            "rejoined without objects",
            repository=here.repository,
            version=needs.position.version,
            error=problem,
        )
        # Stage the packs one by one, so that an unavailable pack does not block the rest.
        for pack in await store.missing(needs):
            await packs.stage((pack,), holders)
