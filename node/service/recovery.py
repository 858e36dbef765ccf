"""Recovers a repository that has lost a majority of its voters, from this node's copy.

No quorum could sign a handover, so the copy continues under a new id, which returning voters know nothing of:

1. The new id is listed as ``abandoned``, with this node as its only voter, and filled like a fork.
2. It becomes ``recovering``, and the rebalancer gives it its other voters.
3. One write gives it the name and abandons the old id. No label can be written (N5).

The new id follows from the copy's position, so a repeated request continues the work. The old copies stay on their disks.
"""

import asyncio
import dataclasses
from contextlib import suppress
from hashlib import sha256
from typing import Any

import structlog
from msgspec.structs import replace

from node.access.lists import Listing
from node.access.naming import SEGMENT_MAX, Tags, listed
from node.access.records import REGISTER
from node.access.snapshot import Snapshot
from node.ports.errors import ReadUnavailable, RepositoryAbsent, TransportError
from node.ports.recovery import RecoveryRefused, RecoveryReport
from node.protocol.change import PACKS_PER_REQUEST_MAX, ChangeKind, RefUpdate, Request
from node.protocol.ids import ZERO_OID, NodeId, RepoId
from node.protocol.lfs import FILES_PER_REQUEST_MAX, LargeFile, LfsUpdate
from node.protocol.messages import Query
from node.protocol.names import RepositoryName
from node.protocol.outcome import OutcomeKind
from node.protocol.register import Register
from node.replica.context import Context
from node.replica.registry import Registry
from node.service.fork import portions
from node.service.lists import ListWriter
from node.service.write import Writes, always

ANSWER_S = 3.0
REFS_SHOWN = 20

log = structlog.get_logger()


class RecoveryService:
    """``ports.Recovery``."""

    def __init__(self, context: Context, registry: Registry, writes: Writes, writer: ListWriter) -> None:
        self._context = context
        self._catalog = context.catalog
        self._registry = registry
        self._writes = writes
        self._writer = writer

    async def recover(self, actor: str, name: RepositoryName, *, accept_loss: bool) -> RecoveryReport:
        context, catalog = self._context, self._catalog
        if not catalog.complete or name.key == REGISTER.key:
            raise RecoveryRefused(f"every node stores {name}: start the lost nodes with empty disks, and use gitquorum rejoin")
        try:
            await catalog.refresh()
        except ReadUnavailable as error:
            raise ReadUnavailable(f"{REGISTER}: {error}; if the home region is lost, use --all") from error
        listing = catalog.get(old_id := catalog.id_of(name.key))
        if listing is None or listing.state in ("abandoned", "recovering"):
            raise RepositoryAbsent(f"repository {name} does not exist")
        if listing.outposts or listing.outpost_of:  # H11: they may have more than any copy of home
            raise RecoveryRefused(
                "outposts are not recovered: save their refs with 'gitquorum repo mirror' in each region, and remove them with "
                "'gitquorum repo edit --no-outpost REGION --accept-loss'"
            )
        replica = await self._registry.get(old_id)
        if replica.aside:
            raise RecoveryRefused(f"the copy on {context.config.me} is set aside: {replica.aside}")
        old, doubt = replica.register, replica.voter.record.in_doubt
        lost = await self._lost_voters(old)
        new_id = self._new_id(old) if old.exists and listing.state in ("live", "trash") else None
        missing = set(await context.store.files.lacking([each.file for each in old.files.values() if not each.file.upload]))
        in_doubt = tuple(update.ref for request in (doubt.requests if doubt else ()) for update in request.updates)[:REFS_SHOWN]
        report = RecoveryReport("planned", old_id, new_id, old.position.version, len(old.refs), lost, in_doubt, len(missing))
        if not accept_loss:
            return report
        if new_id and not await self._copied(actor, old, new_id, missing):
            return dataclasses.replace(report, state="copying")
        await self._writer.change(actor, lambda access: _rebound(access, old_id, new_id, listing))
        log.warning("repository recovered", repository=old_id, version=report.version, kept=new_id)
        return dataclasses.replace(report, state="done")

    async def _lost_voters(self, old: Register) -> tuple[NodeId, ...]:
        """Refuses unless too many are lost, and no other node has a newer copy."""
        context = self._context
        versions = {context.config.me: old.position.version}

        async def ask(node: NodeId) -> None:
            with suppress(TransportError):
                status = await context.peers.ask(node, Query(old.repository), timeout_s=ANSWER_S)
                if status.committed.version or not status.set_aside:
                    versions[node] = status.committed.version

        await asyncio.gather(*map(ask, context.nodes.others))
        alive = [node for node in old.voters.nodes if node in versions]
        if len(alive) >= old.voters.majority:
            raise RecoveryRefused(f"a majority of its voters answers ({', '.join(alive)}), so it needs no recovery")
        if (best := max(versions, key=versions.__getitem__)) != context.config.me:
            raise RecoveryRefused(f"{best} has a newer copy, at version {versions[best]}: use --from {best}")
        return tuple(node for node in old.voters.nodes if node not in versions)

    def _new_id(self, old: Register) -> RepoId:
        """Refuses if the copy could not be completed."""
        context = self._context
        if len(old.packs) > PACKS_PER_REQUEST_MAX:
            raise RecoveryRefused("it has too many packs: save it with 'gitquorum repo mirror --local', and import that")
        if dead := sorted(context.peers.heartbeats.unanswering.intersection(self._catalog.wanted(old.repository))):
            raise RecoveryRefused(f"its copies would go to {', '.join(dead)} again: run 'gitquorum node drain' for each first")
        suffix = sha256(f"{context.config.me} {old.position.digest}".encode()).hexdigest()[:12]
        owner, _, name = old.repository.partition("/")
        return RepoId(f"{owner}/{name[: SEGMENT_MAX - len(suffix) - 1]}-{suffix}")

    async def _copied(self, actor: str, old: Register, new_id: RepoId, missing: set[LargeFile]) -> bool:
        """Steps 1 and 2. Whether the new id has all its voters."""
        catalog = self._catalog
        hidden = Listing(
            (self._context.config.me,),
            new_id,
            "abandoned",
            catalog.placement_id(old.repository),
            catalog.home_of(old.repository),
        )
        growing = replace(hidden, state="recovering")
        await self._writer.change(actor, lambda now: {} if new_id in now.lists.entries else listed(now.lists, new_id, hidden))
        if catalog.get(new_id) == hidden:
            await self._fill(actor, old, new_id, missing)
            await self._writer.change(
                actor, lambda now: listed(now.lists, new_id, growing) if now.lists.get(new_id) == hidden else {}
            )
        if catalog.get(new_id) != growing:
            raise RecoveryRefused(f"the id {new_id} is in use")
        return len((await self._context.locator.find(new_id)).voters.nodes) >= len(catalog.wanted(new_id))

    async def _fill(self, actor: str, old: Register, new_id: RepoId, missing: set[LargeFile]) -> None:
        context = self._context

        async def submit(kind: ChangeKind, **parts: Any) -> None:
            txn, at_ms = context.entropy.txn_id(), context.clock.wall_ms()
            request = Request(txn, actor, context.config.me, at_ms, parent=old.repository, **parts)
            outcome = await self._writes.submit(kind, RepositoryName.parse(new_id), request, always, atomic=True)
            if outcome.kind is not OutcomeKind.COMMITTED:
                raise ReadUnavailable(f"the copy is unfinished: {outcome.reason}; try again")

        replica = await self._registry.get(new_id)
        new = replica.register
        if not new.exists:
            await submit(ChangeKind.CREATE, head=old.head)
        files = [each.file for name, each in old.files.items() if name not in new.files and each.file not in missing]
        for first in range(0, len(files), FILES_PER_REQUEST_MAX):
            await submit(ChangeKind.UPLOAD, lfs=LfsUpdate(adds=tuple(files[first : first + FILES_PER_REQUEST_MAX])))
        refs = sorted((ref for ref in old.refs if ref not in new.refs), key=lambda ref: ref == old.head)
        packs = old.needs(0).packs if refs else ()
        await (await self._registry.get(old.repository)).place()
        if problem := await replica.packs.stage(await replica.packs.link(packs, old.repository), ()):
            raise RecoveryRefused(f"the copy on {context.config.me} is incomplete: {problem}")
        for portion in portions(refs):
            updates = tuple(RefUpdate(ref, ZERO_OID, old.refs[ref].oid, old.refs[ref].peeled) for ref in portion)
            await submit(ChangeKind.UPDATE, updates=updates, packs=packs, head=old.head if portion[-1] == old.head else None)
            packs = ()


def _rebound(access: Snapshot, old_id: RepoId, new_id: RepoId | None, before: Listing) -> Tags:
    """Step 3. Settings and hooks go by name, so they stay as they are."""
    lists = access.lists
    if lists.get(old_id) != before:
        raise RecoveryRefused("it was renamed, deleted or recovered meanwhile")
    tags = listed(lists, old_id, replace(before, state="abandoned", pending=False, settings=None))
    if new_id is None or (new := lists.get(new_id)) is None:
        return tags
    return tags | listed(lists.updated(tags), new_id, replace(before, nodes=new.nodes, placed_by=new.placed_by, pending=False))
