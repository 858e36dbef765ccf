"""Fetches a snapshot and its objects from a peer. Used when history would cost more to fetch, or needs deleted packs (K9).

Packs may be replaced meanwhile. The next attempt then gets the newer list, and reuses the packs that are already staged.
"""

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

import structlog

from node.peers.peers import Peers
from node.ports.errors import NodeError, PackRefused, TransportError
from node.ports.objects import ObjectStore
from node.ports.system import Signer
from node.protocol.messages import SnapshotPage, SnapshotWanted
from node.protocol.model.certificate import Certificate
from node.protocol.model.ids import NodeId, Position
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused
from node.protocol.recovery.snapshot import Snapshot, proved
from node.replica.transfer.packs import Packs

PAGE_TIMEOUT_S = 5.0
PAGES_MAX = 4000
"""Allows 20 million refs, which the list of repositories may reach."""

log = structlog.get_logger()


class NoSnapshot(NodeError):
    """No reachable peer could provide a snapshot."""


async def staged_snapshot(
    signer: Signer,
    store: ObjectStore,
    peers: Peers,
    packs: Packs,
    here: Register,
    holders: tuple[NodeId, ...],
    known_committed: Collection[Position],
    *,
    lossy: bool = False,
) -> Snapshot:
    """Fetch and verify a snapshot newer than ``here``, and stage its packs. For ``lossy``, see ``catch_up.staged_history``.

    Raises:
        NoSnapshot, StorageError, Busy
    """
    failures: list[str] = []
    for holder in holders:
        try:
            pages = await snapshot_pages(peers, here, holder)
            snapshot = await _proved(signer, here, pages, known_committed)
            await _stage(store, packs, here, snapshot, pages, (holder, *holders), lossy)
        except (NoSnapshot, HistoryRefused, TransportError, PackRefused) as error:
            failures.append(f"{holder}: {error}")
        else:
            version = snapshot.register.position.version
            log.info("taking a snapshot", repository=here.repository, peer=holder, version=version)
            return snapshot
    raise NoSnapshot("; ".join(failures) or "no reachable peer")


async def snapshot_pages(peers: Peers, here: Register, holder: NodeId) -> list[SnapshotPage]:
    """Fetch a snapshot's pages from ``holder``, without verifying them. Raises ``NoSnapshot`` or ``TransportError``."""
    pages: list[SnapshotPage] = []
    question = SnapshotWanted(here.repository, here.position.version)
    while len(pages) < PAGES_MAX:
        pages.append(page := await peers.request(holder, question, timeout_s=PAGE_TIMEOUT_S))
        if not page.version:
            raise NoSnapshot("the peer has no snapshot to offer")
        if not page.more:
            return pages
        question = replace(question, version=page.version, page=len(pages))
    raise NoSnapshot(f"the peer's snapshot has more than {PAGES_MAX} pages")


async def _proved(signer: Signer, here: Register, pages: Sequence[SnapshotPage], known: Collection[Position]) -> Snapshot:
    def flaw(voters: VoterSet, certificate: Certificate) -> str | None:
        return certificate.flaw(voters, signer.verify_history)

    work = partial(proved, here.repository, pages, flaw, frozenset(known))
    snapshot = await asyncio.to_thread(work) if len(pages) > 1 and (pages[1].refs or pages[1].files) else work()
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
        problem = await packs.stage_change(needs, holders, tuple(pack for page in pages for pack in page.packs))
        if problem and not lossy:
            raise NoSnapshot(problem)
    except BaseException:
        with suppress(NodeError):
            await store.discard(needs)
        raise
    if problem:
        log.error("rejoined without objects", repository=here.repository, version=needs.position.version, error=problem)
        for pack in await store.missing(needs):  # one by one, so that an unavailable pack does not block the rest
            await packs.stage((pack,), holders)
