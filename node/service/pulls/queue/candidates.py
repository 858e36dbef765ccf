"""Builds the candidates of merge queues, and reads what CI has reported on them.

A candidate's branch is written together with the record that names it, so neither outlasts the
other. The record alone says which commit may land.

A writer can compute a candidate before the cluster does, so statuses from before it was built do
not count. The exception is a fast-forward, whose candidate is the head and could be merged
directly. Later statuses count as the rule says. They belong to the commit, so a build of that very
commit on another branch cannot be told from the queue's own.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.common.ports.objects import Quarantine
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.candidate_refs import CandidateName, is_made_by_queue
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.protection.protect import Rule, required_by
from node.records.access.records import SYSTEM
from node.records.access.rules import Right, Who
from node.records.pulls.commits import Landing
from node.records.pulls.edits import Edited
from node.records.pulls.queue import Build
from node.records.pulls.records import Candidate, Departure, Pull, branch_ref
from node.service.access.authorizer import Access
from node.service.metadata.commits import joined_packs
from node.service.metadata.records import Status
from node.service.metadata.required import RequiredStatuses
from node.service.metadata.summary import Summarizer
from node.service.pulls.attention.announcements import note_for
from node.service.pulls.attention.facts import FAILED
from node.service.pulls.checks import ShownCheck, checks_of
from node.service.pulls.merging import has_lost_a_race
from node.service.pulls.reads import tip_of
from node.service.pulls.store import PullStore, StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written, as_cluster
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.protection import ProtectionVerdict, Protector
from node.service.write.push import Pushes, as_stream
from node.service.write.pusher import Pusher
from node.service.write.revalidation import Revalidation


@dataclass(frozen=True, slots=True)
class Candidates:
    """Methods raise ``NodeError``."""

    store: PullStore
    writer: PullWriter
    pushes: Pushes
    protector: Protector
    statuses: RequiredStatuses
    access: Access

    async def publish(
        self, giver: Caller, attempt: Attempt, stored: StoredPull, parent: Oid, landing: Landing
    ) -> Written[None] | None:
        """Makes the landing's commit the candidate. Returns ``None`` if it has lost a race, and
        raises ``EditRefused`` if the branch cannot be created."""
        register = attempt.register
        pull = stored.pull
        assert pull.intent is not None
        candidate = await self._candidate(attempt, pull, parent, landing)
        who = await self.writer.admit(giver, Right.WRITE)
        move = RefUpdate(pull.base_ref, parent, candidate.commit)
        edited = Edited(pull)
        edited.change(
            intent=replace(pull.intent, is_queued=True, candidate=candidate, conflicts_with=None)
        )
        prepared = await self.writer.prepare(attempt, stored, edited)
        ref = branch_ref(candidate.branch)
        if ref in register.refs and not is_made_by_queue(register.refs, ref):
            raise EditRefused(f"The older branch {candidate.branch} is in the way: delete it")
        commands = [
            Command(ref, tip_of(register, candidate.branch) or ZERO_OID, candidate.commit),
            *(Command(each.ref, each.old, each.new) for each in prepared.built.updates),
        ]
        pack = joined_packs(register.object_format, landing.pack, prepared.built.content.pack)
        request = PushRequest(
            giver.name,
            commands,
            as_stream(pack),
            atomic=True,
            note=await note_for(self.store, register, stored, edited),
            source_bytes=len(pack),
        )
        pusher = _CandidatePusher(self.protector, giver.name, who, move)
        outcome = await self.pushes.run(request, pusher)
        if outcome.kind is OutcomeKind.COMMITTED:
            prepared.remember()
        if outcome.kind is not OutcomeKind.REJECTED:
            return Written(None, register, outcome)
        if has_lost_a_race(outcome):
            return None
        reason = dict(outcome.rejections).get(ref) or outcome.reason
        raise EditRefused(f"The candidate is refused: {reason}")

    async def _candidate(
        self, attempt: Attempt, pull: Pull, parent: Oid, landing: Landing
    ) -> Candidate:
        commit = Oid(landing.commit)
        earlier = (
            [] if commit == pull.head_oid else await self.statuses.of(attempt.register, commit)
        )
        suffix = parent if Feature.CANDIDATE_NAMES.allowed_at(self.access.state.level) else commit
        return Candidate(
            branch=CandidateName(pull.base, pull.number, suffix).branch,
            commit=commit,
            tree=landing.assessment.tree,
            parent=parent,
            built_ms=attempt.now_ms,
            after_status=max((each.id for each in earlier), default=0),
        )

    async def build_of(
        self, register: Register, candidate: Candidate | None, rules: Sequence[Rule]
    ) -> Build | None:
        """Returns ``None`` if there is no candidate, or if its branch is missing."""
        if candidate is None or tip_of(register, candidate.branch) != candidate.commit:
            return None
        contexts = [context for rule in rules for context in required_by(rule.protection)]
        question = register, candidate.commit, contexts, candidate.after_status
        lacking = await self.statuses.lacking(*question)
        if not lacking:
            return Build("passed")
        required, others = await self.statuses.counted(*question)
        for status in required:
            if status.state in FAILED:
                return Build("failed", lacking, status.target_url or "")
        reported = {each.context.casefold() for each in required}
        names = dict.fromkeys(each.context for each in contexts)
        urls = (each.target_url for each in required if each.state == "pending")
        return Build(
            "pending" if required or others else "unreported",
            lacking,
            url=next(filter(None, urls), ""),
            missing=tuple(name for name in names if name.casefold() not in reported),
            is_running=any(each.state == "pending" for each in (*required, *others)),
        )

    async def failures(
        self, register: Register, departure: Departure, rules: Sequence[Rule]
    ) -> list[Status]:
        """Returns the required statuses that have made a candidate fail. A later report on that
        commit does not hide them."""
        candidate = departure.candidate
        if departure.cause != "failed" or candidate is None:
            return []
        found = await self.statuses.of(register, candidate.commit, candidate.after_status)
        failed = [each for each in found if each.state in FAILED]
        checks = checks_of(Summarizer(self.access, register.repository)(failed), rules)
        return [each.status for each in checks if each.status and each.is_required]

    async def checks(
        self, register: Register, candidate: Candidate, rules: Sequence[Rule]
    ) -> list[ShownCheck]:
        found = await self.statuses.of(register, candidate.commit, candidate.after_status)
        return checks_of(Summarizer(self.access, register.repository)(found), rules)


class _CandidatePusher(Pusher):
    """The rules and the locks judge a candidate when it lands. ``pre_receive`` gets that move now
    too, because a hook that examines only new commits would find none then."""

    obeys_quotas = True
    may_lack_files = True

    def __init__(
        self, protector: Protector, name: RepositoryName, giver: Who, landing: RefUpdate
    ) -> None:
        super().__init__(SYSTEM, as_cluster)
        self._protector = protector
        self._name = name
        self._giver = giver
        self._landing = landing

    async def protect(
        self, updates: Sequence[RefUpdate], quarantine: Quarantine, revalidation: Revalidation
    ) -> ProtectionVerdict:
        output = HookOutput()
        reason = await self._protector.program_refusal(
            self._name, self._giver, output.add, [self._landing], quarantine, revalidation
        )
        refusals = {each.ref: output.after(reason) for each in updates} if reason else {}
        return ProtectionVerdict(refusals, None, None)
