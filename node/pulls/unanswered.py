"""Finds whom an open pull request is waiting for: those whom ``attention.py`` has told something
that they have not dealt with.

    notice                        it ends when
    a request for a review        the review is given, or the request is removed
    a review or a comment         the person writes anything. The author can also answer a review
                                  by a push, or by asking its reviewer again
    a push after a verdict        the reviewer reviews the new head
    a failed status               the status or the head changes
    an ended automatic merge      somebody asks for a new one

Each also ends when its person marks the pull request as done, which is all that is stored.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

from msgspec.structs import replace

from node.access.state import AccessState
from node.protocol.model.ids import Oid, RepoId
from node.pulls import attention, intents, people
from node.pulls.attention import Notice, Reason, Remark
from node.pulls.records import DONE_MAX, Done, Pull, Review
from node.pulls.requirements import standing_verdicts
from node.pulls.review_requests import as_guests_see, names_for
from node.pulls.stale import fingerprint

MENTIONED_MAX = 200
"""A pull request waits for so many of the most recently mentioned names."""


class Facts(NamedTuple):
    pull: Pull
    """It has its branch's present tip."""
    remarks: Sequence[Remark] = ()
    outdated: Collection[Review] = ()
    """The ``passed_verdicts``, without the approvals whose change is still the same."""
    failed_ms: int | None = None
    """The time of the earliest required status that is failing."""


@dataclass(frozen=True, slots=True)
class Unanswered:
    """The open notices of one pull request. They hold whatever happens to rights and groups."""

    notices: tuple[Notice, ...] = ()
    """The most important comes first."""
    excused: frozenset[tuple[str, str]] = frozenset()
    """The pairs of a group and an account that the request to the group does not concern."""
    latest: str = ""
    """Names the latest text and the head."""
    withheld: frozenset[str] = frozenset()
    """The accounts whose requests for a review a guest does not see."""

    def for_guests(self) -> Unanswered:
        """Follows ``as_guests_see``. It also omits mentions, which would reveal whether an account
        exists."""

        def is_shown(notice: Notice) -> bool:
            if notice.reason is Reason.REQUESTED:
                return notice.name not in self.withheld
            return notice.reason not in (Reason.GROUP_REQUESTED, Reason.MENTIONED)

        return Unanswered(tuple(filter(is_shown, self.notices)), latest=self.latest)

    def notice_for(self, names: Names) -> Notice | None:
        """Returns why an account is waited for. The caller checks its right to read."""
        return next(self._concerning(names), None)

    def seen_by(self, names: Names) -> str:
        """Identifies what a mark by this account would end. It is empty if there is nothing.
        Other people's marks leave it as it is."""
        reasons = sorted(f"{each.name}:{each.reason.value}" for each in self._concerning(names))
        return fingerprint(" ".join([self.latest, *reasons])) if reasons else ""

    def _concerning(self, names: Names) -> Iterator[Notice]:
        def applies(notice: Notice) -> bool:
            if notice.reason is not Reason.GROUP_REQUESTED:
                return notice.name in names.own
            is_excused = any((notice.name, name) in self.excused for name in names.own)
            return notice.name in names.asked_as and not is_excused

        return filter(applies, self.notices)

    def awaited(self, access: AccessState, repository: RepoId) -> Iterator[Notice]:
        """Yields the groups, and the accounts that may read, each once and by its present name."""
        seen = set()
        for notice in self.notices:
            name = people.present(access, notice.name)
            if notice.reason is Reason.GROUP_REQUESTED:
                exists = bool(access.members(name))
            else:
                exists = people.may_be_asked(access, name, repository)
            if exists and name not in seen:
                seen.add(name)
                yield notice._replace(name=name)


class Names(NamedTuple):
    own: frozenset[str]
    """An account's present and former names."""
    asked_as: frozenset[str]
    """Those, and the names of its groups."""

    @classmethod
    def of(cls, access: AccessState, login: str) -> Names:
        own = _all_names(access, login) if login else ()
        return cls(frozenset(own), names_for(access, login))


def unanswered(access: AccessState, facts: Facts) -> Unanswered:
    pull = facts.pull
    if not pull.is_open:
        return Unanswered()
    notices = chain(
        *(attention.of_request(name) for name in pull.reviewers),
        *(attention.of_request(name, is_group=True) for name in pull.reviewer_groups),
        attention.of_push(facts.outdated),
        _of_merging(access, facts),
        _of_texts(access, facts),
    )
    excused = [(group, pull.author) for group in pull.reviewer_groups]
    excused += [(group, done.login) for done in pull.done for group in done.groups]
    latest = f"{pull.last_id} {pull.head_oid}"
    withheld = frozenset(pull.reviewers).difference(as_guests_see(access, pull).reviewers)
    return Unanswered(tuple(attention.by_rank(notices)), frozenset(excused), latest, withheld)


def passed_verdicts(access: AccessState, pull: Pull, head: Oid) -> list[Review]:
    """Returns the standing verdicts of those who have not seen this head."""
    latest = {people.present(access, each.author): each.head for each in pull.reviews}
    marked = {people.present(access, each.login): each.head for each in pull.done}
    seen = {*latest.items(), *marked.items()}
    return [
        verdict
        for verdict in standing_verdicts(access, pull)
        if verdict.head != head and (people.present(access, verdict.author), head) not in seen
    ]


def merger_of(pull: Pull) -> str:
    """Returns who has asked for an automatic merge that is still to happen, if anybody has."""
    return pull.intent.giver if pull.intent else ""


def _of_merging(access: AccessState, facts: Facts) -> Iterator[Notice]:
    pull = facts.pull
    marks = {name: done for done in pull.done for name in _all_names(access, done.login)}

    def unless_done(notices: Iterable[Notice], at_ms: int) -> Iterator[Notice]:
        for notice in notices:
            done = marks.get(notice.name)
            if done is None or done.at_ms < at_ms:
                yield notice

    if facts.failed_ms is not None:
        yield from unless_done(attention.of_failed_status(pull, merger_of(pull)), facts.failed_ms)
    end = intents.last_ending(pull)
    if end and end.has_ended:
        notices = attention.of_ended_merge(pull, end.giver, end.by)
        others = (each for each in notices if not people.is_among(access, each.name, [end.by]))
        yield from unless_done(others, end.at_ms)


def _of_texts(access: AccessState, facts: Facts) -> list[Notice]:
    pull = facts.pull
    dealt_with = _last_words(access, facts)
    authors = _all_names(access, pull.author)
    reviews = {review.id: review for review in pull.reviews}
    standing = standing_verdicts(access, pull)
    earliest: dict[tuple[str, Reason], Notice] = {}
    for notice in attention.of_texts(pull, facts.remarks):
        if notice.id <= dealt_with.get(notice.name, 0):
            continue
        review = reviews.get(notice.id) if notice.name in authors else None
        if review and _is_answered(access, facts, review, standing):
            continue
        if notice.reason in (Reason.APPROVED, Reason.VETOED) and review not in standing:
            continue
        earliest.setdefault((notice.name, notice.reason), notice)

    mentions = [each for each in earliest.values() if each.reason is Reason.MENTIONED]
    others = [each for each in earliest.values() if each.reason is not Reason.MENTIONED]
    return [*others, *mentions[-MENTIONED_MAX:]]


def _last_words(access: AccessState, facts: Facts) -> dict[str, int]:
    """Returns the ID up to which each name has dealt with the texts."""
    pull = facts.pull
    words = [(review.id, review.author) for review in pull.reviews]
    words += [(remark.id, remark.author) for remark in facts.remarks]
    words += [(done.last_id, done.login) for done in pull.done]
    by_login = {login: identifier for identifier, login in sorted(words)}
    latest_last = sorted(by_login, key=by_login.__getitem__)
    return {name: by_login[login] for login in latest_last for name in _all_names(access, login)}


def _is_answered(
    access: AccessState, facts: Facts, review: Review, standing: Collection[Review]
) -> bool:
    """Whether the author has answered without words. An approval that still counts leaves the
    merge to be done."""
    pull = facts.pull
    if people.is_among(access, review.author, pull.reviewers):
        return True
    if review.verdict == "approved" and review in standing:
        return review in facts.outdated or bool(merger_of(pull))
    return review.head != pull.head_oid


def _all_names(access: AccessState, login: str) -> Sequence[str]:
    return [login] if "/" in login else access.all_names(login)


def marked_as_done(access: AccessState, pull: Pull, login: str, at_ms: int) -> Pull:
    """Ends all of a person's notices. That declines a review for which the person is asked by name,
    so that the author does not wait for it."""

    def is_another(name: str) -> bool:
        return not people.is_among(access, name, [login])

    groups = names_for(access, login).intersection(pull.reviewer_groups)
    last_id = attention.description_id(pull) + pull.last_id
    done = Done(login, last_id, pull.head_oid, at_ms, tuple(sorted(groups)))
    others = (each for each in pull.done if is_another(each.login))
    reviewers = tuple(filter(is_another, pull.reviewers))
    return replace(pull, done=(*others, done)[-DONE_MAX:], reviewers=reviewers)


def without_ended_requests(pull: Pull) -> Pull:
    """Lets a later request to a group concern all of its members again. Every write does this."""
    marks = (
        replace(done, groups=tuple(each for each in done.groups if each in pull.reviewer_groups))
        for done in pull.done
    )
    return replace(pull, done=tuple(marks)) if pull.done else pull
