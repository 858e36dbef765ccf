"""Delivers a commit that the server has built for a client, such as an edit or a revert.

That is an ordinary push by the client, so every rule applies. It moves its ref by compare-and-set.
If another push comes first, the commit is built again, on the new tip.

A new pull request takes two writes: its branch, and then its record. History has the caller's key
for the first, and the record for the second. So a repetition makes only the write that is missing.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from hashlib import sha256
from itertools import count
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
from node.records.access.rules import Right, Who, right_of
from node.records.pulls import people
from node.records.pulls.commits import Identity
from node.records.pulls.edits import check_body, check_open, checked_title
from node.records.pulls.errors import AlreadyWritten
from node.records.pulls.records import branch_ref
from node.records.pulls.suggestions import Applied
from node.service.access.authorizer import Access
from node.service.pulls.merging import has_lost_a_race
from node.service.pulls.reads import PullReader, tip_of
from node.service.pulls.requests import NewPull, Requests
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.push import as_stream
from node.service.write.writes import Writes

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
    """The name of the new head. It gets a number if it is taken."""
    title: str
    body: str = ""


@dataclass(frozen=True, slots=True)
class ToPull:
    number: int


type Target = ToBranch | ToNewPull | ToPull


class Delivered(NamedTuple):
    commit: str
    branch: str
    number: int
    """The pull request's number, or 0."""
    outcome: Outcome | None
    """It is never REJECTED."""


class _Place(NamedTuple):
    """Where one attempt puts its commit."""

    branch: str
    parent: str


@dataclass(frozen=True, slots=True)
class BuiltCommits:
    reader: PullReader
    writer: PullWriter
    requests: Requests
    pushes: ClientPushes
    writes: Writes
    access: Access

    async def deliver(self, caller: Caller, target: Target, build: Build) -> Delivered:
        """With the caller's key, a repetition returns the first result. Raises ``NodeError``."""
        match target:
            case ToBranch():
                return await self._to_branch(caller, target, build)
            case ToNewPull():
                return await self._to_new_pull(caller, target, build)
            case ToPull():
                return await self._to_pull(caller, target.number, build)

    def identity(self, who: Who) -> Identity:
        login = people.login_of(who)
        return Identity(login, commit_address(self.access.state, login))

    def obstacle(self, register: Register, who: Who, branch: str) -> str:
        """Predicts why the client cannot push a new commit to the branch, if it cannot.
        Locks and ``pre_receive`` judge only the push itself."""
        if self.access.open:
            return ""
        state = self.access.state
        if right_of(state, who, register.repository) < Right.WRITE:
            return "you may not push to this repository"
        ref = branch_ref(branch)
        unknown = Oid("1" * register.object_format.oid_digits)
        update = RefUpdate(ref, tip_of(register, branch) or ZERO_OID, unknown)
        found = refused(state, who, register.repository, register.head, [update], register.refs)
        if ref in found.anyway:
            return f"{branch} is {found.anyway[ref]}"
        return f"a commit must pass checks before it gets to {branch}" if found.statuses else ""

    def can_open_pull(self, register: Register, who: Who) -> bool:
        """Whether ``ToNewPull`` is worth offering to the client."""
        if self.access.open:
            return True
        state = self.access.state
        may_write = right_of(state, who, register.repository) >= Right.WRITE
        return may_write and people.is_account(state, who)

    async def _to_branch(self, caller: Caller, target: ToBranch, build: Build) -> Delivered:
        name = target.name
        check_writable_ref(branch_ref(name))

        async def place(attempt: Attempt) -> _Place:
            tip = tip_of(attempt.register, name)
            if tip and target.start:
                raise EditRefused(f"the branch {name} exists already: choose another name")
            if not (tip or target.start) and has_branches(attempt.register.refs):
                raise EditRefused(f"there is no branch {name}: choose a new branch instead")
            return _Place(name, tip or target.start)

        return await self._push(caller, place, build)

    async def _to_pull(self, caller: Caller, number: int, build: Build) -> Delivered:
        async def place(attempt: Attempt) -> _Place:
            pull = (await self.reader.get(attempt.register, number)).pull
            check_open(pull, "it takes no more commits")
            return _Place(pull.head, _required_tip(attempt.register, pull.head))

        return (await self._push(caller, place, build))._replace(number=number)

    async def _to_new_pull(self, caller: Caller, target: ToNewPull, build: Build) -> Delivered:
        checked_title(target.title)
        check_body(target.body)
        check_writable_ref(branch_ref(target.topic))

        async def place(attempt: Attempt) -> _Place:
            register = attempt.register
            if not self.can_open_pull(register, attempt.who):
                raise EditRefused("only an account can open a pull request")
            taken = {each.head for each in await self.reader.open_summaries(register)}
            names = (f"{target.topic}-{n}" if n > 1 else target.topic for n in count(1))
            free = (name for name in names if name not in taken and _is_free(register, name))
            return _Place(next(free), _required_tip(register, target.base))

        pushed = await self._push(caller, place, build)
        if pushed.outcome and pushed.outcome.kind is not OutcomeKind.COMMITTED:
            return pushed
        wanted = NewPull(target.title, pushed.branch, target.base, target.body)
        try:
            # Another node would begin again, and without a key make a second branch.
            opened = await self.requests.open(replace(caller, elsewhere=None), wanted)
        except AlreadyWritten as earlier:
            return pushed._replace(number=earlier.receipt.number)
        except EditRefused as error:
            raise EditRefused(
                f"the commit is on the branch {pushed.branch}, but {error}"
            ) from error
        return pushed._replace(number=opened.value.pull.number, outcome=opened.outcome)

    async def _push(
        self, caller: Caller, place: Callable[[Attempt], Awaitable[_Place]], build: Build
    ) -> Delivered:
        async def once(attempt: Attempt) -> Written[Delivered] | None:
            register = attempt.register
            version = register.position.version
            key = _key_in_history(attempt)
            if key and (earlier := await self.writes.pushed_with(caller.name, key, version)):
                return Written(_delivered_by(earlier), register, earlier)

            branch, parent = await place(attempt)
            ref = branch_ref(branch)
            await self.writer.take_branch(attempt, ref)
            built = await build(register, parent)
            output = HookOutput()
            request = PushRequest(
                caller.name,
                [Command(ref, tip_of(register, branch) or ZERO_OID, Oid(built.commit))],
                as_stream(built.pack),
                say=output.add,
                key=key,
                searched_to=version if key else None,
                txn=caller.take_txn(),
            )
            outcome = await self.pushes.push(request, caller.by)
            if outcome.kind is not OutcomeKind.REJECTED:
                return Written(Delivered(built.commit, branch, 0, outcome), register, outcome)
            if has_lost_a_race(outcome) or outcome.code_of(ref) is Reason.SEARCH_OUTDATED:
                return None
            reason = dict(outcome.rejections).get(ref) or outcome.reason
            raise EditRefused(output.after(f"the push to {branch} is refused: {reason}"))

        return (await self.writer.run(caller, Right.WRITE, once)).value


def _key_in_history(attempt: Attempt) -> str | None:
    """A repository that is created again under its name keeps its history."""
    key = attempt.caller.key
    scoped = f"{attempt.register.deleted_at_version} {attempt.login} {key}"
    return key and f"built {sha256(scoped.encode()).hexdigest()}"


def _delivered_by(earlier: Outcome) -> Delivered:
    assert earlier.change is not None
    update = next(each.updates[0] for each in earlier.change.requests if each.txn == earlier.txn)
    return Delivered(update.new, update.ref.removeprefix("refs/heads/"), 0, earlier)


def _required_tip(register: Register, branch: str) -> Oid:
    tip = tip_of(register, branch)
    if tip is None:
        raise EditRefused(f"the branch {branch} was deleted")
    return tip


def _is_free(register: Register, branch: str) -> bool:
    ref = branch_ref(branch)
    return ref not in register.refs and ref not in register.refs.folders
