"""Asks for automatic merges, cancels them, and describes how far they are.

These only write and read the intent. ``runner.py`` does the rest, on one of the voters.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from node.cluster.peers.clocks import ClusterClock
from node.common.ports.errors import EditRefused
from node.protocol.model.register import Register
from node.records.access.rules import AccessRefused, Decision, Right, Ruling, Who
from node.records.pulls import intents, queue
from node.records.pulls.commits import Commits
from node.records.pulls.edits import Edited, check_open
from node.records.pulls.intents import Why
from node.records.pulls.records import INTENTS_MAX, Candidate, Departure, Intent, Pull, Slot
from node.records.pulls.requirements import Unmet
from node.service.metadata.records import Status
from node.service.pulls.checks import ShownCheck, must_be_up_to_date
from node.service.pulls.merging import MergeOptions, check_expected, checked
from node.service.pulls.queue.candidates import Candidates
from node.service.pulls.queue.intent_checks import IntentChecks
from node.service.pulls.reads import Judged, PullReader
from node.service.pulls.store import StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written


@dataclass(frozen=True, slots=True)
class Progress:
    """How far an automatic merge is."""

    intent: Intent
    position: int = 0
    """The place in the base's queue, counted from 1. It is 0 while the intent waits."""
    length: int = 0
    """How many entries that queue has."""
    earlier: Sequence[int] = ()
    """The numbers of the entries before it."""
    checks: Sequence[ShownCheck] = ()
    """The statuses of the candidate, and the required ones that it lacks."""
    has_passed: bool = False
    has_failed: bool = False
    """Whether the candidate has failed. It stays until the entries before it have landed."""
    overdue: Sequence[str] = ()
    """The required contexts that neither this candidate nor the queue's first one has, after
    ``queue.UNREPORTED_MS``."""
    leaves_ms: int = 0
    """When the entry leaves if CI has no result by then. Only the first entry has such a time."""

    @property
    def candidate(self) -> Candidate | None:
        return self.intent.candidate

    @property
    def has_conflict(self) -> bool:
        """Whether it conflicts with an earlier entry, and waits for the outcome of that."""
        return self.intent.conflicts_with is not None


@dataclass(frozen=True, slots=True)
class AutoMerges:
    """Methods raise ``NodeError``. The caller of those that only read checks the rights."""

    clock: ClusterClock
    reader: PullReader
    writer: PullWriter
    checks: IntentChecks
    candidates: Candidates

    async def ask(
        self, caller: Caller, number: int, options: MergeOptions, *, expects_none: bool = False
    ) -> Written[Edited]:
        """Stores an intent. The same wish again changes nothing. Another one replaces only the
        caller's own, and not even that if the caller ``expects_none``. Raises ``HeadMoved`` too."""
        options = checked(options)

        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Edited:
            register = attempt.register
            pull = edited.pull
            self._check_askable(register, pull, attempt.who)
            check_expected(pull, options)
            await self.checks.require_method(register, options.method)
            intent = Intent(
                giver=attempt.login,
                actor=attempt.who.name,
                token_sha256=caller.by.sha256,
                method=options.method,
                base=pull.base,
                head=pull.head_oid,
                fork=await attempt.commits.fork(register, pull.base_oid, pull.head_oid),
                asked_ms=attempt.now_ms,
                origin=self.reader.origin_of(register),
                version=register.position.version,
                labeled=register.labeled,
                title=options.title,
                message=options.message,
                safeguards=queue.safeguards_of(self.reader.rules(register, pull)),
            )
            if pull.intent is None:
                await self._check_room(register)
            elif _wish(pull.intent) == _wish(intent):
                return edited
            elif (holder := await self.checks.holder(register, pull)) and (
                expects_none or holder != attempt.login
            ):
                _check_agrees(pull.intent, intent, holder, expects_none=expects_none)
                return edited
            else:
                why = Why("cancelled", "It was asked for again", by=attempt.login)
                edited.pull = intents.ended(pull, why, attempt.now_ms)
            edited.change(intent=intent, last_wish=None)
            return edited

        return await self.writer.edit(caller, Right.WRITE, number, change)

    def _check_askable(self, register: Register, pull: Pull, who: Who) -> None:
        check_open(pull, "it cannot be merged automatically")
        if pull.draft:
            raise EditRefused(f"#{pull.number} is still a draft: mark it as ready first")
        if not self.reader.has_branches(register, pull):
            raise EditRefused(f"{pull.head} or {pull.base} was deleted: push it again")
        if refusal := self.checks.refusal(register, pull, who):
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, refusal))

    async def _check_room(self, register: Register) -> None:
        slots = await self.reader.store.slots(register)
        if len(slots) < INTENTS_MAX:
            return
        # The list of a restored repository still has the void intents.
        listed = [await self.reader.get(register, each.number) for each in slots]
        if sum(each.pull.intent is not None for each in listed) >= INTENTS_MAX:
            raise EditRefused(
                f"{INTENTS_MAX} pull requests of a repository can wait for an automatic merge: "
                "cancel one, or ask again when one has landed"
            )

    async def cancel(self, caller: Caller, number: int) -> Written[Edited]:
        """Any writer of either branch may cancel. Without an intent, nothing is written, but a pull
        request that has landed first is refused."""

        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Edited:
            attempt.require_branch(edited.pull.head, edited.pull.base)
            if edited.pull.state == "merged":
                raise EditRefused(f"#{number} is already merged")
            if edited.pull.intent:
                why = Why("cancelled", by=attempt.login)
                edited.pull = intents.ended(edited.pull, why, attempt.now_ms)
            return edited

        return await self.writer.edit(caller, Right.WRITE, number, change, finds_pushers=False)

    def has_queue(self, register: Register, pull: Pull) -> bool:
        """Whether an automatic merge of this pull request goes through a queue."""
        return must_be_up_to_date(self.reader.rules(register, pull))

    def may_ask(self, register: Register, pull: Pull, who: Who) -> bool:
        """Whether ``ask`` would accept this client, which must have the right to write."""
        try:
            self._check_askable(register, pull, who)
        except EditRefused, AccessRefused:
            return False
        return True

    async def awaited(
        self, register: Register, pull: Pull, who: Who, commits: Commits
    ) -> list[Unmet]:
        """Returns what an automatic merge by this client would wait for, in words that it may
        read. That can be more than its direct merge needs (``queue.py``)."""
        method = pull.intent.method if pull.intent else None
        judged = await self.reader.judged(register, pull, who, commits, method, is_automatic=True)
        return queue.awaited(judged.judgment)

    async def would_wait(
        self, register: Register, direct: Judged, who: Who, commits: Commits
    ) -> bool:
        """Whether an automatic merge by this client would wait. It can, although ``direct`` allows
        a direct merge: others may be in the queue, or the client may be exempt from something."""
        pull = direct.facts.pull
        if direct.judgment.unmet or await self.queue_length(register, pull):
            return True
        has_bypass = any(rule.protection.bypass for rule in direct.facts.rules)
        if not (direct.judgment.is_exempt or has_bypass):
            return False
        judged = await self.reader.judged(register, pull, who, commits, is_automatic=True)
        return bool(judged.judgment.unmet)

    async def queue_length(self, register: Register, pull: Pull) -> int:
        entries = intents.queue_of(await self.reader.store.slots(register), pull.base)
        if not (entries and self.has_queue(register, pull)):
            return 0
        # The list of a restored repository still has the void intents.
        first = await self.reader.get(register, entries[0].number)
        return len(entries) if first.pull.intent else 0

    async def queued_bases(self, register: Register) -> list[str]:
        slots = await self.reader.store.slots(register)
        return sorted({each.base for each in slots if each.is_queued})

    async def entries(self, register: Register, base: str) -> list[tuple[Pull, Progress]]:
        """Returns a queue in its order."""
        entries = []
        for slot in intents.queue_of(await self.reader.store.slots(register), base):
            pull = (await self.reader.get(register, slot.number)).pull
            if progress := await self.describe(register, pull):
                entries.append((pull, progress))
        return entries

    async def failures(self, register: Register, pull: Pull, ending: Departure) -> list[Status]:
        """Returns the statuses because of which an automatic merge has ended."""
        return await self.candidates.failures(register, ending, self.reader.rules(register, pull))

    async def describe(self, register: Register, pull: Pull) -> Progress | None:
        """Returns ``None`` without an intent. ``pull`` comes from ``PullReader.get``."""
        intent = pull.intent
        if intent is None:
            return None
        entries = intents.queue_of(await self.reader.store.slots(register), intent.base)
        numbers = [each.number for each in entries]
        if pull.number not in numbers:
            return Progress(intent, length=len(entries))
        earlier = numbers[: numbers.index(pull.number)]
        progress = Progress(intent, len(earlier) + 1, len(entries), earlier)

        rules = self.reader.rules(register, pull)
        build = await self.candidates.build_of(register, intent.candidate, rules)
        if intent.candidate is None or build is None:
            return progress
        if progress.position == 1:
            since_ms = queue.waits_since_ms(intent.candidate, entries[0].first_since_ms)
            progress = replace(progress, leaves_ms=since_ms + queue.limit_ms(build))
        overdue = await self._overdue(register, entries[0]) if build.missing else ()
        return replace(
            progress,
            checks=await self.candidates.checks(register, intent.candidate, rules),
            has_passed=build.state == "passed",
            has_failed=build.state == "failed",
            overdue=[each for each in overdue if each in build.missing],
        )

    async def _overdue(self, register: Register, first: Slot) -> Sequence[str]:
        pull = (await self.reader.get(register, first.number)).pull
        candidate = pull.intent.candidate if pull.intent else None
        rules = self.reader.rules(register, pull)
        build = await self.candidates.build_of(register, candidate, rules)
        if candidate is None or build is None:
            return ()
        return queue.overdue(candidate, build, first.first_since_ms, self.clock.bounds().best_ms)


def _check_agrees(present: Intent, wanted: Intent, holder: str, *, expects_none: bool) -> None:
    if expects_none or intents.wish_of(present) != intents.wish_of(wanted):
        raise EditRefused(
            f"{holder} has already asked for this, with the method {present.method}: "
            "to change the method or the message, cancel the automatic merge first"
        )


def _wish(intent: Intent) -> object:
    return (
        (intent.actor, intent.token_sha256),
        intents.wish_of(intent),
        (intent.base, intent.head, intent.labeled, intent.safeguards),
    )
