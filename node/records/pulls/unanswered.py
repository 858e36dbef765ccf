"""Finds whom an open pull request is waiting for: those whom ``attention.py`` has told something
that they have not dealt with.

    notice                        it ends when
    a request for a review        the review is given, or the request is removed
    a declined review             the author writes anything, or asks that reviewer again
    a mention of a group          one of its members writes anything
    a review or a comment         the person writes anything. The author can also answer a review
                                  by a push, or by asking its reviewer again
    an outdated verdict           the reviewer reviews the present change
    one's approval of a proposal  it no longer stands, or somebody asks for an automatic merge
    a failed status               the status or the head changes
    an ended automatic merge      somebody asks for a new one

Each also ends when its person marks the pull request as done, which is all that is stored.
If none is left, ``last_resort.py`` names somebody.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import NamedTuple

from msgspec.structs import replace

from node.protocol.model.ids import Oid, RepoId
from node.records.access.state import AccessState
from node.records.pulls import attention, intents, people
from node.records.pulls.attention import Notice, Reason, Remark
from node.records.pulls.building import is_held
from node.records.pulls.owners.names import MEMBERS_EXAMINED
from node.records.pulls.records import DONE_MAX, Done, Pull, Review
from node.records.pulls.requirements import standing_verdicts
from node.records.pulls.review_requests import as_guests_see, names_for
from node.records.pulls.stale import fingerprint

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
    awaits_ci: bool = False
    """Whether an automatic merge is queued, or a status that it needs is not final."""


@dataclass(frozen=True, slots=True)
class Unanswered:
    """The open notices of one pull request. They hold whatever happens to rights and groups."""

    notices: tuple[Notice, ...] = ()
    """The most important comes first."""
    excused: frozenset[tuple[Notice, str]] = frozenset()
    """The pairs of a notice for a group, and an account that it does not concern."""
    latest: str = ""
    """Names the latest text and the head."""
    withheld: frozenset[str] = frozenset()
    """The accounts whose requests for a review a guest does not see."""
    author: str = ""
    """It is empty if nobody needs to be named, because the pull request is closed."""
    idle: Reason = Reason.NOBODY_ASKED
    """Why the pull request waits if no notice reaches anybody."""
    is_put_off: bool = False
    """Whether the author has marked it as done, and nothing has happened since."""
    is_proposal: bool = False

    def for_guests(self) -> Unanswered:
        """Follows ``as_guests_see``. It also omits mentions, which would reveal whether an account
        exists, and declines, which would reveal a code owner."""

        def is_shown(notice: Notice) -> bool:
            if notice.reason is Reason.REQUESTED:
                return notice.name not in self.withheld
            is_hidden = notice.reason in (Reason.MENTIONED, Reason.DECLINED)
            return not (is_hidden or notice.reason.is_for_group)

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
            if not notice.reason.is_for_group:
                return notice.name in names.own
            return notice.name in names.asked_as and not self._excuses(notice, names.own)

        return filter(applies, self.notices)

    def _excuses(self, notice: Notice, names: Iterable[str]) -> bool:
        return any((notice, name) in self.excused for name in names)

    def awaited(self, access: AccessState, repository: RepoId) -> Iterator[Notice]:
        """Yields the accounts and groups that a notice reaches, each once and by its present
        name."""
        seen = set()
        for notice in self.notices:
            name = people.present(access, notice.name)
            accounts = [name]
            if notice.reason.is_for_group:
                accounts = list(islice(access.members(name), MEMBERS_EXAMINED))
            if name not in seen and any(
                people.may_be_asked(access, each, repository)
                and not self._excuses(notice, _all_names(access, each))
                for each in accounts
            ):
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
    dealt_with = _last_words(access, facts)
    of_texts, excused = _of_texts(access, facts, dealt_with)
    notices = chain(
        *(attention.of_request(name) for name in pull.reviewers),
        *(attention.of_request(name, is_group=True) for name in pull.reviewer_groups),
        attention.of_push(unseen(access, pull, facts.outdated, pull.head_oid)),
        _of_declines(access, facts, dealt_with),
        _of_merging(access, facts),
        of_texts,
    )
    for group in pull.reviewer_groups:
        (request,) = attention.of_request(group, is_group=True)
        excused += [(request, login) for login in _excused_from(pull, group)]

    idle = Reason.DRAFT if pull.draft else Reason.NOBODY_ASKED
    return Unanswered(
        tuple(attention.by_rank(notices)),
        frozenset(excused),
        latest=f"{pull.last_id} {pull.head_oid}",
        withheld=frozenset(pull.reviewers).difference(as_guests_see(access, pull).reviewers),
        author=pull.author,
        idle=Reason.CI if facts.awaits_ci else idle,
        is_put_off=_is_put_off(access, pull),
        is_proposal=pull.proposal is not None,
    )


def _excused_from(pull: Pull, group: str) -> list[str]:
    return [pull.author, *(done.login for done in pull.done if group in done.groups)]


def _is_put_off(access: AccessState, pull: Pull) -> bool:
    if not pull.done:
        return False
    done = pull.done[-1]
    is_current = (done.last_id, done.head) == (_last_id(pull), pull.head_oid)
    return is_current and people.is_among(access, done.login, [pull.author])


def _last_id(pull: Pull) -> int:
    return attention.description_id(pull) + pull.last_id


def passed_verdicts(access: AccessState, pull: Pull, head: Oid) -> list[Review]:
    """Returns the standing verdicts that were given for another head, or for another diff."""
    standing = standing_verdicts(access, pull)
    return [each for each in standing if each.head != head or is_of_another_diff(pull, each)]


def is_of_another_diff(pull: Pull, verdict: Review) -> bool:
    """Whether this is an approval that counts for no head, such as one for a former base."""
    return verdict.verdict == "approved" and (verdict.base != pull.base or not verdict.fork)


def unseen(access: AccessState, pull: Pull, verdicts: Iterable[Review], head: Oid) -> list[Review]:
    """Returns the verdicts whose reviewers have neither reviewed nor marked this head since."""
    reviews = {people.present(access, each.author): each for each in pull.reviews}
    marks = {people.present(access, each.login): each for each in pull.done}

    def has_seen(verdict: Review) -> bool:
        reviewer = people.present(access, verdict.author)
        review = reviews[reviewer]
        if review != verdict and (review.head, review.base) == (head, pull.base):
            return True
        return reviewer in marks and _covers(marks[reviewer], verdict, head)

    return [each for each in verdicts if not has_seen(each)]


def _covers(done: Done, verdict: Review, head: Oid) -> bool:
    return done.head == head and done.last_id >= verdict.id


def _of_declines(
    access: AccessState, facts: Facts, dealt_with: Mapping[str, int]
) -> Iterator[Notice]:
    """A mark is a decline if it comes from a code owner who has no verdict, or from a reviewer
    whose verdict is outdated."""
    pull = facts.pull
    standing = {
        people.present(access, each.author): each for each in standing_verdicts(access, pull)
    }
    for done in reversed(pull.done):
        if people.is_among(access, done.login, [pull.author]):
            return
        is_answered = dealt_with.get(pull.author, 0) > done.last_id
        if is_answered or people.is_among(access, done.login, pull.reviewers):
            continue
        verdict = standing.get(people.present(access, done.login))
        if verdict:
            has_declined = verdict in facts.outdated and _covers(done, verdict, pull.head_oid)
        else:
            has_declined = people.is_among(access, done.login, pull.asked_owners)
        if has_declined:
            yield from attention.of_decline(pull, done.login)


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

    if pull.proposal and not pull.intent:
        for verdict in standing_verdicts(access, pull):
            if verdict.verdict == "approved" and verdict not in facts.outdated:
                yield from unless_done(attention.of_approved_proposal(verdict), verdict.at_ms)
    if facts.failed_ms is not None:
        yield from unless_done(attention.of_failed_status(pull, merger_of(pull)), facts.failed_ms)
    if pull.intent and facts.awaits_ci and is_held(pull):
        yield from unless_done([Notice(pull.intent.giver, Reason.UNRELEASED)], pull.intent.asked_ms)
    end = intents.last_ending(pull)
    if end and end.has_ended:
        notices = attention.of_ended_merge(pull, end.giver, end.by)
        others = (each for each in notices if not people.is_among(access, each.name, [end.by]))
        yield from unless_done(others, end.at_ms)


def _of_texts(
    access: AccessState, facts: Facts, dealt_with: Mapping[str, int]
) -> tuple[list[Notice], list[tuple[Notice, str]]]:
    """Returns the notices, and the entries for ``Unanswered.excused``."""
    pull = facts.pull
    authors = _all_names(access, pull.author)
    reviews = {review.id: review for review in pull.reviews}
    standing = standing_verdicts(access, pull)
    earliest: dict[tuple[str, Reason], Notice] = {}
    latest_mentions: dict[str, Notice] = {}
    for notice in attention.of_texts(pull, facts.remarks):
        if notice.reason is Reason.MENTIONED:
            latest_mentions[notice.name] = notice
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
    excused = []
    for earliest_mention in mentions[-MENTIONED_MAX:]:
        notice = attention.resolved(access, latest_mentions[earliest_mention.name])
        if not notice.reason.is_for_group:
            others.append(earliest_mention)
        elif not _has_member_answered(access, facts, notice):
            others.append(notice)
            excused += [(notice, name) for name, last in dealt_with.items() if last >= notice.id]
    return others, excused


def _has_member_answered(access: AccessState, facts: Facts, mention: Notice) -> bool:
    """Neither the author nor whoever has mentioned the group answers for it."""
    written: list[Review | Remark] = [*facts.pull.reviews, *facts.remarks]
    writers = {each.author for each in written if each.id > mention.id}
    return any(
        mention.name in names_for(access, writer)
        for writer in writers
        if not people.is_among(access, writer, [facts.pull.author, mention.by])
    )


def _last_words(access: AccessState, facts: Facts) -> dict[str, int]:
    """Returns the ID up to which each name has dealt with the texts."""
    pull = facts.pull
    words = [(review.id, review.author) for review in pull.reviews]
    words += [(remark.id, remark.author) for remark in facts.remarks if not remark.is_imported]
    words += [(done.last_id, done.login) for done in pull.done]
    by_login = {login: identifier for identifier, login in sorted(words)}
    latest_last = sorted(by_login, key=by_login.__getitem__)
    return {name: by_login[login] for login in latest_last for name in _all_names(access, login)}


def _is_answered(
    access: AccessState, facts: Facts, review: Review, standing: Collection[Review]
) -> bool:
    """Whether the author has answered without words. An approval that still counts leaves the
    merge to be done, except to the author of a proposal."""
    pull = facts.pull
    if people.is_among(access, review.author, pull.reviewers):
        return True
    if review.verdict == "approved" and review in standing:
        return review in facts.outdated or bool(merger_of(pull) or pull.proposal)
    return review.head != pull.head_oid


def _all_names(access: AccessState, login: str) -> Sequence[str]:
    return [login] if "/" in login else access.all_names(login)


def marked_as_done(access: AccessState, pull: Pull, login: str, at_ms: int) -> Pull:
    """Ends all of a person's notices. That declines a review for which the person is asked by name,
    and one by a group of which the person is the last to decline."""

    def is_another(name: str) -> bool:
        return not people.is_among(access, name, [login])

    groups = names_for(access, login).intersection(pull.reviewer_groups)
    done = Done(login, _last_id(pull), pull.head_oid, at_ms, tuple(sorted(groups)))
    others = (each for each in pull.done if is_another(each.login))
    reviewers = tuple(filter(is_another, pull.reviewers))
    pull = replace(pull, done=(*others, done)[-DONE_MAX:], reviewers=reviewers)
    declined = {each for each in groups if _have_all_declined(access, pull, each)}
    asked = tuple(each for each in pull.reviewer_groups if each not in declined)
    return replace(pull, reviewer_groups=asked)


def _have_all_declined(access: AccessState, pull: Pull, group: str) -> bool:
    excused = {people.present(access, each) for each in _excused_from(pull, group)}
    members = access.members(people.present(access, group))
    return all(people.present(access, each) in excused for each in members)


def without_ended_requests(pull: Pull) -> Pull:
    """Lets a later request to a group concern all of its members again. Every write does this."""
    marks = (
        replace(done, groups=tuple(each for each in done.groups if each in pull.reviewer_groups))
        for done in pull.done
    )
    return replace(pull, done=tuple(marks)) if pull.done else pull
