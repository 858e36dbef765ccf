"""Finishes changes of a repository's name or state (N5, N6), and empties the trash.

The change is already committed in the list of repositories. Three idempotent steps remain, which
any node may run: write the label, delete the repository if it is being erased, and clear
``pending``. Normally the node that got the request runs them. Its client does not wait for the last
step, except after an erasure, where that step also changes the state.

The time in the trash starts at the latest time that the clocks allow, and ends by the earliest. If
a fast clock has put the start in the future, it is corrected once a majority agrees.
"""

import asyncio
from collections.abc import Callable
from contextlib import aclosing, suppress
from contextvars import Context
from dataclasses import replace
from math import inf

import structlog
from msgspec import structs

from node.cluster.peers.choice import as_preferred_writer, is_chosen
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.parts import ClusterView, Environment
from node.common.jobs import Periodic
from node.common.ports.errors import Busy, HistorySkipped, NodeError, ReadUnavailable
from node.common.tasks import Tasks
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import ChangeKind, Label, Request
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.model.times import AGREE_MS, UNDECIDED, Now
from node.protocol.queries import Location
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM
from node.records.access.state import AccessState
from node.records.catalog import repository_edits as naming
from node.records.catalog.index import Kind
from node.records.catalog.repositories import Action, Event, Listing, Transition
from node.records.catalog.repository_edits import DAY_MS, Tags, Unfinished
from node.service.read.reads import Reads
from node.service.records.writer import TRIES, RecordWriter
from node.service.write.request import Admit, WriteRequest, always, new_header
from node.service.write.unused_key import UnusedKey
from node.service.write.writes import Writes

ROUND_S = 5.0
"""The interval between checks.
A transition that is pending at two consecutive checks counts as abandoned."""
CLEAR_AFTER_S = 0.5
"""How long after the answer ``pending`` is cleared, so that this write does not compete with the
client's next one."""
EXPIRY_S = 60.0
"""The interval between two checks of the trash."""
SEARCHED_MAX = 256
"""How many of a repository's last changes are searched for one that another node has written."""

log = structlog.get_logger()


class Transitions:
    """Finishes this node's transitions, and any transitions abandoned by other nodes."""

    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        history: HistoryReader,
        reads: Reads,
        writes: Writes,
        writer: RecordWriter,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._history = history
        self._reads = reads
        self._writes = writes
        self._writer = writer
        self._tasks = tasks
        self._pending: dict[RepoId, Listing | None] = {}
        """The transitions that were pending at the last check."""
        self.takeover = Periodic(
            "abandoned_transitions", self._finish_abandoned, first_s=0, every_s=ROUND_S
        )
        self.expiry = Periodic("trash_expiry", self._expire_trash, every_s=EXPIRY_S)

    def step(
        self, action: Action, before: Listing, actor: str, key: str | None = None
    ) -> Transition:
        """Builds a ``Transition`` that records the current time and the current version of the
        repository list."""
        return Transition(
            action, before.name, actor, self._env.clock.wall_ms(), self._catalog.version, key
        )

    def trashing(self, before: Listing, actor: str, key: str | None, now: Now) -> Transition:
        """Builds the step into the trash, dated so that the time there cannot be short.
        Raises ``ReadUnavailable``."""
        if not now.known:
            raise ReadUnavailable(
                f"{UNDECIDED}, so nothing was deleted: try again, or use another node"
            )
        step = self.step("trashed", before, actor, key)
        return structs.replace(step, at_ms=max(step.at_ms, now.latest_ms))

    async def refresh(self) -> None:
        """Does ahead of time what ``change`` does first unless it is ``refreshed``."""
        await self._writes.expect_write(ACCESS_REPOSITORY)
        await self._writer.refresh()

    async def change(
        self,
        actor: str,
        edit: Callable[[AccessState], Tags],
        admit: Admit = always,
        unused: UnusedKey | None = None,
        *,
        refreshed: bool = False,
    ) -> Outcome | None:
        """Calls ``RecordWriter.change``. If an earlier transition blocks the change, makes sure of
        its label first, and clears its ``pending`` in the same write.

        The writer reads the list after that label is known. So the new transition records a version
        that is at least the label's, and its own label is not taken for a duplicate."""
        labeled: dict[RepoId, Transition] = {}

        def after_labeled(access: AccessState) -> Tags:
            cleared: Tags = {}
            for repository, step in labeled.items():
                cleared |= naming.finished(access.lists, repository, step)
            tags = edit(access.updated(cleared) if cleared else access)
            return cleared | tags if tags else {}

        await self._writes.expect_write(ACCESS_REPOSITORY)
        for attempt in range(TRIES):
            try:
                return await self._writer.change(
                    actor, after_labeled, admit, unused, refreshed=refreshed and not attempt
                )
            except Unfinished as earlier:
                listing = self._catalog.get(earlier.repository)
                if listing is None or not listing.pending or listing.last is None:
                    continue
                if listing.last.action == "erased":
                    await self.finish(earlier.repository)
                else:
                    await self._label(earlier.repository, listing, listing.last)
                    labeled[earlier.repository] = listing.last
        raise Busy("this repository is being renamed or deleted by other requests; try again")

    async def complete(self, repository: RepoId, written: Outcome) -> Outcome:
        """Finishes the transition that ``written`` has committed to the list. Returns the outcome
        of its label or deletion, whichever node has written that. Raises ``NodeError``."""
        assert written.position is not None
        list_version = written.position.version
        listing = self._catalog.get(repository)
        # A later transition begins only after this one is finished.
        is_last = listing and listing.last and listing.last.version < list_version
        if is_last and (outcome := await self.finish(repository, early=True)):
            return outcome

        found = await self._cluster.locator.find(repository, fresh=True)
        entry = await self._recorded(found, list_version)
        if entry is None:  # the present version includes the change
            return replace(without_position(written), position=found.position)
        return Outcome(
            OutcomeKind.COMMITTED,
            entry.change.requests[0].txn,
            self._cluster.nodes.quorum(repository, found.voters),
            len(found.voters.nodes),
            position=entry.change.position,
            change=entry.change,
            certificate=entry.certificate,
        )

    async def _recorded(self, found: Location, list_version: int) -> HistoryEntry | None:
        """Searches recent history for the transition that was committed at this version of the
        list. Its change is the first label of at least that version or, for an erasure, the
        deletion that follows this label."""
        register = Register(found.repository, found.voters)
        versions = range(1, found.position.version + 1)[-SEARCHED_MAX:]
        recorded = None
        deletion = None
        with suppress(HistorySkipped):
            async with aclosing(self._history.backward(register, versions)) as entries:
                async for entry in entries:
                    label = entry.change.requests[0].label
                    if entry.change.kind is ChangeKind.DELETE:
                        deletion = entry
                    elif label and label.version < list_version:
                        break
                    elif label and label.text:
                        recorded = deletion if Event.of(label.text).action == "erased" else entry
        return recorded

    async def finish(self, repository: RepoId, *, early: bool = False) -> Outcome | None:
        """Finishes the pending transition. With ``early``, it may return once the label is written.
        Returns the outcome, or ``None`` if another node was first. Raises ``NodeError``."""
        listing = self._catalog.get(repository)
        if listing is None or not listing.pending or listing.last is None:
            return None
        step = listing.last
        outcome = await self._label(repository, listing, step)
        if step.action == "erased":
            outcome = await self._erase(repository, listing, step)
        elif early and outcome is not None:
            # The task outlives the request, so it gets none of the request's context.
            Context().run(self._tasks.spawn, self._clear_later(repository, step))
            return outcome
        try:
            await self._clear(repository, step)
        except NodeError as error:  # the client waits only for the label
            if outcome is None:
                raise ReadUnavailable(str(error)) from error
        return outcome

    async def _label(
        self, repository: RepoId, listing: Listing, step: Transition
    ) -> Outcome | None:
        """Writes the label. Returns ``None`` if it was written before."""
        known = self._reads.peek(RepositoryName.parse(repository))
        if known and known.labeled > step.version:
            return None
        label = Label(self._catalog.version, Event(step.action, listing.name, step.previous).text)
        key = None if step.action == "erased" else step.key
        request = Request(*new_header(self._env, step.by), label=label, key=key)
        return await self._submit(ChangeKind.LABEL, repository, request, list_version=step.version)

    async def _clear(self, repository: RepoId, step: Transition) -> None:
        await self._writer.change(
            step.by, lambda access: naming.finished(access.lists, repository, step)
        )

    async def _clear_later(self, repository: RepoId, step: Transition) -> None:
        """After a failure, ``run`` or the next transition clears ``pending``."""
        await asyncio.sleep(CLEAR_AFTER_S)
        with suppress(NodeError):
            listing = self._catalog.get(repository)
            if listing and listing.pending and listing.last == step:
                await self._clear(repository, step)

    async def _erase(
        self, repository: RepoId, listing: Listing, step: Transition
    ) -> Outcome | None:
        """Deletes the repository. IDs can be reused, so the request includes the version of the
        previous deletion, and a late duplicate is rejected (N6). That version must be read while
        the list entry is still in state ``erasing``."""
        found = await self._cluster.locator.find(repository, fresh=True)
        await self._catalog.refresh()
        if not found.exists or self._catalog.get(repository) != listing:
            return None
        request = Request(*new_header(self._env, step.by), key=step.key)
        return await self._submit(
            ChangeKind.DELETE, repository, request, after=found.deleted_at_version
        )

    async def _submit(
        self,
        kind: ChangeKind,
        repository: RepoId,
        request: Request,
        *,
        list_version: int | None = None,
        after: int | None = None,
    ) -> Outcome | None:
        """Submits a label or a deletion.
        The coordinator uses the list version in ``listed`` to reject duplicate labels."""
        outcome = await self._writes.submit(
            WriteRequest(
                kind,
                RepositoryName.parse(repository),
                request,
                always,
                list_version=list_version,
                after=after,
            )
        )
        if outcome.kind in (OutcomeKind.ABORTED, OutcomeKind.UNKNOWN):
            raise ReadUnavailable(outcome.reason)
        return outcome if outcome.kind is OutcomeKind.COMMITTED else None

    # ------------------------------------------------------------ in the background

    async def _finish_abandoned(self) -> None:
        catalog = self._catalog
        for repository, listing in self._pending.items():
            if catalog.get(repository) == listing:
                await self._attend(repository)
        self._pending = {each: catalog.get(each) async for each in catalog.walk(Kind.PENDING)}

    async def _expire_trash(self) -> None:
        catalog = self._catalog
        now = self._env.clock.bounds()
        async for repository in catalog.expiring(0, now.earliest_ms):
            await self._attend(repository, self._erased_if_due)
        too_late_ms = now.latest_ms + catalog.lists.trash_days * DAY_MS
        async for repository in catalog.expiring(too_late_ms, inf):
            listing = catalog.get(repository)
            if listing and listing.last and now.ahead(listing.last.at_ms - AGREE_MS):
                await self._attend(
                    repository,
                    lambda each, access, now: naming.redated(access.lists, each, now.latest_ms),
                )

    async def _attend(
        self, repository: RepoId, edit: Callable[[RepoId, AccessState, Now], Tags] | None = None
    ) -> None:
        """Makes the edit by a confirmed time, and finishes any pending transition.
        One responsive node does this for all."""
        if not is_chosen(self._cluster.peers, as_preferred_writer(repository)):
            return
        try:
            if edit is None:
                await self._catalog.refresh()
            else:
                now = await self._env.clock.confirmed()
                await self.change(SYSTEM, lambda access: edit(repository, access, now))
            await self.finish(repository)
        except NodeError as error:
            log.info(
                "rename or deletion not finished yet", repository=repository, reason=str(error)
            )

    def _erased_if_due(self, repository: RepoId, access: AccessState, now: Now) -> Tags:
        listing = access.lists.get(repository)
        if listing is None or listing.state != "trash" or not now.passed(listing.until_ms):
            return {}
        return (
            {}
            if listing.outposts
            else naming.deleted(access, repository, self.step("erased", listing, SYSTEM))
        )


def without_position(written: Outcome) -> Outcome:
    """Removes the list's version from the outcome of a write of the list, because a client would
    take it for the version of its repository."""
    return replace(written, position=None, change=None, certificate=None)
