"""Duplicates this node's copy of a repository under a new ID, for a recovery. Every step can be
repeated.

The new repository is first listed as ``abandoned``, with this node as its only voter, and is filled
like a fork. Its state then becomes ``recovering``, and the rebalancer adds the other voters. Its
``follows`` field names the original until recovery ends.
"""

from collections.abc import Collection
from itertools import batched
from typing import Any

from msgspec.structs import replace

from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import PACKS_PER_REQUEST_MAX, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, RepoId
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LargeFile, LfsUpdate
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import visible
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import for_copy
from node.protocol.unset import UNSET
from node.records.access.state import AccessState
from node.records.catalog.repositories import Listing
from node.records.catalog.repository_edits import Tags, listed
from node.service.quorum_loss.reports import RecoveryRefused
from node.service.records.writer import RecordWriter
from node.service.repositories.fork import portions
from node.service.write.request import WriteRequest, always, new_header
from node.service.write.writes import Writes


class Successors:
    """Creates the new repositories for this node's recoveries. Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        replicas: Replicas,
        writes: Writes,
        writer: RecordWriter,
    ) -> None:
        self._env = env
        self._locator = cluster.locator
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._writes = writes
        self._writer = writer

    async def make(
        self,
        actor: str,
        old_id: RepoId,
        new_id: RepoId,
        source: Register,
        missing: Collection[LargeFile],
    ) -> None:
        """Copies ``source``, except for the ``missing`` large files.
        An outpost's copy uses its home repository's placement."""
        catalog = self._catalog
        like = catalog.lists.home_id(old_id)
        me = self._env.config.me
        region = catalog.home_of(like)
        hidden = Listing(
            (me,), new_id, "abandoned", catalog.placement_id(like), region, follows=old_id
        )

        def reveal(access: AccessState) -> Tags:
            listing = access.lists.get(new_id)
            if listing is None or listing.state != "abandoned":
                return {}
            return listed(access.lists, new_id, replace(hidden, state="recovering"))

        await self._writer.change(
            actor,
            lambda now: {} if new_id in now.lists.entries else listed(now.lists, new_id, hidden),
        )
        listing = catalog.get(new_id)
        if listing and (listing.state, listing.nodes) == ("abandoned", (me,)):
            await self._fill(actor, source, new_id, missing)
            await self._writer.change(actor, reveal)
        listing = catalog.get(new_id)
        if listing is None or listing.state != "recovering":
            raise RecoveryRefused(f"the ID {new_id} is in use")

    async def is_replicated(self, new_id: RepoId) -> bool:
        """Whether the new repository has as many voters as placement requires."""
        location = await self._locator.find(new_id)
        return len(location.voters.nodes) >= len(self._catalog.wanted(new_id))

    async def _fill(
        self, actor: str, old: Register, new_id: RepoId, missing: Collection[LargeFile]
    ) -> None:
        """Copies everything except the outpost refs.
        An outpost detects the recovery because its receipt ref is missing."""

        async def submit(kind: ChangeKind, **parts: Any) -> None:
            request = Request(*new_header(self._env, actor), parent=old.repository, **parts)
            outcome = await self._writes.submit(
                WriteRequest(kind, RepositoryName.parse(new_id), request, always, atomic=True)
            )
            if outcome.kind is not OutcomeKind.COMMITTED:
                raise ReadUnavailable(
                    f"could not finish copying the repository: {outcome.reason}; try again"
                )

        replica = await self._replicas.get(new_id)
        new = replica.register
        if not new.exists:
            await submit(
                ChangeKind.CREATE,
                head=old.head if old.exists else None,
                object_format=old.chosen_format or UNSET,
            )

        files = [
            each.file
            for name, each in old.files.items()
            if name not in new.files and each.file not in missing
        ]
        for batch in batched(files, FILES_PER_REQUEST_MAX, strict=False):
            await submit(ChangeKind.UPLOAD, lfs=LfsUpdate(adds=batch))
        wanted = (*visible(for_copy(old).refs), *filter(is_metadata, old.refs))
        refs = sorted(
            (ref for ref in wanted if ref not in new.refs), key=lambda ref: ref == old.head
        )
        if not refs:
            return

        packs = tuple(pack for pack in old.needs(0).packs if pack.name not in new.packs)
        original = await self._replicas.get(old.repository)
        await original.write_out()
        unlinked = await replica.packs.link(packs, old.repository)
        problem = await replica.packs.stage(unlinked, ())
        if problem:
            raise RecoveryRefused(f"the copy on {self._env.config.me} is incomplete: {problem}")
        while len(packs) > PACKS_PER_REQUEST_MAX:
            await submit(ChangeKind.UPDATE, packs=packs[:PACKS_PER_REQUEST_MAX])
            packs = packs[PACKS_PER_REQUEST_MAX:]
        for portion in portions(refs):
            updates = tuple(
                RefUpdate(ref, ZERO_OID, old.refs[ref].oid, old.refs[ref].peeled) for ref in portion
            )
            await submit(
                ChangeKind.UPDATE,
                updates=updates,
                packs=packs,
                head=old.head if portion[-1] == old.head else None,
            )
            packs = ()
