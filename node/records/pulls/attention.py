"""Decides whose attention a pull request needs, and why. Mail, the pages and the count use this.

    event                                  who is told
    a review is requested                  that account, or the group's members
    a review or a comment                  the author, whoever is mentioned, the thread's writers
    an edit that adds a mention            that account, or the group's members
    a push after a veto, or a push or a    that reviewer
      new base that outdates an approval
    a request for a review is declined     the author
    a required status fails, or an         the author, and whoever has asked for the merge
      automatic merge ends unmerged
    a merge or a close                     the author
    it waits for an author who is gone,    the nearest admins
      or a reader's proposal for anybody

Each row is a function that returns the notices of one event. ``told`` turns notices into accounts,
with the rights of now. ``unanswered.py`` applies the same rows to a pull request's present state.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import Enum
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access.state import AccessState
from node.records.access.teams import by_slug
from node.records.pulls import people
from node.records.pulls.records import IDS_PER_REQUEST, Comment, Pull, Review
from node.records.pulls.review_requests import accounts_behind, may_be_asked

_CONVERSATION = 0
"""The conversation counts as one thread."""


class Reason(Enum):
    """If several reasons apply to a person, the first is given."""

    REQUESTED = "requested"
    GROUP_REQUESTED = "group-requested"
    PUSHED_AFTER_VETO = "pushed-after-veto"
    APPROVAL_OUTDATED = "approval-outdated"
    MERGE_ENDED = "merge-ended"
    STATUS_FAILED = "status-failed"
    UNRELEASED = "unreleased"
    """The automatic merge of a proposal waits for its release for building."""
    VETOED = "vetoed"
    APPROVED = "approved"
    TO_MERGE = "to-merge"
    """This person has approved a proposal, which its author cannot merge."""
    WITHDRAWN = "withdrawn"
    DISMISSED = "dismissed"
    DECLINED = "declined"
    MENTIONED = "mentioned"
    GROUP_MENTIONED = "group-mentioned"
    ANSWERED = "answered"
    """Somebody has written in a thread in which this person had written."""
    COMMENTED = "commented"
    MERGED = "merged"
    CLOSED = "closed"
    NOBODY_ASKED = "nobody-asked"
    """This and the following reasons apply only if no other does (``last_resort.py``)."""
    DRAFT = "draft"
    AUTHOR_GONE = "author-gone"
    PROPOSED = "proposed"
    CI = "ci"

    @property
    def is_for_group(self) -> bool:
        return self in (Reason.GROUP_REQUESTED, Reason.GROUP_MENTIONED)


_RANKS = {reason: rank for rank, reason in enumerate(Reason)}


class Notice(NamedTuple):
    name: str
    """An account, or a group if the reason is for one. It may be a former name."""
    reason: Reason
    by: str = ""
    """Who has acted, if that is known."""
    id: int = 0
    """The review or the comment."""
    kind: str = ""
    """What ``id`` is, as in ``Comment.kind``. It is empty unless the notice is of such a text."""


class Remark(NamedTuple):
    """What the table needs of a comment, of a review's text, or of the description."""

    id: int
    author: str
    mentions: tuple[str, ...]
    created_ms: int
    thread: int | None = None
    """It is ``None`` for the description and for a review's text."""
    review: int | None = None
    """The review with which it was sent."""
    is_imported: bool = False
    """If so, it tells nobody anything. Its author still hears of answers."""

    @property
    def kind(self) -> str:
        """What it is or belongs to, as in ``Notice.kind``."""
        if self.review is not None:
            return "review"
        if self.thread is None:
            return ""
        return "conversation" if self.thread == _CONVERSATION else "line"

    @classmethod
    def of(cls, comment: Comment, mentions: tuple[str, ...]) -> Remark:
        threads = {"conversation": _CONVERSATION, "line": comment.thread}
        review = comment.id if comment.kind == "review" else comment.review
        thread = threads.get(comment.kind)
        at_ms = comment.created_ms
        return cls(comment.id, comment.author, mentions, at_ms, thread, review, comment.is_imported)

    @classmethod
    def of_description(cls, pull: Pull, mentions: tuple[str, ...]) -> Remark:
        identifier = description_id(pull)
        is_imported = pull.imported is not None
        return cls(identifier, pull.author, mentions, pull.created_ms, is_imported=is_imported)


def description_id(pull: Pull) -> int:
    """Returns the ID that stands for the description. It is below that of every comment."""
    return pull.number * IDS_PER_REQUEST


def told(
    access: AccessState, repository: RepoId, pull: Pull, notices: Iterable[Notice]
) -> dict[str, Notice]:
    """Returns the accounts that the notices reach, by their present names, each with one notice.
    Nobody is told of their own action, or of what they may not read."""
    reached: dict[str, Notice] = {}
    for notice in by_rank(resolved(access, each) for each in notices):
        if not notice.reason.is_for_group and not access.user(people.present(access, notice.name)):
            continue
        if is_for_outsiders(access, repository, notice):
            continue
        is_request = notice.reason is Reason.GROUP_REQUESTED
        excluded = [notice.by, pull.author] if is_request else [notice.by]
        for account in accounts_behind(access, repository, notice.name):
            if not people.is_among(access, account, filter(None, excluded)):
                reached.setdefault(account, notice)
    return reached


def resolved(access: AccessState, notice: Notice) -> Notice:
    """Turns the mention of a group, or of ``ORGANIZATION/TEAM``, into a notice for that group."""
    if notice.reason is not Reason.MENTIONED:
        return notice
    first, _, slug = notice.name.partition("/")
    name = access.present_owner(first)
    if slug:
        team = by_slug(access, name, slug)
        name = team.group if team else ""
    if name and access.members(name):
        return notice._replace(name=name, reason=Reason.GROUP_MENTIONED)
    return notice


def is_for_outsiders(access: AccessState, repository: RepoId, notice: Notice) -> bool:
    """A group can be mentioned only where it could be asked for a review."""
    if notice.reason is not Reason.GROUP_MENTIONED:
        return False
    return not may_be_asked(access, repository, people.present(access, notice.name))


def by_rank(notices: Iterable[Notice]) -> list[Notice]:
    """Sorts the most important reason first, and within a reason the earliest text."""
    return sorted(notices, key=lambda notice: (_RANKS[notice.reason], notice.id))


def of_request(name: str, by: str = "", *, is_group: bool = False) -> list[Notice]:
    return [Notice(name, Reason.GROUP_REQUESTED if is_group else Reason.REQUESTED, by)]


def of_decline(pull: Pull, by: str) -> list[Notice]:
    """``by`` has declined a review, or has removed the request to somebody else."""
    return [Notice(pull.author, Reason.DECLINED, by)]


def of_edit(remarks: Sequence[Remark], identifier: int, names: Iterable[str]) -> list[Notice]:
    """``names`` are the mentions that an edit of this text has added."""
    return [
        Notice(name, Reason.MENTIONED, each.author, identifier, each.kind)
        for each in remarks
        if each.id == identifier
        for name in names
    ]


def of_text(pull: Pull, remarks: Sequence[Remark], identifier: int) -> list[Notice]:
    """Returns the notices of a comment, of a review with all of its comments, or of the
    description. ``remarks`` are all that the pull request has."""
    return [notice for notice in of_texts(pull, remarks, identifier) if notice.id == identifier]


def of_texts(pull: Pull, remarks: Sequence[Remark], only: int | None = None) -> Iterator[Notice]:
    """Yields the notices of every review and comment, or of ``only`` one."""
    writers = defaultdict[int, dict[str, None]](dict)
    texts = {remark.id for remark in remarks}
    dismissed = {each.dismissal.comment: each for each in pull.reviews if each.dismissal}
    written: list[Review | Remark] = [*pull.reviews, *remarks]
    for each in sorted(written, key=lambda each: each.id):
        if isinstance(each, Review):
            if only in (None, each.id):
                yield Notice(pull.author, _reason_of(each), each.author, each.id, "review")
            if _invites_answer(each, texts):
                writers[_CONVERSATION][each.author] = None
            continue

        identifier = each.review or each.id
        earlier = {} if each.thread is None else writers[each.thread]
        if only in (None, identifier) and not each.is_imported:
            if review := dismissed.get(identifier):
                reason = Reason.WITHDRAWN if is_withdrawn(review) else Reason.DISMISSED
                yield Notice(pull.author, reason, each.author, identifier, each.kind)
            for name in each.mentions:
                yield Notice(name, Reason.MENTIONED, each.author, identifier, each.kind)
            for name in earlier:
                yield Notice(name, Reason.ANSWERED, each.author, identifier, each.kind)
            if each.review is None and each.thread is not None:
                yield Notice(pull.author, Reason.COMMENTED, each.author, identifier, each.kind)
        earlier[each.author] = None


def is_withdrawn(review: Review) -> bool:
    """Whether its own author has dismissed it."""
    return review.dismissal is not None and review.dismissal.by == review.author


def _reason_of(review: Review) -> Reason:
    if review.verdict == "commented" or review.dismissal:
        return Reason.COMMENTED
    return Reason.APPROVED if review.verdict == "approved" else Reason.VETOED


def _invites_answer(review: Review, texts: Collection[int]) -> bool:
    """A review has no thread of its own, so it is answered in the conversation."""
    if review.verdict == "commented":
        return review.id in texts
    return review.verdict == "changes_requested"


def of_push(verdicts: Iterable[Review], by: str = "") -> list[Notice]:
    """``verdicts`` are the vetoes that the push follows, and the approvals that it or a new base
    outdates."""
    reasons = {"approved": Reason.APPROVAL_OUTDATED, "changes_requested": Reason.PUSHED_AFTER_VETO}
    return [Notice(each.author, reasons[each.verdict], by, each.id) for each in verdicts]


def of_failed_status(pull: Pull, merger: str = "") -> list[Notice]:
    """``merger`` has asked for an automatic merge. The failure is nobody's own action, because CI
    often reports with a person's token."""
    return [Notice(name, Reason.STATUS_FAILED) for name in (pull.author, merger) if name]


def of_ended_merge(pull: Pull, merger: str, by: str = "") -> list[Notice]:
    return [Notice(name, Reason.MERGE_ENDED, by) for name in (pull.author, merger)]


def of_close(pull: Pull, by: str, *, is_merged: bool) -> list[Notice]:
    return [Notice(pull.author, Reason.MERGED if is_merged else Reason.CLOSED, by)]


def of_approved_proposal(approval: Review) -> list[Notice]:
    """Only the list of what waits has this notice, because the approval is one's own action."""
    return [Notice(approval.author, Reason.TO_MERGE, id=approval.id)]


def of_abandonment(admins: Iterable[str], by: str = "", *, is_proposal: bool) -> list[Notice]:
    reason = Reason.PROPOSED if is_proposal else Reason.AUTHOR_GONE
    return [Notice(name, reason, by) for name in admins]
