"""Asks the code owners for a review of what they own.

The request is an ordinary one, so lists, webhooks and mail need not know ``CODEOWNERS``. A write
that opens a pull request for a branch, or makes one ready, includes the owners. A push cannot find
them, so a write of the cluster follows it. The push's coordinator makes that write. The other
voters check later, and find nothing to do unless the coordinator has failed.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from node.common.backoff import Backoff
from node.common.jobs import WorkQueue
from node.common.ports.errors import Busy, EditRefused, HistorySkipped, NodeError, RepositoryAbsent
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.effects import Apply
from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.proposal_refs import PULL_REF_PREFIX
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right
from node.records.pulls import notes
from node.records.pulls.commits import Commits
from node.records.pulls.edits import Edited
from node.records.pulls.records import Pull
from node.records.pulls.review_requests import with_owners
from node.service.access.authorizer import Access
from node.service.pulls.copies import copied_by
from node.service.pulls.reads import PullReader, number_in
from node.service.pulls.store import OPEN_REFS, StoredPull
from node.service.pulls.writes import Attempt, Caller, CommitsFor, PullWriter
from node.service.read.reads import Consistency, Reads

FIRST_DELAY_S = 0.2
LATER_DELAY_S = 30.0
"""How long the other voters wait."""
RETRIES = Backoff(first_s=1.0, longest_s=60.0)
ATTEMPTS_MAX = 10
REPOSITORIES_MAX = 2000
BRANCHES_MAX = 2000
"""Beyond so many waiting repositories, or branches of one, a push asks no owner."""
AT_ONCE = 2
_CLIENT = "code owners"
_HEADS = ("refs/heads/", PULL_REF_PREFIX)


class _Batch(NamedTuple):
    repository: RepoId
    delay_s: float


class _Branch(NamedTuple):
    ref: RefName
    is_import: bool
    """An import's push asks nobody to review a pull request that was imported too."""


@dataclass(slots=True)
class _Pushed:
    branches: set[_Branch] = field(default_factory=set)
    version: int = 0


class OwnerRequests:
    def __init__(
        self,
        me: NodeId,
        reads: Reads,
        reader: PullReader,
        writer: PullWriter,
        access: Access,
        commits_for: CommitsFor,
    ) -> None:
        self._me = me
        self._by = Credential(operator=me)
        self._reads = reads
        self._reader = reader
        self._writer = writer
        self._access = access
        self._commits_for = commits_for
        self._pushed: dict[_Batch, _Pushed] = {}
        self.job: WorkQueue[_Batch] = WorkQueue(
            "owner_requests",
            self._follow,
            keys_max=REPOSITORIES_MAX,
            at_once=AT_ONCE,
            retry=RETRIES,
            attempts_max=ATTEMPTS_MAX,
            on_error=self._failed,
        )

    async def added_to(self, register: Register, pull: Pull, commits: Commits) -> Pull:
        """Returns the record with the owners that have not been asked yet. Raises ``NodeError``."""
        if not self._access.open and not pull.draft and self._reader.has_branches(register, pull):
            with suppress(EditRefused):  # the change is too large
                ownership = await commits.owners(register, pull.base_oid, pull.head_oid)
                rules = (each.protection for each in self._reader.rules(register, pull))
                are_required = any(each.needs_owners for each in rules)
                return with_owners(
                    self._access.state,
                    register.repository,
                    pull,
                    ownership,
                    are_required=are_required,
                )
        return pull

    def on_change(self, repository: RepoId, effect: Apply | None) -> None:
        """Notes the branches that a commit has moved.
        If this node has not applied it, the voters that have do the work."""
        if effect is None:
            return
        register = effect.register
        has_pulls = any(ref in register.refs for ref in OPEN_REFS)
        if not (has_pulls and self._me in register.voters.nodes and not self._access.open):
            return
        branches = [
            _Branch(update.ref, notes.is_import(request))
            for request in effect.change.requests
            if not copied_by(register, request)
            for update in notes.moves(request)[:BRANCHES_MAX]
            if update.ref.startswith(_HEADS) and not update.deletes and update.old != update.new
        ]
        is_coordinator = effect.certificate and effect.certificate.ballot.node == self._me
        batch = _Batch(repository, FIRST_DELAY_S if is_coordinator else LATER_DELAY_S)
        if branches and self.job.add(batch, batch.delay_s):
            pushed = self._pushed.setdefault(batch, _Pushed())
            if len(pushed.branches) < BRANCHES_MAX:
                pushed.branches.update(branches)
                pushed.version = register.position.version

    async def _follow(self, batch: _Batch) -> None:
        """Branches that are pushed meanwhile wait for the next call."""
        pushed = self._pushed[batch]
        branches = pushed.branches
        pushed.branches = set()
        failed = await self._ask_all(batch.repository, pushed.version, branches)
        pushed.branches |= failed
        if failed:
            raise Busy("some code owners have not been asked yet")
        if not pushed.branches:
            del self._pushed[batch]

    def _failed(self, batch: _Batch, error: Exception) -> None:
        if self.job.failures_of(batch) >= ATTEMPTS_MAX:
            del self._pushed[batch]

    async def _ask_all(
        self, repository: RepoId, version: int, branches: set[_Branch]
    ) -> set[_Branch]:
        """Returns the branches that need another attempt."""
        name = RepositoryName.parse(repository)
        heads = {each.ref.removeprefix("refs/heads/") for each in branches}
        numbers = {number for each in branches if (number := number_in(each.ref))}
        try:
            register = await self._reads.read(name, Consistency.LOCAL, version)
            summaries = await self._reader.store.open_on(register, heads, numbers)
        except RepositoryAbsent:
            return set()
        except NodeError:
            return branches
        failed = set()
        for each in summaries:
            pushes = {_Branch(each.head_ref, is_import=False)}
            if not each.imported:
                pushes.add(_Branch(each.head_ref, is_import=True))
            if pushes.isdisjoint(branches):
                continue
            try:
                await self._ask(name, register, each.number)
            except NodeError:
                failed |= pushes & branches
        return failed

    async def _ask(self, name: RepositoryName, register: Register, number: int) -> None:
        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> None:
            edited.pull = await self.added_to(attempt.register, edited.pull, attempt.commits)

        pull = (await self._reader.get(register, number)).pull
        if pull.asked_owners:  # an admin must stand in for an owner who has pushed
            with suppress(HistorySkipped):
                pull = await self._reader.with_pushers(register, pull)
        if await self.added_to(register, pull, self._commits_for(self._by, _CLIENT)) != pull:
            caller = Caller(name, self._by, is_cluster=True)
            written = await self._writer.edit(caller, Right.WRITE, number, change)
            if written.outcome and written.outcome.kind is not OutcomeKind.COMMITTED:
                raise Busy(written.outcome.reason)
