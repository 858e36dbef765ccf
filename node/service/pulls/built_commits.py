"""Delivers a commit that the server has built for a client, such as an edit or a revert.

That is an ordinary push by the client, so every rule applies. It moves its ref by compare-and-set.
If another push comes first, the commit is built again, on the new tip.

A writer's new pull request takes two writes: its branch, and then its record. History has the
caller's key for the first, and the record for the second. So a repetition makes only the write that
is missing. A reader's is a proposal, which is one write.
"""

from collections.abc import Awaitable, Callable, Container
from dataclasses import dataclass, replace
from hashlib import sha256
from itertools import chain, count
from typing import NamedTuple

from node.common.ports.errors import EditRefused
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.names import check_writable_ref
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.records.access.mail import commit_address
from node.records.access.protection.protect import has_branches, refused
from node.records.access.rules import Credential, Proposing, Right, Ruling, Who, right_of
from node.records.pulls import people
from node.records.pulls.commits import Identity
from node.records.pulls.destinations import TOPIC_LENGTH_MAX, ToTopic
from node.records.pulls.edits import Edited, check_body, check_open, checked_title
from node.records.pulls.errors import AlreadyWritten
from node.records.pulls.records import Pull, branch_ref
from node.records.pulls.suggestions import Applied
from node.service.access.authorizer import Access
from node.service.pulls.merging import has_lost_a_race
from node.service.pulls.proposals import Offer, Proposals
from node.service.pulls.reads import PullReader, tip_of
from node.service.pulls.requests import NewPull, Requests
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written
from node.service.read.reads import Consistency, Reads
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.push import as_stream
from node.service.write.writes import Writes

SUFFIX_LENGTH = 6

type Build = Callable[[Register, str], Awaitable[Applied]]
"""Builds the commit on a parent, which is empty for a repository's first commit. It is called again
after a lost race, and raises if the change does not fit that parent."""


@dataclass(frozen=True, slots=True)
class ToBranch:
    name: str
    start: str = ""
    """If it is given, the branch must be new, and begins at this commit."""


@dataclass(frozen=True, slots=True)
class ToNewPull:
    """The commit is built on the tip of ``base``."""

    base: str
    topic: str
    """The name of the new head. It gets a suffix that makes it unique."""
    title: str
    body: str = ""


@dataclass(frozen=True, slots=True)
class ToPull:
    number: int


type Target = ToBranch | ToNewPull | ToPull


class Delivered(NamedTuple):
    branch: str
    number: int
    """The pull request's number, or 0. With a number, ``branch`` may be empty."""
    outcome: Outcome | None
    """It is never REJECTED."""


@dataclass(frozen=True, slots=True)
class BuiltCommits:
    reads: Reads
    reader: PullReader
    writer: PullWriter
    requests: Requests
    proposals: Proposals
    pushes: ClientPushes
    writes: Writes
    access: Access

    async def deliver(self, caller: Caller, target: Target, build: Build) -> Delivered:
        """With the caller's key, a repetition returns the first result. Raises ``NodeError``."""
        try:
            match target:
                case ToBranch():
                    return await self._to_branch(caller, target, build)
                case ToNewPull():
                    return await self._to_new_pull(caller, target, build)
                case ToPull():
                    return await self._to_pull(caller, target.number, build)
        except AlreadyWritten as earlier:
            return Delivered("", earlier.receipt.number, None)

    def identity(self, who: Who) -> Identity:
        login = people.login_of(who)
        return Identity(login, commit_address(self.access.state, login))

    def obstacle(self, register: Register, who: Who, branch: str) -> str:
        """Predicts why the client cannot push a new commit to the branch, if it cannot.
        Locks and ``pre_receive`` judge only the push itself."""
        if self.access.open:
            return ""
        state = self.access.state
        if who.may < Right.WRITE:
            return f"the {who.noun} {who.name} does not allow pushes"
        if right_of(state, who, register.repository) < Right.WRITE:
            return "you may not push to this repository"
        ref = branch_ref(branch)
        unknown = Oid("1" * register.object_format.oid_digits)
        update = RefUpdate(ref, tip_of(register, branch) or ZERO_OID, unknown)
        found = refused(state, who, register.repository, register.head, [update], register.refs)
        if ref in found.anyway:
            return f"{branch} is {found.anyway[ref]}"
        return f"a commit must pass checks before it gets to {branch}" if found.statuses else ""

    def obstacle_in(self, register: Register, who: Who, pull: Pull) -> str:
        """Like ``obstacle``, for the head of a pull request."""
        if not pull.is_open:
            return f"#{pull.number} is {pull.state}"
        if pull.branch is None:
            return people.why_not_pushable(self.access.state, who, register.repository, pull)
        return self.obstacle(register, who, pull.branch)

    def can_open_pull(self, register: Register, by: Credential) -> bool:
        """Whether ``ToNewPull`` is worth offering to the client."""
        return self._may_propose(register, by) or self._is_writing_account(register, by)

    def _may_propose(self, register: Register, by: Credential) -> bool:
        return self.access.allows(by, Right.PROPOSE, Proposing(register.repository))

    def _is_writing_account(self, register: Register, by: Credential) -> bool:
        if self.access.open:
            return True
        decision = self.access.judge(by, Right.WRITE, register.repository)
        is_account = people.is_account(self.access.state, decision.who)
        return is_account and decision.answer is Ruling.ALLOWED

    async def _to_branch(self, caller: Caller, target: ToBranch, build: Build) -> Delivered:
        name = target.name
        check_writable_ref(branch_ref(name))

        async def once(attempt: Attempt) -> Written[Delivered] | None:
            if earlier := await self._pushed_before(attempt):
                return earlier
            tip = tip_of(attempt.register, name)
            if tip and target.start:
                raise EditRefused(f"the branch {name} exists already: choose another name")
            if not (tip or target.start) and has_branches(attempt.register.refs):
                raise EditRefused(f"there is no branch {name}: choose a new branch instead")
            return await self._push(attempt, name, tip or target.start, build)

        return (await self.writer.run(caller, Right.WRITE, once)).value

    async def _to_pull(self, caller: Caller, number: int, build: Build) -> Delivered:
        async def once(attempt: Attempt) -> Written[Delivered] | None:
            if earlier := await self._pushed_before(attempt):
                return earlier
            register = attempt.register
            stored = await self.writer.read(attempt, number)
            await self.writer.require_pusher(attempt, stored.pull)
            check_open(stored.pull, "it takes no more commits")
            if branch := stored.pull.branch:
                return await self._push(attempt, branch, _required_tip(register, branch), build)

            await self.writer.take_branch(attempt, stored.pull.head_ref)
            built = await build(register, stored.pull.head_oid)
            edited = Edited(await self.reader.with_pushers(register, stored.pull))
            edited.change(head_oid=Oid(built.commit))
            moved = await self.proposals.move(attempt, stored, edited, built.pack)
            return moved and Written(Delivered("", number, moved.outcome), register, moved.outcome)

        return (await self.writer.run(caller, Right.READ, once)).value._replace(number=number)

    async def _to_new_pull(self, caller: Caller, target: ToNewPull, build: Build) -> Delivered:
        """Writers get a proposal only if the rules let them create no branch."""
        checked_title(target.title)
        check_body(target.body)
        check_writable_ref(branch_ref(target.topic))
        who = await self.writer.admit(caller, Right.READ)
        register = await self.reads.read(caller.name, Consistency.LOCAL)
        is_barred = self.obstacle(register, who, free_name(register, target.topic, ()))
        needs_proposal = is_barred and self._may_propose(register, caller.by)
        if needs_proposal or not self._is_writing_account(register, caller.by):
            return await self._propose(caller, target, build)
        return await self._open_with_branch(caller, target, build)

    async def _propose(self, caller: Caller, target: ToNewPull, build: Build) -> Delivered:
        """The topic follows from the key, so that a repetition finds the first proposal."""
        await self.writer.admit(caller, Right.PROPOSE)
        register = await self.reads.read(caller.name, Consistency.LINEARIZABLE)
        built = await build(register, _required_tip(register, target.base))
        suffix = sha256((caller.key or built.commit).encode()).hexdigest()[:SUFFIX_LENGTH]
        topic = f"{target.topic[: TOPIC_LENGTH_MAX - SUFFIX_LENGTH - 1]}-{suffix}"
        offer = Offer(Oid(built.commit), built.pack, target.title, target.body, expected=ZERO_OID)
        opened = await self.proposals.offer(caller, ToTopic(target.base, topic), offer)
        return Delivered("", opened.value.pull.number, opened.outcome)

    async def _open_with_branch(self, caller: Caller, target: ToNewPull, build: Build) -> Delivered:
        async def once(attempt: Attempt) -> Written[Delivered] | None:
            if earlier := await self._pushed_before(attempt):
                return earlier
            register = attempt.register
            taken = {each.branch for each in await self.reader.open_summaries(register)}
            branch = free_name(register, target.topic, taken)
            return await self._push(attempt, branch, _required_tip(register, target.base), build)

        pushed = (await self.writer.run(caller, Right.WRITE, once)).value
        if pushed.outcome and pushed.outcome.kind is not OutcomeKind.COMMITTED:
            return pushed
        wanted = NewPull(target.title, pushed.branch, target.base, target.body)
        try:
            # Another node would begin again, and without a key make a second branch.
            opened = await self.requests.open(replace(caller, elsewhere=None), wanted)
        except EditRefused as error:
            reason = f"the commit is on the branch {pushed.branch}, but {error}"
            raise EditRefused(reason) from error
        return Delivered(pushed.branch, opened.value.pull.number, opened.outcome)

    async def _pushed_before(self, attempt: Attempt) -> Written[Delivered] | None:
        register = attempt.register
        key = _key_in_history(attempt)
        if key is None:
            return None
        earlier = await self.writes.pushed_with(attempt.caller.name, key, register.position.version)
        return Written(_delivered_by(earlier), register, earlier) if earlier else None

    async def _push(
        self, attempt: Attempt, branch: str, parent: str, build: Build
    ) -> Written[Delivered] | None:
        """Call ``_pushed_before`` first. Returns ``None`` after a lost race."""
        caller = attempt.caller
        register = attempt.register
        ref = branch_ref(branch)
        await self.writer.take_branch(attempt, ref)
        built = await build(register, parent)
        key = _key_in_history(attempt)
        output = HookOutput()
        request = PushRequest(
            caller.name,
            [Command(ref, tip_of(register, branch) or ZERO_OID, Oid(built.commit))],
            as_stream(built.pack),
            say=output.add,
            key=key,
            searched_to=register.position.version if key else None,
            txn=caller.take_txn(),
        )
        outcome = await self.pushes.push(request, caller.by)
        if outcome.kind is not OutcomeKind.REJECTED:
            return Written(Delivered(branch, 0, outcome), register, outcome)
        if has_lost_a_race(outcome) or outcome.code_of(ref) is Reason.SEARCH_OUTDATED:
            return None
        reason = dict(outcome.rejections).get(ref) or outcome.reason
        raise EditRefused(output.after(f"the push to {branch} is refused: {reason}"))


def _key_in_history(attempt: Attempt) -> str | None:
    """A repository that is created again under its name keeps its history."""
    key = attempt.caller.key
    scoped = f"{attempt.register.deleted_at_version} {attempt.login} {key}"
    return key and f"built {sha256(scoped.encode()).hexdigest()}"


def _delivered_by(earlier: Outcome) -> Delivered:
    assert earlier.change is not None
    update = next(each.updates[0] for each in earlier.change.requests if each.txn == earlier.txn)
    return Delivered(update.ref.removeprefix("refs/heads/"), 0, earlier)


def _required_tip(register: Register, branch: str) -> Oid:
    tip = tip_of(register, branch)
    if tip is None:
        raise EditRefused(f"the branch {branch} was deleted")
    return tip


def free_name(register: Register, topic: str, taken: Container[str | None]) -> str:
    def is_free(name: str) -> bool:
        ref = branch_ref(name)
        return not (name in taken or ref in register.refs or ref in register.refs.folders)

    return next(filter(is_free, chain([topic], (f"{topic}-{number}" for number in count(2)))))
