"""Opens and updates proposals, which are pull requests without a branch.

A push to a proposal is one write. It has the client's pack and that of the record, whose parent is
the pushed commit, and it moves only hidden refs. The pack is received once, and stays in its
quarantine while lost races are decided again.

No worker can read the commits before that write. So the quarantine answers the few questions that
it needs, and code owners are asked afterwards, as after a push to a branch.

git may send a push twice, and names no old value for a proposal. So the write has the push's key,
and ``write/repeats.py`` decides whether a copy may be written.
"""

import dataclasses
from collections.abc import AsyncIterator
from dataclasses import dataclass

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.ids import ZERO_OID, Oid, TxnId
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import NAMES_RESERVED
from node.records.access.rules import Right
from node.records.pulls import people
from node.records.pulls.destinations import (
    Destination,
    Options,
    ToNumber,
    ToTopic,
    check_topic,
    destination_of,
    title_and_body,
)
from node.records.pulls.edits import (
    Edited,
    check_body,
    check_open,
    checked_title,
    joined,
    with_next_number,
)
from node.records.pulls.errors import HeadMoved, PullAbsent
from node.records.pulls.open_limits import check_room
from node.records.pulls.records import Counter, Proposal, Pull, branch_ref
from node.service.access.authorizer import Access
from node.service.pulls.allowances import Allowances
from node.service.pulls.reads import PullReader, tip_of
from node.service.pulls.store import StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written
from node.service.read.published import PublishedObjects
from node.service.read.reads import Consistency, Reads
from node.service.write.client_pushes import ClientPushes
from node.service.write.command import Command, CopySearch, PushRequest
from node.service.write.hook_output import HookOutput
from node.service.write.push import as_stream
from node.service.write.received import Received


@dataclass(frozen=True, slots=True)
class Offer:
    """A commit for a proposal."""

    commit: Oid
    pack: bytes | AsyncIterator[bytes]
    title: str | None = None
    body: str | None = None
    """A new proposal takes what is missing of these two from the commit's message."""
    force: bool = False
    """Whether the commit may drop what the proposal has."""
    expected: Oid | None = None
    """If it is given, the proposal must be at this commit, or be new if this consists of zeros."""


class _Superfluous(Exception):
    """The search for earlier copies has found that this copy of a push must not be written."""


@dataclass(frozen=True, slots=True)
class Proposals:
    """Methods raise ``NodeError``, and return the pull request as it is stored."""

    reads: Reads
    reader: PullReader
    writer: PullWriter
    pushes: ClientPushes
    access: Access
    allowances: Allowances
    published: PublishedObjects

    async def push(self, caller: Caller, request: PushRequest) -> Written[Edited] | Outcome:
        """Serves a push with git that ``is_for_proposal``.
        It may return only the outcome if that is not a success."""
        (command,) = request.commands
        if command.deletes:
            raise EditRefused("a proposal has no ref to delete: close its pull request instead")
        options = Options.parse(request.options)
        offer = Offer(command.new, request.pack, options.title, options.description, options.force)
        written: Written[Edited] | None = None

        async def write(search: CopySearch | None) -> Written[Edited]:
            await self.writer.admit(caller, Right.PROPOSE)
            destination = await self._destination(caller, command.ref, options.topic)
            searching = dataclasses.replace(caller, search=search)
            return await self._offer(searching, destination, offer, request)

        async def push(search: CopySearch) -> Outcome:
            nonlocal written
            try:
                written = await write(search)
            except _Superfluous:
                return Outcome(OutcomeKind.REJECTED, TxnId(""), sent=False)
            return written.outcome or Outcome(OutcomeKind.COMMITTED, TxnId(""), sent=False)

        async def has_effect_in(register: Register) -> bool:
            nonlocal written
            pull = await self._pushed_to(register, caller, command.ref, options.topic)
            if not (pull and pull.is_open and _has_offer(pull, offer)):
                return False
            written = Written(Edited(pull), register, None)
            return True

        if not (request.arrival and request.arrival.from_git):
            return await write(None)
        arrival = dataclasses.replace(request.arrival, has_effect_in=has_effect_in)
        outcome = await self.pushes.once(request, arrival, caller.by, push)
        return written if written and outcome.kind is OutcomeKind.COMMITTED else outcome

    async def _pushed_to(
        self, register: Register, caller: Caller, ref: str, topic: str
    ) -> Pull | None:
        """Returns the pull request that a push to this ref would change."""
        who = self.access.judge(caller.by, Right.PROPOSE, caller.name.key).who
        try:
            destination = destination_of(ref, topic, register.refs)
            number = await self._number_of(register, people.login_of(who), destination)
            return (await self.reader.get(register, number)).pull if number else None
        except EditRefused, PullAbsent:
            return None

    async def _destination(self, caller: Caller, ref: str, topic: str) -> Destination:
        """Only a refusal needs the newest refs, because each attempt checks the base again."""
        try:
            register = await self.reads.read(caller.name, Consistency.LOCAL)
            return destination_of(ref, topic, register.refs)
        except EditRefused:
            register = await self.reads.read(caller.name, Consistency.LINEARIZABLE)
            return destination_of(ref, topic, register.refs)

    async def offer(
        self, caller: Caller, destination: Destination, offer: Offer
    ) -> Written[Edited]:
        """Proposes a commit that the server has built. Raises ``HeadMoved`` too."""
        output = HookOutput()
        request = _request(caller, destination, offer, output)
        with output.explaining():
            return await self._offer(caller, destination, offer, request)

    async def move(
        self, attempt: Attempt, stored: StoredPull, edited: Edited, pack: bytes
    ) -> Written[Edited] | None:
        """Writes a record whose new head the server has built on the former one.
        Returns ``None`` after a lost race."""
        output = HookOutput()
        offer = Offer(edited.pull.head_oid, pack)
        request = _request(attempt.caller, ToNumber(edited.pull.number), offer, output)
        with output.explaining():
            async with self.pushes.receive_proposal(request, attempt.caller.by) as received:
                return await self._write(attempt, stored, edited, received)

    async def _offer(
        self, caller: Caller, destination: Destination, offer: Offer, request: PushRequest
    ) -> Written[Edited]:
        if isinstance(destination, ToTopic):
            check_topic(destination)
        if offer.title is not None:
            checked_title(offer.title)
        check_body(offer.body)

        async def once(attempt: Attempt) -> Written[Edited] | None:
            if caller.search and await caller.search.searched_to() is None:
                raise _Superfluous
            stored = await self._find(attempt, destination)
            if offer.expected not in (None, stored.pull.head_oid if stored else ZERO_OID):
                raise HeadMoved("The proposal has just been changed. Try again")
            if stored:
                return await self._update(attempt, stored, offer, received)
            assert isinstance(destination, ToTopic)
            return await self._open(attempt, destination, offer, received)

        if not self._may_push(caller):
            who = await self.writer.admit(caller, Right.PROPOSE)
            pack = self.allowances.capped(who.holder, request.pack)
            request = dataclasses.replace(request, pack=pack)
        async with self.pushes.receive_proposal(request, caller.by) as received:
            if self.access.is_guest(caller.by, caller.name.key):
                register = await self.reads.read(caller.name, Consistency.LINEARIZABLE)
                quarantine = received.quarantine
                await self.published.check_proposed(register, caller.by, offer.commit, quarantine)
            return await self.writer.run(caller, Right.PROPOSE, once)

    def _may_push(self, caller: Caller) -> bool:
        return self.access.allows(caller.by, Right.WRITE, caller.name.key)

    async def _find(self, attempt: Attempt, destination: Destination) -> StoredPull | None:
        """Raises ``AlreadyWritten`` too."""
        if isinstance(destination, ToTopic):
            await self.writer.check_unopened(attempt, Proposal(attempt.login, destination.topic))
        number = await self._number_of(attempt.register, attempt.login, destination)
        return await self.writer.read(attempt, number) if number else None

    async def _number_of(
        self, register: Register, login: str, destination: Destination
    ) -> int | None:
        if isinstance(destination, ToNumber):
            return destination.number
        head = Proposal(login, destination.topic)
        for each in await self.reader.open_summaries(register):
            if each.base == destination.base and people.is_same(self.access.state, each.head, head):
                return each.number
        return None

    async def _open(
        self, attempt: Attempt, destination: ToTopic, offer: Offer, received: Received
    ) -> Written[Edited] | None:
        register = attempt.register
        base = await _required_base(register, destination.base, offer.commit, received)
        title, body = offer.title, offer.body
        if title is None or body is None:
            subject, rest = title_and_body(await received.message_of(offer.commit))
            title = title or subject or destination.topic
            body = rest if body is None else body

        counter = with_next_number(await self.reader.store.counter(register))
        pull = Pull(
            number=counter.last,
            author=attempt.login,
            title=checked_title(title),
            head=Proposal(attempt.login, destination.topic),
            base=destination.base,
            head_oid=offer.commit,
            base_oid=base,
            created_ms=attempt.now_ms,
            updated_ms=0,
            body=body or None,
        )
        return await self._write(attempt, None, Edited(pull), received, counter)

    async def _update(
        self, attempt: Attempt, stored: StoredPull, offer: Offer, received: Received
    ) -> Written[Edited] | None:
        pull = stored.pull
        if pull.branch is not None:
            raise EditRefused(f"#{pull.number} has a branch: push to {pull.head_ref}")
        await self.writer.require_pusher(attempt, pull)
        check_open(pull, "it takes no more commits")

        edited = Edited(pull)
        if offer.title is not None:
            edited.change(title=checked_title(offer.title))
        if offer.body is not None:
            edited.change(body=offer.body or None)
        if edited.pull == pull and offer.commit == pull.head_oid:
            return await self._confirm(attempt, stored)
        if offer.commit == pull.head_oid:
            return await self.writer.submit(attempt, value=edited, before=stored, edited=edited)

        if offer.force:
            await _required_base(attempt.register, pull.base, offer.commit, received)
        elif await received.fork_of(pull.head_oid, offer.commit) != pull.head_oid:
            raise EditRefused(
                f"#{pull.number} has commits that this push lacks: take them in with "
                f"'git pull --rebase origin {pull.head_ref}', or drop them with '-o force-push'"
            )
        edited.change(head_oid=offer.commit)
        return await self._write(attempt, stored, edited, received)

    async def _confirm(self, attempt: Attempt, stored: StoredPull) -> Written[Edited] | None:
        """Answers a push that changes nothing. If git may have sent it twice, its key still goes
        into history, so that a late copy finds it."""
        edited = Edited(stored.pull)
        if attempt.caller.search:
            written = await self.writer.submit(attempt, value=edited, before=stored, edited=edited)
            if not (written and written.outcome and written.outcome.kind is OutcomeKind.COMMITTED):
                return written
        return Written(edited, attempt.register, None)

    async def _write(
        self,
        attempt: Attempt,
        before: StoredPull | None,
        edited: Edited,
        received: Received,
        counter: Counter | None = None,
    ) -> Written[Edited] | None:
        """Every new commit of a proposal passes here."""
        pull = edited.pull
        assert pull.proposal is not None
        if pull.pushed_oid != pull.head_oid:
            edited.change(pushers=joined(pull.pushers, [attempt.login]), pushed_oid=pull.head_oid)
        author = people.present(self.access.state, pull.author)
        size_bytes = pull.proposal.size_bytes + received.size_bytes
        edited.change(head=replace(pull.proposal, author=author, size_bytes=size_bytes))
        await self._check_limits(attempt, edited.pull, received, is_new=before is None)

        packs = received.quarantine.packs
        staged = await received.staged(attempt.register)
        written = await self.writer.submit(
            attempt, value=edited, before=before, edited=edited, counter=counter, staged=staged
        )
        if written and written.outcome and written.outcome.kind is OutcomeKind.COMMITTED:
            self.allowances.abandoned.on_used(attempt.who.holder, packs)
        return written

    async def _check_limits(
        self, attempt: Attempt, pull: Pull, received: Received, *, is_new: bool
    ) -> None:
        """Runs before anything is copied to another node."""
        assert pull.proposal is not None
        register = attempt.register
        may_push = self._may_push(attempt.caller)
        if is_new:
            opened = await self.reader.open_summaries(register)
            check_room(self.access.state, pull, opened, may_push=may_push)
        if not may_push:
            account = attempt.who.holder
            size_bytes = pull.proposal.size_bytes
            await self.allowances.charge_proposal(register, account, pull.number, size_bytes)
            self.allowances.abandoned.add(account, received.quarantine.packs)


def _has_offer(pull: Pull, offer: Offer) -> bool:
    has_title = offer.title is None or offer.title.strip() == pull.title
    return has_title and offer.body in (None, pull.body) and offer.commit == pull.head_oid


async def _required_base(register: Register, base: str, commit: Oid, received: Received) -> Oid:
    """Returns the tip of the base, if the commit can be proposed for it."""
    tip = tip_of(register, base)
    if tip is None:
        raise EditRefused(f"there is no branch {base}: choose another base")
    if is_candidate(branch_ref(base)):
        raise EditRefused(f"{NAMES_RESERVED}: choose another base")
    fork = await received.fork_of(tip, commit)
    if fork is None:
        raise EditRefused(f"the commit has no history in common with {base}: rebase it")
    if fork == commit:
        raise EditRefused(f"{base} already has this commit: commit a change first")
    return tip


def _request(
    caller: Caller, destination: Destination, offer: Offer, output: HookOutput
) -> PushRequest:
    pack = as_stream(offer.pack) if isinstance(offer.pack, bytes) else offer.pack
    command = Command(destination.ref, ZERO_OID, offer.commit)
    return PushRequest(caller.name, [command], pack, say=output.add)
