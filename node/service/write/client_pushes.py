"""Admits a client's push, and chooses the ``Pusher`` with which ``push.py`` runs it. A new default
branch is admitted here too, because the same protection rules apply to it. Only releases,
pull requests and restores may push the hidden refs of metadata."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

from node.cluster.peers.catalog import Catalog
from node.common.ports.errors import HistorySkipped
from node.common.ports.journal import Journal
from node.common.ports.objects import Quarantine
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, RefName, TxnId
from node.protocol.model.metadata_refs import (
    METADATA_PREFIX,
    RESTORE_OPTION,
    is_metadata,
    shown_updates,
)
from node.protocol.model.names import RESTORED_REFS_OPTION, RepositoryName
from node.protocol.model.reasons import Reason
from node.protocol.model.reserved_refs import NAMES_RESERVED
from node.records.access.rules import (
    AccessRefused,
    Credential,
    Decision,
    Proposing,
    Right,
    Ruling,
    Who,
)
from node.records.catalog.repositories import Resolved
from node.service.access.authorizer import Access
from node.service.read.reads import Consistency, Reads
from node.service.write.command import Arrival, Command, CopySearch, PushRequest, Refusals
from node.service.write.proposal_pushes import ImportPusher, ProposalPusher
from node.service.write.protection import ProtectionVerdict, Protector, StatusRequirement
from node.service.write.push import Pushes
from node.service.write.pusher import ClientPusher, Pusher
from node.service.write.received import Received
from node.service.write.request import Admit
from node.service.write.restores import RESTORED_PACK_BYTES, continues_restore, is_from_backup
from node.service.write.revalidation import Revalidation
from node.service.write.writes import Writes


class ClientPushes:
    """Checks the right to push before anything is read from the client.
    Methods raise the errors of ``Pushes.run``."""

    def __init__(
        self,
        journal: Journal,
        catalog: Catalog,
        access: Access,
        protector: Protector,
        pushes: Pushes,
        reads: Reads,
        writes: Writes,
    ) -> None:
        self._reads = reads
        self._writes = writes
        self._journal = journal
        self._catalog = catalog
        self._access = access
        self._protector = protector
        self._pushes = pushes

    async def push(self, request: PushRequest, by: Credential) -> Outcome:
        """Runs a push.
        Over HTTP, its outcome also accounts for the other copies that git may have sent (D1)."""
        if request.arrival is None:
            return await self._push(request, by)

        async def push(search: CopySearch) -> Outcome:
            return await self._push(replace(request, search=search), by)

        return await self.once(request, request.arrival, by, push)

    async def once(
        self,
        request: PushRequest,
        arrival: Arrival,
        by: Credential,
        push: Callable[[CopySearch], Awaitable[Outcome]],
    ) -> Outcome:
        """See ``Repeats.once``."""
        who = self._access.judge(by, Right.WRITE, request.name.key).who
        with request.wait.on("the other nodes"):
            return await self._writes.repeats.once(replace(arrival, actor=who.name), push)

    async def _push(self, request: PushRequest, by: Credential) -> Outcome:
        name = request.name
        who = await self._access.require(by, Right.WRITE, name.key)
        client = ClientPusher(self._access, self._protector, request, by, who)
        is_at_outpost = isinstance(name, Resolved) and name.outpost
        if is_at_outpost:
            # There must be no await between the access check and this line.
            client.access_version = self._catalog.version

        if RESTORED_REFS_OPTION in request.options:
            await self._access.require(by, Right.ADMIN)
            client.is_restore = True
            if await self._is_part_of_restore(request):
                client.obeys_quotas = False
                client.obeys_locks = False
                if by.operator:
                    client.obeys_pre_receive = False
                    request = replace(request, source_bytes=RESTORED_PACK_BYTES)
        if RESTORE_OPTION not in request.options:
            return await self._pushes.run(request, client)

        admit = partial(self._access.require, by, Right.ADMIN)
        admin = await admit()
        restorer = RestorePusher(self._protector, name, admin, admit)
        restorer.access_version = client.access_version
        restorer.may_lack_files = client.may_lack_files
        return await self._pushes.run(request, restorer)

    async def _is_part_of_restore(self, request: PushRequest) -> bool:
        consistency = Consistency.LOCAL if request.is_new else Consistency.LINEARIZABLE
        register = await self._reads.read(request.name, consistency)
        if not continues_restore(register, request.commands):
            return False
        try:
            return await is_from_backup(self._journal, register)
        except HistorySkipped:
            return False

    async def push_release(self, request: PushRequest, by: Credential) -> Outcome:
        who = await self._access.require(by, Right.WRITE, request.name.key)
        pusher = ReleasePusher(self._access, self._protector, request, by, who)
        return await self._pushes.run(request, pusher)

    async def push_pull(
        self,
        request: PushRequest,
        by: Credential,
        merged: RefName | None,
        head: RefName,
        recheck: Callable[[Who], None],
    ) -> Outcome:
        who = await self._access.require(by, Right.WRITE, request.name.key)
        pusher = PullPusher(self._access, self._protector, request, by, who)
        pusher.merged = merged
        pusher.head = head
        pusher.recheck = recheck
        return await self._pushes.run(request, pusher)

    @asynccontextmanager
    async def receive_proposal(
        self, request: PushRequest, by: Credential
    ) -> AsyncIterator[Received]:
        """``request`` has one command, whose ref is a proposal's. Raises ``PushRefused`` too."""
        who = await self._access.require(by, Right.PROPOSE, Proposing(request.name.key))
        pusher = ProposalPusher(self._access, self._protector, request, by, who)
        async with self._pushes.receive(request, pusher) as received:
            yield received

    @asynccontextmanager
    async def receive_import(self, request: PushRequest, by: Credential) -> AsyncIterator[Received]:
        """Like ``receive_proposal``, for the commits of many pull requests."""
        who = await self._access.require(by, Right.ADMIN, request.name.key)
        pusher = ImportPusher(self._access, self._protector, request, by, who)
        pusher.may_lack_files = True
        async with self._pushes.receive(request, pusher) as received:
            yield received

    async def set_head(self, name: RepositoryName, head: RefName, *, by: Credential) -> Outcome:
        """Changes the default branch. Returns REJECTED if that branch does not exist, or if its tip
        lacks the statuses that the rules for ``HEAD`` require, or the review.
        ``head`` must be a valid name."""
        who = await self._protector.admit_head(name, by)
        if is_candidate(head):
            return _rejected(f"{NAMES_RESERVED}: choose another branch")
        contexts = self._protector.required_of_head(name, who)
        needs_review = self._protector.head_needs_review(name, who)
        seen = None

        async def admit() -> None:
            who_now = await self._protector.admit_head(name, by)
            contexts_now = self._protector.required_of_head(name, who_now)
            needs_review_now = self._protector.head_needs_review(name, who_now)
            if contexts_now != contexts or needs_review_now != needs_review:
                changed = "the protection rules have just changed: try again"
                raise AccessRefused(Decision(Ruling.FORBIDDEN, who_now, changed))

        if contexts or needs_review:
            seen = await self._reads.read(name, Consistency.LINEARIZABLE)
            if head not in seen.refs:
                return _rejected(f"{head} is not a branch here: push it first")
            tip = seen.refs.get(seen.head)
            if needs_review and tip and tip != seen.refs[head]:
                return _rejected(
                    "the default branch moves only by a merge, "
                    f"so {head} must be at the same commit as {seen.head}"
                )
            required = StatusRequirement(seen.refs[head].oid, contexts)
            if contexts and head != seen.head:
                reason = await self._protector.refuses_head(name, head, required)
                if reason:
                    return _rejected(f"the default branch is {reason}")

        outcome = await self._writes.point_head(name, head, who.name, admit, seen)
        is_rejected = outcome.kind is OutcomeKind.REJECTED
        if is_rejected and outcome.code in (Reason.REF_MOVED, Reason.GC_BEGAN):
            return outcome.with_reason(
                "the repository changed while the statuses were checked: try again"
            )
        return outcome


def _rejected(reason: str) -> Outcome:
    return Outcome(OutcomeKind.REJECTED, TxnId(""), reason=reason, sent=False)


class ReleasePusher(ClientPusher):
    """Pushes a release with its new tag, so that neither exists alone.
    Protection and ``pre_receive`` see only the tag."""

    obeys_quotas = False
    shows_options = False
    may_name_hidden_refs = True  # the node has built the commands

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        return await super().protect(shown_updates(updates), quarantine, revalidation)


class PullPusher(ReleasePusher):
    """Moves a branch together with a pull request's record. The push is the client's in every other
    respect."""

    obeys_quotas = True
    select = Pusher.select  # a merge also deletes its candidate
    head: RefName
    """The default branch with which the request was judged. It decides which rules apply."""
    recheck: Callable[[Who], None]
    """Raises if the rights of now no longer allow the merge."""

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        """The branch that is only compared is not pushed to, so its rules do not apply.
        No rule, and no limit of a token, applies to the removal of a candidate."""
        moving = [
            update
            for update in updates
            if update.old != update.new and not is_candidate(update.ref)
        ]
        verdict = await super().protect(moving, quarantine, revalidation)
        if verdict.head in (None, self.head):
            return verdict
        refusals = {update.ref: Reason.HEAD_MOVED.sentence() for update in moving}
        return ProtectionVerdict(Refusals(refusals), verdict.grounds, verdict.head)

    async def admit(self) -> None:
        await super().admit()
        self.recheck(self._who)


class RestorePusher(Pusher):
    """``gitquorum restore``, run by a cluster admin.
    It may create these refs, but neither move nor delete them."""

    def __init__(self, protector: Protector, name: RepositoryName, who: Who, admit: Admit) -> None:
        super().__init__(who.name, admit)
        self._protector = protector
        self._name = name
        self._who = who

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        await self._protector.admit_restored_metadata(self._name, self._who, revalidation)
        return await super().protect(updates, quarantine, revalidation)

    def select(self, commands: Sequence[Command]) -> tuple[Sequence[RefUpdate], Refusals]:
        if all(map(_creates_metadata, commands)):
            return super().select(commands)
        reason = (
            f"a push with the option {RESTORE_OPTION.decode()} may only create refs below "
            f"{METADATA_PREFIX}"
        )
        return (), {RefName(command.ref): reason for command in commands}


def _creates_metadata(command: Command) -> bool:
    return is_metadata(command.ref) and command.old == ZERO_OID
