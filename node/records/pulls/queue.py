"""Decides the next step of an automatic merge. These functions are pure.

Where a rule wants a branch up to date, a pull request joins its base's queue once only that is
unmet. Each of the first entries gets a *candidate*: the result of its method on top of the nearest
candidate before it. Only the first entry can land or fail, and its candidate is on the base's tip.

- A later candidate that fails stays, because the fault may be that of an earlier one.
- An entry that conflicts with an earlier one keeps its place, and those behind it are built without
  it.
- A candidate is built again exactly if what it was built on has changed.

An automatic merge uses no exemption from statuses, and none from reviews that comes with a role.
Those are for a person who sees what is missing and merges anyway, whereas "when ready" asks the
cluster to wait. An account or group that ``skip_review`` names stays exempt, as a bot needs to.

For the same reason, an intent ends if the rules stop requiring any approval, or any status. An
admin who lifts a rule for one urgent push would otherwise land everything that was waiting for it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from msgspec.structs import replace

from node.protocol.model.ids import Oid
from node.records.access.protection.protect import Rule
from node.records.access.rules import RIGHTS
from node.records.pulls.intents import Why
from node.records.pulls.records import Candidate, Cause, Intent, Safeguard
from node.records.pulls.requirements import Judgment, Requirement, Unmet

CANDIDATES_MAX = 10
"""So many entries of a queue have candidates."""
UNREPORTED_MS = 10 * 60_000
"""After so long, the pages and ``doctor`` name the required statuses that have no report."""
UNREPORTED_MS_MAX = 60 * 60_000
BUILD_MS_MAX = 6 * 60 * 60_000
"""The first entry leaves after these times: without any status, and without a result."""

_FINAL = (Requirement.BRANCH, Requirement.NOTHING_TO_MERGE, Requirement.METHOD)
"""The requirements that end an intent, because waiting does not meet them."""


class Build(NamedTuple):
    """What CI has reported on a candidate."""

    state: Literal["unreported", "pending", "passed", "failed"]
    lacking: str = ""
    """Names the required statuses that are not successes."""
    url: str = ""
    missing: tuple[str, ...] = ()
    """The required contexts that have no report that counts."""
    is_running: bool = False
    """Whether any status is pending, so that the missing ones may still follow."""


class Place(NamedTuple):
    """Where an entry is in its queue, or where a waiting intent would join it."""

    ahead: int
    parent: Oid | None
    """What its candidate belongs on. It is ``None`` while an earlier entry could not be judged."""
    first_since_ms: int = 0


class Standing(NamedTuple):
    """How an intent stands at one version of the repository."""

    unmet: Sequence[Unmet]
    """What ``awaited`` has returned."""
    has_queue: bool
    build: Build | None = None
    """It is ``None`` without a candidate."""


@dataclass(frozen=True, slots=True)
class End:
    why: Why


@dataclass(frozen=True, slots=True)
class Dequeue:
    why: Why


@dataclass(frozen=True, slots=True)
class Renew:
    """The intent has survived a push or a rename, and is stored for the present version."""


@dataclass(frozen=True, slots=True)
class Join:
    pass


@dataclass(frozen=True, slots=True)
class BuildOn:
    """Makes a candidate, and joins the queue if necessary."""

    parent: Oid


@dataclass(frozen=True, slots=True)
class Land:
    pass


Step = End | Dequeue | Renew | Join | BuildOn | Land


def next_step(intent: Intent, standing: Standing, place: Place, now_ms: int) -> Step | None:
    """The intent must still be valid, and be for the present head."""
    if standing.unmet:
        return _while_unmet(intent, standing.unmet)
    if not standing.has_queue:
        no_queue = Why("unmet", f"No rule wants the branch up to date with {intent.base} any more")
        return Dequeue(no_queue) if intent.is_queued else Land()
    if place.parent is None or place.ahead >= CANDIDATES_MAX:
        return None if intent.is_queued else Join()

    candidate = intent.candidate
    if intent.conflicts_with == place.parent and place.ahead:
        return None
    if candidate is None or standing.build is None or candidate.parent != place.parent:
        return BuildOn(place.parent)
    if place.ahead:
        return None
    return _as_first(standing.build, now_ms - waits_since_ms(candidate, place.first_since_ms))


def place_behind(place: Place, intent: Intent) -> Place:
    """Returns the place behind an entry that has no step to take."""
    candidate = intent.candidate
    if candidate and candidate.parent == place.parent:
        return Place(place.ahead + 1, candidate.commit)
    return Place(place.ahead + 1, place.parent)


def waits_since_ms(candidate: Candidate, first_since_ms: int) -> int:
    """The time behind other entries does not count, because CI may build one at a time."""
    return max(candidate.built_ms, first_since_ms)


def overdue(candidate: Candidate, build: Build, first_since_ms: int, now_ms: int) -> Sequence[str]:
    """Returns the contexts that CI seems not to report on candidates, judging by the first one."""
    waited_ms = now_ms - waits_since_ms(candidate, first_since_ms)
    return build.missing if waited_ms >= UNREPORTED_MS else ()


def limit_ms(build: Build) -> int:
    return UNREPORTED_MS_MAX if build.state == "unreported" else BUILD_MS_MAX


def awaited(judgment: Judgment) -> list[Unmet]:
    """Returns what an automatic merge waits for. A candidate makes up for being behind."""
    return [each for each in judgment.unmet if each.requirement is not Requirement.BEHIND]


def without_exemptions(rule: Rule) -> Rule:
    """Returns the rule as it binds an automatic merge."""
    named = tuple(name for name in rule.protection.skip_review if name not in RIGHTS)
    return rule._replace(protection=replace(rule.protection, bypass=(), skip_review=named))


def safeguards_of(rules: Sequence[Rule]) -> tuple[Safeguard, ...]:
    protections = [rule.protection for rule in rules]
    found: list[Safeguard] = []
    if any(each.approvals or each.needs_owners for each in protections):
        found.append("approvals")
    if any(each.statuses for each in protections):
        found.append("statuses")
    return tuple(found)


def lost_protection(intent: Intent, rules: Sequence[Rule]) -> Why | None:
    """Returns why the intent ends, if the rules have dropped one of its safeguards."""
    lost = [each for each in intent.safeguards if each not in safeguards_of(rules)]
    if not lost:
        return None
    return Why("unprotected", f"No rule requires {' or '.join(lost)} for {intent.base} any more")


def _while_unmet(intent: Intent, unmet: Sequence[Unmet]) -> Step | None:
    detail = ". ".join(each.reason for each in unmet)
    first = unmet[0].requirement
    if first in _FINAL:
        return End(Why("unmet", detail))
    if first is Requirement.CONFLICT:
        return End(Why("conflict", detail))
    return Dequeue(Why("unmet", detail)) if intent.is_queued else None


def _as_first(build: Build, waited_ms: int) -> Step | None:
    if build.state == "passed":
        return Land()
    if build.state == "failed":
        return End(Why("failed", build.lacking, build.url))
    if waited_ms < limit_ms(build):
        return None
    cause: Cause = "unbuilt" if build.state == "unreported" else "timed-out"
    return End(Why(cause, build.lacking, build.url))
