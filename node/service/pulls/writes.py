"""Writes the records of pull requests.

Each attempt reads the repository with a majority, decides, and moves the hidden refs by
compare-and-set. If one of them has moved first, the write is decided again, with the answers that
git has given so far. Writers take turns for that (``turns.py``).

A write may have a key, which is stored in the record that it changes. Two writes with one key move
the same ref, so one of them is decided again and finds the key, whichever nodes they reach.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from node.cluster.replica.parts import Environment
from node.common.backoff import Backoff
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.pacing import Pacing
from node.common.ports.errors import Busy, EditRefused, RepositoryIncomplete
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import RefName, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.records.access.protection import exemptions
from node.records.access.records import SYSTEM
from node.records.access.rules import (
    AccessRefused,
    Credential,
    Decision,
    Proposing,
    Right,
    Ruling,
    Who,
    client_of,
    right_of,
)
from node.records.pulls import intents, people
from node.records.pulls.commits import Commits
from node.records.pulls.edits import Edited, check_unwritten
from node.records.pulls.people import limit_of_refs, login_of
from node.records.pulls.records import IDS_PER_REQUEST, Counter, Head, Pull, Receipt
from node.records.pulls.unanswered import without_ended_requests
from node.service.access.authorizer import Access
from node.service.metadata.store import MetadataStore
from node.service.pulls.attention.announcements import note_for
from node.service.pulls.attention.mentions import Mentions, NewMentions
from node.service.pulls.reads import PullReader, Selection
from node.service.pulls.remembered_commits import RememberedCommits
from node.service.pulls.store import Prepared, StoredPull, written_refs
from node.service.pulls.turns import HeldTurns, RefTurns
from node.service.read.incomplete import why_incomplete
from node.service.read.reads import Consistency, Reads
from node.service.routing import Elsewhere
from node.service.write.command import CopySearch
from node.service.write.quotas import QuotaService
from node.service.write.request import Staged

WAITING_MAX = 512
OWN_AT_ONCE = 4
"""How many writes of one client to one repository run at once. Others wait behind at most those."""
READER_INTERVAL_S = 0.25
READER_BURST = 20
"""After so many writes at once, somebody who may not push gets one write in each interval.
Each write takes a round of the voters, for which the repository's pushes must wait."""
READER_SHARE = 0.2
READER_INTERVAL_S_MAX = 2.0
"""Where writes are slow, the interval grows until they take only this share of the time."""
READER_WAIT_S_MAX = 10.0
SEARCHED_MAX = 10
"""How many of a head's latest pull requests are searched for the key of a new one."""
BACKOFF = Backoff(first_s=0.02, longest_s=0.3)
"""The longest pauses after a lost race."""


@dataclass(frozen=True, slots=True)
class Caller:
    """Who writes, and to which repository. A background job needs only these two."""

    name: RepositoryName
    by: Credential
    take_txn: Callable[[], TxnId | None] = lambda: None
    """Returns ``PushRequest.txn``, which only the first push may use."""
    key: str | None = None
    """If an earlier write to the pull request had this key, ``AlreadyWritten`` is raised."""
    elsewhere: Elsewhere | None = None
    """It is raised instead of writing, if writes on other nodes compete with this node's."""
    is_cluster: bool = False
    """Whether the cluster writes in its own name, which needs no right. ``by`` then only reads."""
    search: CopySearch | None = None
    """Set for a push to a proposal that git may have sent twice (D6)."""


@dataclass(slots=True)
class Attempt:
    """What one attempt to write has read."""

    caller: Caller
    right: Right
    """What the caller needs for this write. The record that it changes may raise that."""
    register: Register
    who: Who
    now_ms: int
    commits: Commits
    turns: HeldTurns
    receipt: Receipt | None = None
    """It is set as the attempt proceeds, if the caller has a key."""

    @property
    def login(self) -> str:
        return login_of(self.who)

    def require_branch(self, *branches: Head) -> None:
        """Raises ``AccessRefused`` if the credential is limited to refs other than these.
        A pull request belongs to its head, and its base counts for what concerns the merge."""
        who = self.who
        if limit := limit_of_refs(who, *branches):
            reason = (
                f"the {who.noun} {who.name} {limit}, and this change of a pull request needs one "
                f"that may write {' or '.join(map(str, branches))[:200]}"
            )
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))


class Written[Value](NamedTuple):
    value: Value
    register: Register
    """The repository just before the write."""
    outcome: Outcome | None
    """It is ``None`` if there was nothing to write, and is never REJECTED."""
    receipt: Receipt | None = None
    """Only a caller with a key gets one."""


type Try[Value] = Callable[[Attempt], Awaitable[Written[Value] | None]]
"""Makes one attempt, and returns ``None`` if it has lost a race."""

CommitsFor = Callable[[Credential, str], Commits]
"""Returns what runs git for a writer, given its credential and its key for fair queuing."""


class Overtaken(Exception):
    """A ref has moved before the attempt had its turn. The next attempt begins with that turn."""


async def as_cluster() -> Who:
    return Who(SYSTEM, Right.ADMIN)


class PullWriter:
    """Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        reads: Reads,
        metadata: MetadataStore,
        reader: PullReader,
        access: Access,
        quotas: QuotaService,
        turns: RefTurns,
        commits_for: CommitsFor,
    ) -> None:
        self._env = env
        self._reads = reads
        self._metadata = metadata
        self._reader = reader
        self._access = access
        self._quotas = quotas
        self._turns = turns
        self._commits_for = commits_for
        self._mentions = Mentions(reader.store, access)
        # The first write of a burst needs no credit.
        self._pacing = Pacing(share=1.0, credit_s=(READER_BURST - 1) * READER_INTERVAL_S)
        self._limiter = ConcurrencyLimiter[tuple[RepoId, str]](
            "writes of pull requests",
            at_once=64,
            at_once_each=OWN_AT_ONCE,
            waiting=WAITING_MAX,
            wait_s=env.config.timing.limit_s,
            each="client",
        )

    async def run[Value](self, caller: Caller, right: Right, once: Try[Value]) -> Written[Value]:
        """Makes attempts until one decides."""
        who = await self.admit(caller, right)
        repository = caller.name.key
        login = login_of(who)
        is_trusted = self._access.open or caller.is_cluster
        may_push = is_trusted or right_of(self._access.state, who, repository) >= Right.WRITE
        async with (
            nullcontext() if may_push else self._paced(login),
            self._limiter.turn((repository, login), login),
        ):
            with self._turns.writer(repository) as turns:
                return await self._decide(caller, right, once, turns, client_of(who.name))

    @asynccontextmanager
    async def _paced(self, login: str) -> AsyncIterator[None]:
        if self._pacing.wait_s(login) > READER_WAIT_S_MAX:
            raise Busy(
                f"your earlier writes would delay this one by more than {READER_WAIT_S_MAX:g} s; "
                "nothing was written, try again"
            )
        self._pacing.charge(login, READER_INTERVAL_S)
        await asyncio.sleep(self._pacing.wait_s(login))
        began_at = self._env.clock.now()
        yield
        interval_s = min((self._env.clock.now() - began_at) / READER_SHARE, READER_INTERVAL_S_MAX)
        self._pacing.charge(login, max(0.0, interval_s - READER_INTERVAL_S))

    async def _decide[Value](
        self, caller: Caller, right: Right, once: Try[Value], turns: HeldTurns, client: str
    ) -> Written[Value]:
        clock = self._env.clock
        races = self._turns.races
        commits = RememberedCommits(self._commits_for(caller.by, client), turns.release_hidden)
        limit_s = self._env.config.timing.limit_s
        gives_up_at = clock.now() + limit_s
        pause_s = 0.0
        while clock.now() < gives_up_at:
            if caller.elsewhere and races.keeps_losing(caller.name.key):
                raise caller.elsewhere
            register = await self._reads.read(caller.name, Consistency.LINEARIZABLE)
            if reason := why_incomplete(register):
                raise RepositoryIncomplete(reason)
            who = await self.admit(caller, right)
            commits.begin_attempt()
            attempt = Attempt(caller, right, register, who, clock.bounds().best_ms, commits, turns)
            try:
                written = await once(attempt)
            except Overtaken:
                continue
            if written:
                return written._replace(receipt=attempt.receipt)

            turns.release_hidden()
            races.on_lost(caller.name.key)
            pause_s = BACKOFF.after(pause_s)
            await asyncio.sleep(random.uniform(0, pause_s))
        raise Busy(
            f"other writes have come first for {limit_s:g} s; nothing was written, try again"
        )

    async def admit(self, caller: Caller, right: Right) -> Who:
        """Readers may comment, but not with a credential that is only for reading. One that is only
        for proposing gets no further than its account's proposals (``read``)."""
        if caller.is_cluster:
            return await as_cluster()
        repository = caller.name.key
        target = Proposing(repository) if right is Right.PROPOSE else repository
        who = await self._access.require(caller.by, right, target)
        if self._access.open:
            return who
        if who.may < Right.PROPOSE:
            reason = f"the {who.noun} {who.name} allows only read: use another one"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
        if self._is_archived(repository, who, right):
            await self._access.try_refresh()  # the repository may have just been unarchived
        if self._is_archived(repository, who, right):
            reason = "the repository is archived, so its pull requests cannot change"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
        return who

    def _is_archived(self, repository: RepoId, who: Who, right: Right) -> bool:
        """An import's exemption covers only the writes that need an admin."""
        settings = self._access.state.repository(repository)
        is_exempt = exemptions.is_exempt(settings, exemptions.ARCHIVED, who.exemption)
        return settings.archived and not (is_exempt and right is Right.ADMIN)

    async def read(
        self, attempt: Attempt, number: int, *, even_if_removed: bool = False
    ) -> StoredPull:
        """Returns the record that the attempt is to change. Raises ``AlreadyWritten`` too."""
        stored = await self._reader.get(attempt.register, number)
        if stored.pull.is_removed and not even_if_removed:
            raise EditRefused(f"an admin has removed #{number}, so it cannot change")
        who = attempt.who
        if who.may is Right.PROPOSE and not self._is_proposer(attempt, stored.pull):
            reason = f"the {who.noun} {who.name} can change only its account's own proposals"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
        if attempt.caller.key:
            check_unwritten(stored.pull, attempt.caller.key)
            attempt.receipt = Receipt(attempt.caller.key, number * IDS_PER_REQUEST)
        return stored

    async def check_unopened(self, attempt: Attempt, head: Head) -> None:
        """Raises ``AlreadyWritten``. The pull request that the key has opened may be closed."""
        if not attempt.caller.key:
            return
        wanted = Selection("all", head=head)
        latest = await self._reader.select(attempt.register, wanted, slice(SEARCHED_MAX))
        for pull in latest.pulls:
            check_unwritten(pull, attempt.caller.key)

    async def require_editor(self, attempt: Attempt, pull: Pull) -> None:
        """Writers may edit, close and reopen a pull request, and so may a proposal's author."""
        if not self._is_proposer(attempt, pull):
            await self._require(attempt, Right.WRITE)
        attempt.require_branch(pull.head)

    async def require_pusher(self, attempt: Attempt, pull: Pull) -> None:
        """The push to a branch checks that branch's rules itself."""
        if not pull.proposal:
            await self._require(attempt, Right.WRITE)
            attempt.require_branch(pull.head)
            return
        await self._require(attempt, Right.PROPOSE)
        repository = attempt.register.repository
        if reason := people.why_not_pushable(self._access.state, attempt.who, repository, pull):
            raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))

    async def _require(self, attempt: Attempt, right: Right) -> None:
        await self.admit(attempt.caller, right)
        attempt.right = right

    def _is_proposer(self, attempt: Attempt, pull: Pull) -> bool:
        return people.is_proposer(self._access.state, attempt.login, pull)

    async def edit[Value](
        self,
        caller: Caller,
        right: Right,
        number: int,
        change: Callable[[Attempt, StoredPull, Edited], Awaitable[Value]],
        *,
        finds_pushers: bool = True,
    ) -> Written[Value]:
        """Changes one record. ``change`` gets it with its present tips, and usually with its
        pushers. A write that does without them succeeds even if the history is out of reach."""

        async def once(attempt: Attempt) -> Written[Value] | None:
            stored = await self.read(attempt, number)
            pull = stored.pull
            if finds_pushers:
                pull = await self._reader.with_pushers(attempt.register, pull)
            edited = Edited(pull)
            value = await change(attempt, stored, edited)
            if edited.pull == pull and not edited.comments:
                return Written(value, attempt.register, None)
            return await self.submit(attempt, value=value, before=stored, edited=edited)

        return await self.run(caller, right, once)

    async def submit[Value](
        self,
        attempt: Attempt,
        *,
        value: Value,
        before: StoredPull | None,
        edited: Edited | None,
        counter: Counter | None = None,
        staged: Staged | None = None,
    ) -> Written[Value] | None:
        """``staged`` has the objects of a proposal's new commit."""
        register = attempt.register
        who = attempt.who
        mentions = NewMentions()
        if edited:
            mentions = await self._mentions.admit(register, who, attempt.now_ms, before, edited)
        prepared = await self.prepare(attempt, before, edited, counter)
        note = await note_for(self._reader.store, register, before, edited, mentions.names)
        is_free = not _adds_text(before, edited)
        outcome = await self.commit(attempt, prepared, note=note, staged=staged, is_free=is_free)
        if outcome is None:
            return None
        self._mentions.charge(who, attempt.now_ms, mentions)
        if outcome.kind is OutcomeKind.COMMITTED:
            prepared.remember()
        return Written(value, register, outcome)

    async def commit(
        self,
        attempt: Attempt,
        prepared: Prepared,
        *,
        note: str = "",
        staged: Staged | None = None,
        is_free: bool = False,
    ) -> Outcome | None:
        """Returns ``None`` after a lost race. With ``is_free``, no quota counts the records."""
        caller = attempt.caller
        size_bytes = 0 if is_free else size_of(prepared.built.pack)
        size_bytes += sum(map(size_of, staged.packs)) if staged else 0
        with await self._quotas.reserve(caller.name.key, size_bytes):
            admit = partial(self.admit, caller, attempt.right)
            outcome = await self._metadata.submit(
                caller.name,
                admit,
                attempt.register,
                prepared.built,
                atomic=True,
                note=note,
                staged=staged,
                search=caller.search,
            )
        return None if outcome.kind is OutcomeKind.REJECTED else outcome

    async def prepare(
        self,
        attempt: Attempt,
        before: StoredPull | None,
        edited: Edited | None,
        counter: Counter | None = None,
    ) -> Prepared:
        """Takes the turns of the hidden refs, and builds their updates."""
        if before and edited:
            by = "" if intents.contradiction(before.pull) else attempt.login
            edited.pull = intents.settled(edited.pull, by, attempt.now_ms)
        await self.take_hidden(attempt, written_refs(before, edited, counter))
        if edited:
            edited.pull = without_ended_requests(edited.pull)
            edited.change(updated_ms=max(attempt.now_ms, edited.pull.updated_ms + 1))
        if edited and attempt.caller.key:
            attempt.receipt = edited.add_receipt(
                attempt.caller.key, before.pull if before else None
            )
        store = self._reader.store
        return await store.prepare(attempt.register, attempt.now_ms, before, edited, counter)

    async def take_hidden(self, attempt: Attempt, refs: Collection[RefName]) -> None:
        if await attempt.turns.take_hidden(refs):
            self._check_unmoved(attempt.register, refs)

    async def take_branch(self, attempt: Attempt, ref: RefName) -> None:
        """Waits for the other merges into a branch, each of which would void this one's result."""
        if await attempt.turns.take_branch(ref):
            self._check_unmoved(attempt.register, [ref])

    def _check_unmoved(self, read: Register, refs: Collection[RefName]) -> None:
        newest = self._reads.peek(RepositoryName.parse(read.repository))
        if newest and any(newest.refs.get(ref) != read.refs.get(ref) for ref in refs):
            raise Overtaken


def _adds_text(before: StoredPull | None, edited: Edited | None) -> bool:
    """Only such a write needs room in a quota. So a full quota keeps nobody from deleting a
    comment, shortening a description, dismissing a review, or giving a verdict without a text."""
    if before is None or edited is None:
        return True
    reasons = {each.dismissal.comment for each in edited.pull.reviews if each.dismissal}
    reasons -= {each.id for each in before.pull.comments}
    has_text = any(each.id not in reasons for each in edited.comments)
    return has_text or len(edited.pull.body or "") > len(before.pull.body or "")
