"""Forks a repository in four steps. The fork is filled by ordinary changes.

A fork gets only the objects that the copied refs reach, and so none of its parent's pull requests,
candidates, releases or removed commits. It shares each pack that holds nothing else. The rest of
its objects go into one new pack.

1. Create the fork. Its first change records the parent, so that a retry can recognize the fork.
2. Add the large files, by name only.
3. Hard-link the shared packs on each node, and copy the new one. All packs are added with the first
   refs, because their objects refer to each other.
4. Write the refs. The default branch comes last, and marks the fork as finished.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from itertools import batched
from typing import Any

from node.cluster.housekeeping.fork_cleanup import forked_roots
from node.cluster.peers.catalog import Catalog
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.distribute import Distributor
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import (
    DiskFull,
    HistorySkipped,
    NodeError,
    ReadUnavailable,
    RepositoryAbsent,
    RepositoryIncomplete,
)
from node.protocol.consensus.batch import CHANGE_BYTES_MAX, UPDATE_BYTES
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import INLINE_TOTAL_BYTES_MAX
from node.protocol.model.change import (
    MAINTENANCE,
    PACKS_PER_REQUEST_MAX,
    ChangeKind,
    PackRef,
    RefUpdate,
    Request,
)
from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LfsUpdate
from node.protocol.model.names import NODE_PREFIXES, RepositoryName
from node.protocol.model.register import ListedPack, Register
from node.protocol.model.reserved_refs import for_copy
from node.protocol.repack import is_empty, size_of
from node.records.access.protection.protect import of_owner
from node.records.access.records import SYSTEM
from node.records.access.rules import AccessRefused, Credential, Right, Who, client_of
from node.records.catalog.repositories import Resolved
from node.service.access.authorizer import Access
from node.service.read.contents import RepositoryContents
from node.service.read.incomplete import why_incomplete
from node.service.read.reads import Consistency, Reads
from node.service.records.notes import notes_of, with_notes
from node.service.repositories.names import NameService
from node.service.routing import require_local
from node.service.write.protection import require_lift
from node.service.write.quotas import QuotaService, stored_bytes
from node.service.write.request import WriteRequest, aborted, new_header
from node.service.write.writes import Writes

TRIES = 3
"""The maximum number of attempts at a fork.
An attempt can fail if the parent replaces a pack meanwhile (K4)."""
REFS_AT_ONCE = 20_000
FORKS_MAX = 4
FORKS_WAITING_MAX = 64
FORK_WAIT_S = 30.0

_ALONE = INLINE_TOTAL_BYTES_MAX + 1
"""An ``inline_bytes`` value that is large enough to prevent a request from being batched with
others."""


@dataclass(frozen=True, slots=True)
class Forked:
    """The result of forking. ``outcome`` belongs to the last change.
    The counts are valid only if that change was committed."""

    outcome: Outcome
    parent: Register
    """The parent, with only the packs and large files that a fork gets."""
    copied_bytes: int = 0
    """The size of the packs that could not be linked, summed over all nodes."""


class _NotCommitted(Exception):
    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome


class Forks:
    """Serves the fork requests that arrive at this node."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        catalog: Catalog,
        replicas: Replicas,
        distributor: Distributor,
        reads: Reads,
        contents: RepositoryContents,
        writes: Writes,
        access: Access,
        names: NameService,
        quotas: QuotaService,
    ) -> None:
        self._env = env
        self._storage = storage
        self._catalog = catalog
        self.replicas = replicas
        self.distributor = distributor
        self.reads = reads
        self._contents = contents
        self.writes = writes
        self._access = access
        self._names = names
        self._quotas = quotas
        self._limiter = ConcurrencyLimiter(
            "forks",
            at_once=FORKS_MAX,
            at_once_each=1,
            waiting=FORKS_WAITING_MAX,
            wait_s=FORK_WAIT_S,
        )

    async def fork(
        self,
        source: RepositoryName,
        name: RepositoryName,
        *,
        by: Credential,
        key: str | None,
        reuse_name: bool = False,
    ) -> Forked:
        """Forks ``source`` as ``name``, or resumes an unfinished fork. The outcome is REJECTED if
        another repository has that name. Also raises ``ReadRefused`` and ``NameUsed``."""

        async def admit() -> Who:
            # No client has WRITE on an archived repository.
            archived = self._access.state.repository(source.key).archived
            await self._access.require(by, Right.ADMIN if archived else Right.WRITE, source)
            if created is not None:
                return await self._access.require(by, Right.ADMIN, name.key)
            try:
                who = await self._names.admit_creation(by, name)
            except AccessRefused:
                if isinstance(name, Resolved):
                    # A name that the caller cannot read appears absent.
                    await self._access.require(by, Right.ADMIN, name.key)
                raise
            rules = of_owner(self._access.state, name.owner_id)
            # Its refs are copied unchecked.
            await require_lift(self._access, by, rules, "fork a repository into it")
            return who

        created: Outcome | None = None
        source = await self._access.resolve(source, by)
        async with (
            self._limiter.turn(name.key, client_of((await admit()).name)),
            AsyncExitStack() as stack,
        ):
            await require_local(source.key)
            parent, inherited = await self._read_parent(source)
            if await self._storage.store.files.lacking(
                [each.file for each in inherited.files.values() if not each.file.upload]
            ):
                raise ReadUnavailable(
                    f"this node lacks large files of {source}; use another node, or ask an operator"
                )
            # An earlier try may have stored part of the fork.
            if self._quotas.limits(name.owner_id):
                counted_bytes = await self._quotas.count(name.key)
                lacking_bytes = max(0, stored_bytes(inherited) - counted_bytes)
                stack.enter_context(await self._quotas.reserve(name.owner_id, lacking_bytes))
            created = await self._names.create(
                name, by=by, head=parent.head, key=key, parent=parent, reuse_name=reuse_name
            )
            if created.kind in (OutcomeKind.ABORTED, OutcomeKind.UNKNOWN):
                return Forked(created, inherited)
            name = self._catalog.lists.resolve(name)
            if (
                created.kind is OutcomeKind.REJECTED
                and not (await self.replicas.get(name.key)).votes
            ):
                # It cannot be a fork of this parent, or this node would be one of its voters.
                return Forked(created, inherited)
            for _ in range(TRIES):
                fork, finished = await self._unfinished(name, parent)
                # A retry with the same Idempotency-Key gets the original outcome; other requests
                # are rejected.
                if finished:
                    return Forked(created, inherited)
                if fork is None:
                    reason = "it exists, and was changed by others before the fork was complete"
                    taken = created.with_reason(reason, OutcomeKind.REJECTED)
                    return Forked(
                        taken if created.kind is OutcomeKind.COMMITTED else created, inherited
                    )
                filling = _Filling(self._env, self, inherited, fork, admit)
                try:
                    filled = await filling.run() or created
                    return Forked(
                        with_notes(filled, notes_of(created)), inherited, filling.copied_bytes
                    )
                except _NotCommitted as error:
                    failed = error.outcome
                if failed.kind is OutcomeKind.UNKNOWN:
                    break
                parent, inherited = await self._read_parent(source)
        reason = f"{failed.reason}; {name} exists but is unfinished: repeat the request to resume"
        kind = OutcomeKind.ABORTED if failed.kind is OutcomeKind.REJECTED else failed.kind
        return Forked(replace(failed, kind=kind, reason=reason), inherited)

    async def _read_parent(self, source: RepositoryName) -> tuple[Register, Register]:
        """Returns the parent, and the parent with only the packs and large files that a fork gets.
        Raises ``ReadRefused``."""
        for _ in range(TRIES):
            parent = for_copy(await self.reads.read(source, Consistency.LINEARIZABLE))
            incomplete = why_incomplete(parent)
            if incomplete:
                raise RepositoryIncomplete(f"{source} cannot be forked: {incomplete}")
            if len(parent.packs) > PACKS_PER_REQUEST_MAX:
                raise ReadUnavailable(
                    f"cannot fork {source}: it has over {PACKS_PER_REQUEST_MAX} packs; "
                    "try again after a repack"
                )
            try:
                return parent, await self._without_surplus(parent)
            except NodeError as error:
                failure = error.sentence
        raise ReadUnavailable(f"cannot fork {source}: {failure}; try again, or use another node")

    async def _without_surplus(self, parent: Register) -> Register:
        """Stages the new pack, if one is needed."""
        store = self._storage.store
        if store.repacker is None:
            return parent
        await self._contents.folder(parent)
        packs = parent.needs(0).packs
        roots = await asyncio.to_thread(forked_roots, parent)
        surplus = await store.repacker.surplus(
            parent.name, packs, roots, with_files=bool(parent.files)
        )
        changed: dict[str, ListedPack | None] = {pack.name: None for pack in surplus.packs}
        if surplus.packs and roots:
            left_bytes = store.free_bytes() - sum(map(size_of, surplus.packs))
            if left_bytes < self._env.config.free_bytes_min:
                raise DiskFull("there is not enough free disk space")
            shared = set(packs) - surplus.packs
            rest = await store.repacker.extract(parent.name, packs, roots, shared)
            if not is_empty(rest):
                changed[rest.name] = ListedPack(rest, parent.position.version)
        left_out = [name for name in surplus.files if name in parent.files]
        return replace(
            parent,
            packs=parent.packs.changed(changed),
            files=parent.files.changed(dict.fromkeys(left_out)),
        )

    async def _unfinished(
        self, name: RepositoryName, parent: Register
    ) -> tuple[Register | None, bool]:
        """Returns the fork and whether its default branch exists.
        The fork is ``None`` if another writer has changed it."""
        try:
            fork = await self.reads.read(name, Consistency.LINEARIZABLE)
        except RepositoryAbsent:  # it was deleted meanwhile
            return None, False
        since = fork.deleted_at_version
        head = None
        finished = False
        while since < fork.position.version:
            page = await self._storage.journal.history(name.key, since, 16)
            if not page:
                raise HistorySkipped(name.key, since + 1)
            changes = (entry.change for entry in page if entry.change.kind not in MAINTENANCE)
            requests = (request for change in changes for request in change.requests)
            for request in requests:
                is_collection_piece = (
                    request.actor == SYSTEM and request.packs and not request.updates
                )
                if request.parent != parent.repository and not is_collection_piece:
                    return None, finished
                head = head or request.head
                finished |= any(update.ref == head for update in request.updates)
            since += len(page)
        return fork, finished


class _Filling:
    """One attempt to copy the missing content from ``parent`` to ``fork``.
    It never moves an existing ref."""

    def __init__(
        self,
        env: Environment,
        forks: Forks,
        parent: Register,
        fork: Register,
        admit: Callable[[], Awaitable[Who]],
    ) -> None:
        self.copied_bytes = 0
        self._forks = forks
        self._env = env
        self._parent = parent
        self._fork = fork
        self._name = RepositoryName.parse(fork.name)
        self._admit = admit

    async def run(self) -> Outcome | None:
        """Returns the outcome of the last change, or ``None`` if there was nothing to do.
        Raises ``_NotCommitted``."""
        parent = self._parent
        fork = self._fork
        last = None
        files = [each.file for name, each in parent.files.items() if name not in fork.files]
        for batch in batched(files, FILES_PER_REQUEST_MAX, strict=False):
            last = await self._submit(ChangeKind.UPLOAD, lfs=LfsUpdate(adds=batch))
        if any(each.file.upload for each in parent.files.values()):
            await self._check_bucket()
        wanted = (
            ref for ref in parent.refs if ref not in fork.refs and not ref.startswith(NODE_PREFIXES)
        )
        refs = sorted(wanted, key=lambda ref: ref == parent.head)
        packs = parent.needs(0).packs if refs else ()
        if packs:
            await self._stage(packs)
        for portion in portions(refs):
            updates = tuple(
                RefUpdate(ref, ZERO_OID, parent.refs[ref].oid, parent.refs[ref].peeled)
                for ref in portion
            )
            head = parent.head if portion[-1] == parent.head else None
            last = await self._submit(ChangeKind.UPDATE, updates=updates, head=head, packs=packs)
            packs = ()
        return last

    async def _check_bucket(self) -> None:
        """Checks that the parent still lists its large files.
        Otherwise, the files may have been removed from the bucket."""
        now = await self._forks.reads.read(
            RepositoryName.parse(self._parent.name), Consistency.LINEARIZABLE
        )
        if any(
            name not in now.files or now.files[name].file != each.file
            for name, each in self._parent.files.items()
        ):
            self._fail(f"large files were removed from {self._parent.name} meanwhile")

    async def _stage(self, packs: tuple[PackRef, ...]) -> None:
        def copied(size_bytes: int) -> None:
            self.copied_bytes += size_bytes

        replica = await self._forks.replicas.get(self._name.key)
        parent = await self._forks.replicas.get(self._parent.repository)
        await parent.write_out()
        unlinked = await replica.packs.link(packs, parent.repository)
        new = {pack for pack in packs if pack.name not in parent.register.packs}
        copied(sum(map(size_of, new.union(unlinked))))
        problem = await replica.packs.stage(unlinked, (), source=parent.repository)
        problem = problem or await self._forks.distributor.on_peers(
            replica.register, packs, lambda _: None, parent=self._parent.repository, copied=copied
        )
        if problem:
            self._fail(problem)

    async def _submit(self, kind: ChangeKind, **parts: Any) -> Outcome:
        fork = self._fork
        actor = (await self._admit()).name
        parts |= {"marked": fork.marked, "dropped": fork.dropped, "parent": self._parent.repository}
        request = Request(*new_header(self._env, actor), **parts)
        outcome = await self._forks.writes.submit(
            WriteRequest(
                kind,
                self._name,
                request,
                self._admit,
                atomic=True,
                inline_bytes=_ALONE,
                after=fork.deleted_at_version,
            )
        )
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise _NotCommitted(outcome)
        return outcome

    def _fail(self, reason: str) -> None:
        raise _NotCommitted(aborted(self._env, self._env.entropy.txn_id(), reason))


def portions(refs: Sequence[RefName]) -> Iterator[Sequence[RefName]]:
    """Split ``refs`` into groups that each fit into one change."""
    first = size = 0
    for number, ref in enumerate(refs):
        size += len(ref.encode()) + UPDATE_BYTES
        if number - first == REFS_AT_ONCE or size > CHANGE_BYTES_MAX:
            yield refs[first:number]
            first = number
            size = len(ref.encode()) + UPDATE_BYTES
    if refs:
        yield refs[first:]
