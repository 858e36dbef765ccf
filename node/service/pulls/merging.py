"""Merges a pull request, and updates its branch. Each is one atomic push by the client:

    the branch that moves   from the tip that was merged onto, to the result
    the other branch        stays at the commit that was merged
    the request's record    from the version that was judged, to the one with the evidence

If any of them has moved, nothing is written, and the pull request is judged again. So a merge
cannot overtake an acknowledged push or veto, and a pull request is merged exactly if its base has
moved.

An automatic merge is the same push, with its giver's credential. From a queue, the base moves to
the candidate, whose branch is deleted. The merge is still computed and judged as if it were direct,
and the candidate must have its tree. It only makes up for the branch being behind.

A proposal has no branch to compare, because its record has its commit.

If the repository wants that, another push then deletes the merged branch (``branches.py``).
"""

import asyncio
import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.reasons import Reason
from node.records.access.mail import commit_address
from node.records.access.merge_settings import merge_settings
from node.records.access.rules import AccessRefused, Decision, Right, Ruling, Who
from node.records.pulls import people
from node.records.pulls.commits import CommitOptions, Identity, Landing
from node.records.pulls.edits import Edited, check_body, check_open, checked_title, custom, joined
from node.records.pulls.errors import HeadMoved, NotMergeable
from node.records.pulls.queue import awaited
from node.records.pulls.records import Candidate, CountedStatus, Evidence, Intent, Method, Pull
from node.records.pulls.requirements import Judgment, MergeFacts, approved_diffs, judge
from node.records.pulls.suggestions import Applied
from node.service.access.authorizer import Access
from node.service.metadata.commits import joined_packs
from node.service.metadata.required import RequiredStatuses
from node.service.pulls.attention.announcements import note_for
from node.service.pulls.branches import Branches
from node.service.pulls.proposals import Proposals
from node.service.pulls.reads import PullReader
from node.service.pulls.store import StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.lfs_pointers import OPTION as MISSING_FILES_OPTION
from node.service.write.push import as_stream

STATUSES_KEPT = 100
"""How many statuses the evidence keeps, besides the required ones."""
RIGHTS_FRESH_S = 1.0
"""For so long, a merge's later attempts rely on its own query of the access records. A node pauses
between such queries, so a second one would take longer than the whole merge."""
_STALE = (Reason.REF_MOVED, Reason.REF_EXISTS, Reason.REF_ABSENT, Reason.HEAD_MOVED)


@dataclass(frozen=True, slots=True)
class MergeOptions:
    method: Method = "merge"
    head: str | None = None
    """If it is given, the branch must be at this commit."""
    title: str | None = None
    message: str | None = None
    base: str | None = None
    """If it is given, the pull request's base must have this name."""


@dataclass(frozen=True, slots=True)
class Move:
    ref: RefName
    old: Oid
    landing: Landing | Applied
    other: RefName | None = None
    """The branch that is merged, which must stay at its tip."""
    is_merge: bool = False
    recheck: Callable[[Who], None] = lambda who: None


@dataclass(frozen=True, slots=True)
class Merges:
    """Methods raise ``NodeError``."""

    reader: PullReader
    writer: PullWriter
    pushes: ClientPushes
    statuses: RequiredStatuses
    branches: Branches
    proposals: Proposals
    access: Access

    async def merge(self, caller: Caller, number: int, options: MergeOptions) -> Written[Edited]:
        """Raises ``NotMergeable`` and ``HeadMoved`` too."""
        options = checked(options)
        now = asyncio.get_running_loop().time
        fresh_until = -inf

        async def once(attempt: Attempt) -> Written[Edited] | None:
            nonlocal fresh_until
            stored = await self.writer.read(attempt, number)
            await self.writer.take_branch(attempt, stored.pull.base_ref)
            if now() >= fresh_until:
                # An approver who was disabled through another node must not count.
                await self.access.require_fresh()
                fresh_until = now() + RIGHTS_FRESH_S
            return await self._merge(attempt, stored, options)

        return await self.writer.run(caller, Right.WRITE, once)

    async def land(
        self, caller: Caller, attempt: Attempt, stored: StoredPull
    ) -> Written[Edited] | None:
        """Makes one attempt at the merge that the record's intent asks for. ``caller`` has
        the giver's credential. Raises ``NotMergeable`` too."""
        intent = stored.pull.intent
        assert intent is not None
        await self.writer.take_branch(attempt, stored.pull.base_ref)
        await self.access.require_fresh()
        who = await self.writer.admit(caller, Right.WRITE)
        attempt = dataclasses.replace(attempt, caller=caller, who=who)
        return await self._merge(attempt, stored, _options_of(intent), intent)

    async def result_on(self, attempt: Attempt, pull: Pull, parent: Oid) -> Landing:
        """Returns what the record's intent would land if the base were at ``parent``."""
        assert pull.intent is not None
        giver = people.present(self.access.state, pull.intent.giver)
        options = self._commit_options(giver, pull, _options_of(pull.intent))
        options = replace(options, is_candidate=True)
        return await attempt.commits.land(attempt.register, parent, pull.head_oid, (), options)

    async def _merge(
        self,
        attempt: Attempt,
        stored: StoredPull,
        options: MergeOptions,
        intent: Intent | None = None,
    ) -> Written[Edited] | None:
        register = attempt.register
        is_automatic = intent is not None
        pull = await self.reader.with_pushers(register, stored.pull)
        _check_base(pull, options.base)
        landing = None
        if self.reader.has_branches(register, pull):
            _check_head(pull, options.head)
            commit_options = self._commit_options(attempt.login, pull, options)
            diffs = approved_diffs(self.access.state, pull)
            landing = await attempt.commits.land(
                register, pull.base_oid, pull.head_oid, diffs, commit_options
            )
        assessment = landing.assessment if landing else None
        facts = await self.reader.facts(
            register, pull, attempt.who, assessment, options.method, is_automatic=is_automatic
        )
        judgment = judge(self.access.state, attempt.who, facts)
        candidate = intent.candidate if intent else None
        if unmet := awaited(judgment) if candidate else judgment.unmet:
            raise NotMergeable(". ".join(each.reason for each in unmet))
        assert landing is not None, "a pull request without its branches has an unmet requirement"
        if not landing.commit:
            raise NotMergeable(landing.obstacle)
        if candidate:
            landing = await self._as_tested(attempt, facts, landing, candidate)

        def recheck(who: Who) -> None:
            is_same = self.reader.rules(register, pull, is_automatic=is_automatic) == facts.rules
            if not is_same or judge(self.access.state, who, facts) != judgment:
                reason = "the rules or an approver's rights have just changed: try again"
                raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))

        evidence = await self._evidence(attempt, facts, judgment, options.method, landing, intent)
        edited = Edited(self._with_present_names(facts))
        edited.change(
            state="merged", closed_ms=attempt.now_ms, size=landing.size, evidence=evidence
        )
        if pull.proposal:  # the merge publishes its head
            edited.change(visibility=self.access.state.repository(register.repository).visibility)
        other = None if pull.proposal else pull.head_ref
        move = Move(pull.base_ref, pull.base_oid, landing, other, True, recheck)
        written = await self.push(attempt, stored, edited, move)
        is_merged = written and written.outcome and written.outcome.kind is OutcomeKind.COMMITTED
        if is_merged and merge_settings(self.access.state, register.repository).deletes_branches:
            attempt.turns.release_hidden()
            await self.branches.delete_merged(attempt.caller, pull.number)
        return written

    async def _as_tested(
        self, attempt: Attempt, facts: MergeFacts, landing: Landing, candidate: Candidate
    ) -> Landing:
        """Puts the candidate in the place of the new commit, if it has what was just judged."""
        if (candidate.parent, candidate.tree) != (facts.base, landing.assessment.tree):
            raise NotMergeable("The candidate is not what a merge would give now: ask again")
        register = attempt.register
        contexts = self.reader.required_statuses(register, attempt.who, facts.rules)
        question = register, candidate.commit, contexts, candidate.after_status, facts.pull
        if lacking := await self.statuses.lacking(*question):
            raise NotMergeable(f"The candidate lacks required statuses: {lacking}")
        return replace(landing, commit=candidate.commit, pack=b"")

    def _with_present_names(self, facts: MergeFacts) -> Pull:
        """The record becomes a part of the evidence, which has the names at the merge."""
        present = partial(people.present, self.access.state)
        pushers = joined(facts.pull.pushers, *(each.accounts for each in facts.makers.values()))
        author = present(facts.pull.author)
        return replace(facts.pull, author=author, pushers=joined(map(present, pushers)))

    def _commit_options(self, committer: str, pull: Pull, options: MergeOptions) -> CommitOptions:
        author = people.present(self.access.state, pull.author)
        title = options.title
        message = options.message
        if options.method == "merge":
            title = title or f"Merge pull request #{pull.number} from {pull.head}"
            message = pull.title if message is None else message
        title = title or f"{pull.title} (#{pull.number})"
        return CommitOptions(
            options.method, self.identity(committer), self.identity(author), title, message
        )

    def identity(self, login: str) -> Identity:
        return Identity(login, commit_address(self.access.state, login))

    async def _evidence(
        self,
        attempt: Attempt,
        facts: MergeFacts,
        judgment: Judgment,
        method: Method,
        landing: Landing,
        intent: Intent | None,
    ) -> Evidence:
        register = attempt.register
        contexts = self.reader.required_statuses(register, attempt.who, facts.rules)
        candidate = intent.candidate if intent else None
        tested = candidate.commit if candidate else facts.pull.head_oid
        after = candidate.after_status if candidate else 0
        required, others = await self.statuses.counted(
            register, tested, contexts, after, facts.pull
        )
        statuses = tuple(
            CountedStatus(each.context, each.state, each.creator)
            for each in (*required, *others[:STATUSES_KEPT])
        )
        numbers = [rule.protection.approvals for rule in facts.rules]
        return Evidence(
            merged_by=attempt.who.name,
            method=method,
            commit=Oid(landing.commit),
            approvers=judgment.approvers,
            statuses=statuses,
            approvals_required=max((each for each in numbers if each is not None), default=None),
            exempt=judgment.is_exempt,
            owners=judgment.owners,
            asked_by=attempt.login if intent else "",
            asked_ms=intent.asked_ms if intent else 0,
            tested=tested if intent and statuses else None,
        )

    async def update_branch(
        self, caller: Caller, number: int, head: str | None, base: str | None = None
    ) -> Written[Edited]:
        """Merges the base into the pull request's branch.
        ``head`` and ``base`` are as in ``MergeOptions``."""

        async def once(attempt: Attempt) -> Written[Edited] | None:
            register = attempt.register
            stored = await self.writer.read(attempt, number)
            await self.writer.require_pusher(attempt, stored.pull)
            await self.writer.take_branch(attempt, stored.pull.head_ref)
            pull = await self.reader.with_pushers(register, stored.pull)
            check_open(pull, "its branch cannot be updated")
            _check_base(pull, base)
            if not self.reader.has_branches(register, pull):
                raise EditRefused(f"{pull.head} or {pull.base} was deleted")
            if head not in (None, pull.head_oid):
                raise custom("expected head sha didn't match current head ref")
            title = f"Merge branch '{pull.base}' into {pull.head}"
            updater = self.identity(attempt.login)
            commit_options = CommitOptions("merge", updater, updater, title, None)
            landing = await attempt.commits.land(
                register, pull.head_oid, pull.base_oid, (), commit_options
            )
            if pull.base_oid in landing.assessment.forks:
                raise custom("There are no new commits on the base branch")
            if not landing.commit:
                raise custom(landing.obstacle or landing.assessment.obstacle)

            edited = Edited(pull)
            if pull.pushed_oid == pull.head_oid:
                edited.change(pushed_oid=landing.commit)
            edited.change(head_oid=landing.commit, updaters=joined(pull.updaters, [attempt.login]))
            move = Move(pull.head_ref, pull.head_oid, landing, pull.base_ref, is_merge=False)
            return await self.push(attempt, stored, edited, move)

        return await self.writer.run(caller, Right.READ, once)

    async def push(
        self, attempt: Attempt, stored: StoredPull, edited: Edited, move: Move
    ) -> Written[Edited] | None:
        """Moves a branch, or a proposal, together with the record. Returns ``None`` after a lost
        race."""
        if edited.pull.proposal and not move.is_merge:
            return await self.proposals.move(attempt, stored, edited, move.landing.pack)
        caller = attempt.caller
        register = attempt.register
        prepared = await self.writer.prepare(attempt, stored, edited)
        commands = [Command(move.ref, move.old, Oid(move.landing.commit))]
        if move.other:
            other = register.refs[move.other].oid
            commands.append(Command(move.other, other, other))
        commands += (Command(each.ref, each.old, each.new) for each in prepared.built.updates)
        packs = filter(None, (move.landing.pack, prepared.built.content.pack))
        pack = joined_packs(register.object_format, *packs)
        output = HookOutput()
        # The pushes to two merged branches have checked their large files.
        request = PushRequest(
            caller.name,
            commands,
            as_stream(pack),
            atomic=True,
            options=(MISSING_FILES_OPTION,) if move.other or move.is_merge else (),
            say=output.add,
            note=await note_for(self.reader.store, register, stored, edited),
            txn=caller.take_txn(),
            source_bytes=len(pack),
        )
        merged = move.ref if move.is_merge else None
        outcome = await self.pushes.push_pull(
            request, caller.by, merged, register.head, move.recheck
        )
        if outcome.kind is OutcomeKind.COMMITTED:
            prepared.remember()
        if outcome.kind is not OutcomeKind.REJECTED:
            return Written(edited, register, outcome)
        if has_lost_a_race(outcome):
            return None
        reason = dict(outcome.rejections).get(move.ref) or outcome.reason
        said = output.after(f"The push to {move.ref} is refused: {reason}")
        raise (NotMergeable if move.is_merge else EditRefused)(said)


def has_lost_a_race(outcome: Outcome) -> bool:
    """The reason for a stale hidden ref has no code. A quota refuses the branch too."""
    refs = [ref for ref, _ in outcome.rejections]
    is_stale = any(outcome.code_of(ref) in _STALE for ref in refs)
    return is_stale or (bool(refs) and all(map(is_metadata, refs)))


def checked(options: MergeOptions) -> MergeOptions:
    """Raises ``EditRefused``."""
    title = checked_title(options.title) if options.title else None
    check_body(options.message)
    return dataclasses.replace(options, title=title)


def check_expected(pull: Pull, options: MergeOptions) -> None:
    """Raises ``HeadMoved``."""
    _check_base(pull, options.base)
    _check_head(pull, options.head)


def _options_of(intent: Intent) -> MergeOptions:
    return MergeOptions(intent.method, intent.head, intent.title, intent.message, intent.base)


def _check_head(pull: Pull, expected: str | None) -> None:
    if expected is not None and expected != pull.head_oid:
        raise HeadMoved("Head branch was modified. Review and try the merge again")


def _check_base(pull: Pull, expected: str | None) -> None:
    if expected not in (None, pull.base):
        raise HeadMoved(f"The base was changed to {pull.base}. Review and try again")
