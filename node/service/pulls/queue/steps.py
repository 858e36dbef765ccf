"""Takes the next step of a repository's automatic merges (``pulls/queue.py``).

A step is decided from one version of the repository, and is one write that compares the record's
index. Nothing else is remembered that matters, so any voter can take the next one, and of two that
try at once, one writes. The cluster makes these writes in its own name, except for the landing,
which is the giver's merge.

A landing changes what every other intent would merge into. Its cost must not grow with their
number, so only the first entries of a queue, and the first intents that wait to join it, are judged
again at once. Later entries are judged when they move up, and later intents every few minutes.

An error concerns only its entry. If it stays while the repository can be read, it ends that intent.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple, assert_never

import structlog
from msgspec import structs

from node.cluster.replica.parts import Environment
from node.common.lru_cache import LruCache
from node.common.ports.errors import EditRefused, NodeError
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import Oid, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right, Who
from node.records.pulls import intents, queue
from node.records.pulls.edits import Edited
from node.records.pulls.errors import NotMergeable
from node.records.pulls.intents import Why
from node.records.pulls.queue import (
    Build,
    BuildOn,
    Dequeue,
    End,
    Join,
    Land,
    Place,
    Renew,
    Standing,
    Step,
)
from node.records.pulls.records import Candidate, Intent, Pull, Slot
from node.records.pulls.requirements import Unmet
from node.service.access.authorizer import Access
from node.service.metadata.statuses import log_of
from node.service.pulls.checks import must_be_up_to_date
from node.service.pulls.merging import Merges
from node.service.pulls.queue.candidates import Candidates
from node.service.pulls.queue.intent_checks import IntentChecks, credential_of
from node.service.pulls.reads import PullReader, tip_of
from node.service.pulls.store import StoredPull, obsolete_candidates
from node.service.pulls.writes import Attempt, Caller, Overtaken, PullWriter, Written

ERRORS_MAX = 10
ERROR_S_MAX = 300.0
"""An intent ends once so many attempts in a row have failed, over so long a time."""
JUDGMENTS_MAX = 10_000
"""How many judgments are kept, so that a commit costs git only for the intents that it concerns."""
REJUDGE_S = 600.0
"""How long a later intent that waits to join a queue can miss a move of its base."""

log = structlog.get_logger()


class Unreported(NamedTuple):
    """The first candidate of a queue, if a required status has no report on it yet."""

    repository: RepoId
    number: int
    candidate: Candidate
    build: Build
    first_since_ms: int


class Failures(NamedTuple):
    times: int
    since: float


@dataclass(slots=True)
class Look:
    """What one look at a repository has found."""

    has_written: bool = False
    is_undecided: bool = False
    """Whether a write has neither succeeded nor been refused."""
    failures: dict[int, Failures] = field(default_factory=dict)
    """The errors in a row, by the pull request's number."""
    unreported: list[Unreported] = field(default_factory=list)


@dataclass(slots=True)
class _Pass:
    """One attempt at a step."""

    attempt: Attempt
    look: Look
    revision: object
    """The version of the access records when the attempt began."""


class QueueSteps:
    def __init__(
        self,
        env: Environment,
        reader: PullReader,
        writer: PullWriter,
        merges: Merges,
        candidates: Candidates,
        checks: IntentChecks,
        access: Access,
    ) -> None:
        self._env = env
        self._reader = reader
        self._writer = writer
        self._merges = merges
        self._candidates = candidates
        self._checks = checks
        self._access = access
        self._judgments = LruCache[object, Sequence[Unmet]](JUDGMENTS_MAX)
        self._resting = LruCache[object, float](JUDGMENTS_MAX)
        """Until when a later intent with these inputs is assumed to have no step to take."""

    async def take(self, name: RepositoryName, earlier: Look) -> Look:
        """Takes one step, if there is any. ``earlier`` is this node's last look at the repository.
        Raises ``NodeError`` if the repository cannot be read."""
        caller = Caller(name, Credential(operator=self._env.config.me), is_cluster=True)
        look = Look(failures=dict(earlier.failures))

        async def once(attempt: Attempt) -> Written[None] | None:
            look.unreported.clear()
            return await self._first_step(_Pass(attempt, look, self._access.revision))

        outcome = (await self._writer.run(caller, Right.WRITE, once)).outcome
        look.has_written = outcome is not None and outcome.kind is OutcomeKind.COMMITTED
        look.is_undecided = outcome is not None and not look.has_written
        return look

    async def _first_step(self, run: _Pass) -> Written[None] | None:
        register = run.attempt.register
        slots = await self._reader.store.slots(register)
        records = {each.number: await self._reader.get(register, each.number) for each in slots}
        run.look.failures = {
            number: each for number, each in run.look.failures.items() if number in records
        }
        has_intents = any(each.pull.intent for each in records.values())
        for stored in records.values():
            # A restored repository stays as it was saved, unless its void intents are in the way.
            is_in_the_way = has_intents or obsolete_candidates(register, None, stored.pull)
            if stored.pull.intent is None and is_in_the_way:
                return await self._write(run, stored, stored.pull)
        if not has_intents:
            return Written(None, register, None)

        places: dict[str, Place] = {}
        counts = Counter[tuple[str, bool]]()
        for slot in sorted(slots, key=lambda each: not each.is_queued):
            stored = records[slot.number]
            assert stored.pull.intent is not None
            first = Place(0, tip_of(register, slot.base), slot.first_since_ms)
            place = places.get(slot.base, first)
            counts[slot.base, slot.is_queued] += 1
            if counts[slot.base, slot.is_queued] <= queue.CANDIDATES_MAX:
                written = await self._guarded(run, stored, place)
            else:
                written = await self._unless_resting(run, stored, slot, place)
            if written is None or written.outcome:
                return written
            if slot.is_queued:
                places[slot.base] = _behind(place, slot, stored.pull.intent, run.look)
        return Written(None, register, None)

    async def _unless_resting(
        self, run: _Pass, stored: StoredPull, slot: Slot, place: Place
    ) -> Written[None] | None:
        register = run.attempt.register
        inputs = _own_inputs(register, stored.pull, run.revision)
        now = self._env.clock.now()
        if now < (self._resting.get(inputs) or -inf):
            return Written(None, register, None)
        written = await self._guarded(run, stored, place)
        if written and not written.outcome and slot.number not in run.look.failures:
            self._resting.put(inputs, inf if slot.is_queued else now + REJUDGE_S)
        return written

    async def _guarded(self, run: _Pass, stored: StoredPull, place: Place) -> Written[None] | None:
        number = stored.pull.number
        try:
            written = await self._advance(run, stored, place)
        except Overtaken:
            raise
        except Exception as error:
            return await self._on_error(run, stored, error)
        run.look.failures.pop(number, None)
        return written

    async def _on_error(
        self, run: _Pass, stored: StoredPull, error: Exception
    ) -> Written[None] | None:
        number = stored.pull.number
        now = self._env.clock.now()
        count, since = run.look.failures.get(number, Failures(0, now))
        run.look.failures[number] = Failures(count + 1, since)
        is_ours = not isinstance(error, NodeError)
        if not count:
            log.warning(
                "automatic merge delayed",
                repository=run.attempt.caller.name.key,
                number=number,
                error=str(error),
                exc_info=is_ours,
            )
        if count + 1 < ERRORS_MAX or now - since < ERROR_S_MAX:
            return Written(None, run.attempt.register, None)
        detail = f"See the log of {self._env.config.me}" if is_ours else str(error)
        return await self._take(run, stored, End(Why("error", detail)))

    async def _advance(self, run: _Pass, stored: StoredPull, place: Place) -> Written[None] | None:
        try:
            step = await self._decide(run, stored.pull, place)
            if step is None:
                return Written(None, run.attempt.register, None)
            return await self._take(run, stored, step)
        except (NotMergeable, EditRefused) as refusal:
            return await self._take(run, stored, End(Why("refused", str(refusal))))

    async def _decide(self, run: _Pass, pull: Pull, place: Place) -> Step | None:
        attempt = run.attempt
        register = attempt.register
        intent = pull.intent
        assert intent is not None
        if cause := intents.contradiction(pull):
            return End(Why(cause))
        giver = await self._checks.giver(register, pull, intent)
        if isinstance(giver, Why):
            return End(giver)
        is_outdated = (intent.head, intent.labeled) != (pull.head_oid, register.labeled)
        if is_outdated and self._reader.has_branches(register, pull):
            why = await self._checks.objection(register, pull, intent, attempt.commits)
            return End(why) if why else Renew()
        unmet = await self._unmet(attempt, pull, giver)
        if isinstance(unmet, Why):
            return End(unmet)

        rules = self._reader.rules(register, pull)
        if why := queue.lost_protection(intent, rules):
            return End(why)
        candidate = intent.candidate
        build = await self._candidates.build_of(register, candidate, rules)
        if candidate and build and build.missing and not place.ahead:
            found = Unreported(
                register.repository, pull.number, candidate, build, place.first_since_ms
            )
            run.look.unreported.append(found)
        standing = Standing(unmet, must_be_up_to_date(rules), build)
        return queue.next_step(intent, standing, place, attempt.now_ms)

    async def _unmet(self, attempt: Attempt, pull: Pull, giver: Who) -> Sequence[Unmet] | Why:
        """Returns what the intent waits for, or why it ends. The landing judges for itself."""
        register = attempt.register
        assert pull.intent is not None
        # The default branch's CODEOWNERS may apply to any base.
        bases = pull.base_oid, register.refs.get(register.head)
        key = _own_inputs(register, pull, self._access.revision), bases
        known = self._judgments.get(key)
        if known is not None:
            return known

        facts, judgment = await self._reader.judged(
            register, pull, giver, attempt.commits, pull.intent.method, is_automatic=True
        )
        forks = facts.assessment.forks if facts.assessment else ()
        if forks and await self._checks.is_base_rewritten(register, pull, forks, attempt.commits):
            return Why("base-changed", f"{pull.base} was rewritten, which has changed the diff")
        return self._judgments.put(key, queue.awaited(judgment))

    async def _take(self, run: _Pass, stored: StoredPull, step: Step) -> Written[None] | None:
        pull = stored.pull
        match step:
            case End(why):
                return await self._depart(run, stored, why, intents.ended)
            case Dequeue(why):
                return await self._depart(run, stored, why, intents.dequeued)
            case Renew():
                return await self._write(run, stored, await _renewed(run.attempt, pull))
            case Join():
                return await self._write(run, stored, _with(pull, is_queued=True))
            case BuildOn(parent):
                return await self._build(run, stored, parent)
            case Land():
                written = await self._merges.land(_giver(run, pull), run.attempt, stored)
                return Written(None, written.register, written.outcome) if written else None
            case _:
                assert_never(step)

    async def _depart(
        self, run: _Pass, stored: StoredPull, why: Why, change: Callable[[Pull, Why, int], Pull]
    ) -> Written[None] | None:
        if why.cause in ("rights", "pushed", "unprotected", "unmet", "refused", "failed"):
            # These depend on rules and rights, which this node may not have had yet.
            await self._access.require_fresh()
            if self._access.revision != run.revision:
                return None
        return await self._write(run, stored, change(stored.pull, why, run.attempt.now_ms))

    async def _build(self, run: _Pass, stored: StoredPull, parent: Oid) -> Written[None] | None:
        pull = stored.pull
        landing = await self._merges.result_on(run.attempt, pull, parent)
        if landing.commit:
            giver = _giver(run, pull)
            return await self._candidates.publish(giver, run.attempt, stored, parent, landing)
        if parent == pull.base_oid:
            raise NotMergeable(landing.obstacle or landing.assessment.obstacle)
        waiting = _with(pull, is_queued=True, candidate=None, conflicts_with=parent)
        return await self._write(run, stored, waiting)

    async def _write(self, run: _Pass, stored: StoredPull, pull: Pull) -> Written[None] | None:
        edited = Edited(pull)
        return await self._writer.submit(run.attempt, value=None, before=stored, edited=edited)


def _own_inputs(register: Register, pull: Pull, revision: object) -> object:
    """Returns what an intent's step depends on, except its place, the time, and the tips of the
    base and of the default branch."""
    return (
        (register.repository, register.deleted_at_version, register.labeled),
        (register.head, register.locks.sum, revision),
        (pull.number, pull.updated_ms, pull.base, pull.base_ref in register.refs),
        tuple(register.refs.get(ref) for ref in (pull.head_ref, log_of(pull.head_oid))),
    )


def _giver(run: _Pass, pull: Pull) -> Caller:
    assert pull.intent is not None
    return Caller(run.attempt.caller.name, credential_of(pull.intent))


def _behind(place: Place, slot: Slot, intent: Intent, look: Look) -> Place:
    """Nothing is built behind an entry that could not be judged, unless its candidate fits."""
    behind = queue.place_behind(place, intent)
    is_unknown = slot.number in look.failures and behind.parent == place.parent
    return behind._replace(parent=None) if is_unknown else behind


async def _renewed(attempt: Attempt, pull: Pull) -> Pull:
    register = attempt.register
    intent = pull.intent
    assert intent is not None
    if intent.head != pull.head_oid:
        if intent.is_queued:
            pull = intents.dequeued(pull, Why("pushed"), attempt.now_ms)
        fork = await attempt.commits.fork(register, pull.base_oid, pull.head_oid)
        pull = _with(pull, head=pull.head_oid, fork=fork)
    return _with(pull, version=register.position.version, labeled=register.labeled)


def _with(pull: Pull, **fields: object) -> Pull:
    assert pull.intent is not None
    return structs.replace(pull, intent=structs.replace(pull.intent, **fields))
