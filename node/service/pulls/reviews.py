"""Writes reviews, their dismissals, and comments. A verdict is never edited or deleted."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.model.ids import Oid
from node.records.access.rules import AccessRefused, Decision, Right, Ruling, right_of
from node.records.pulls import people
from node.records.pulls.commits import Diff, Place
from node.records.pulls.edits import Edited, check_body, check_open, custom, invalid, review_of
from node.records.pulls.errors import PullAbsent
from node.records.pulls.records import (
    Anchor,
    Comment,
    Dismissal,
    Pull,
    Resolution,
    Review,
    Verdict,
    number_of_id,
)
from node.records.pulls.requirements import standing_verdicts
from node.records.pulls.review_requests import answered_by
from node.records.pulls.stale import check_text_seen
from node.service.access.authorizer import Access
from node.service.pulls.approvals.former_bases import FormerBases, covered_by
from node.service.pulls.approvals.readings import Readings
from node.service.pulls.reads import PullReader
from node.service.pulls.store import StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written

LINE_COMMENTS_MAX = 100
"""How many comments on lines one review may bring."""
REASON_LENGTH_MAX = 1000

Kind = Literal["conversation", "line"]


class LineComment(NamedTuple):
    place: Place
    body: str
    seen: Diff | None = None
    """The diff that ``place`` refers to, if it is not the review's."""


@dataclass(frozen=True, slots=True)
class NewReview:
    verdict: Verdict
    body: str = ""
    head: Oid | None = None
    """The commit that was read. The default is the present head. An approval without one is of the
    diff that its author was last shown."""
    comments: Sequence[LineComment] = ()
    fork: str | None = None
    """The commit that ``head`` was compared with. The default is the present merge base."""
    base: str | None = None
    """The base branch that was shown. An approval is refused if the pull request has another."""


class Reviewed(NamedTuple):
    pull: Pull
    review: Review
    body: str


class Commented(NamedTuple):
    pull: Pull
    comment: Comment


@dataclass(frozen=True, slots=True)
class Reviews:
    """Methods raise ``NodeError``."""

    reader: PullReader
    writer: PullWriter
    former_bases: FormerBases
    readings: Readings
    access: Access

    async def review(self, caller: Caller, number: int, new: NewReview) -> Written[Reviewed]:
        """Stores the verdict together with its comments. Somebody who has pushed to the branch may
        approve, which ends their own veto, but does not count."""
        is_verdict = new.verdict != "commented"
        check_body(new.body)
        if len(new.comments) > LINE_COMMENTS_MAX:
            raise EditRefused(f"a review can have {LINE_COMMENTS_MAX} comments on lines")
        if not (is_verdict or new.body.strip() or new.comments):
            raise EditRefused("a review without a verdict needs a text", invalid("body"))

        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Reviewed:
            pull = edited.pull
            access = self.access.state
            if is_verdict:
                self._check_verdict(attempt, pull)
            if new.verdict == "approved" and new.base not in (None, pull.base):
                raise EditRefused(
                    f"the base was changed to {pull.base} after you had opened the page: "
                    "read the diff again"
                )
            diff = await _diff(attempt, pull, new.head, new.fork)
            review = Review(
                id=edited.new_id(),
                author=attempt.login,
                verdict=new.verdict,
                base=pull.base,
                head=diff.head,
                fork=diff.fork,
                at_ms=attempt.now_ms,
            )
            if new.verdict == "approved" and not new.fork:
                review = await self._as_seen(attempt, pull, review, names_commit=bool(new.head))
            edited.add_review(review)
            if new.body.strip():
                edited.put(_comment(attempt, review.id, new.body, kind="review"))
            anchors = await _anchors(attempt, diff, new.comments)
            for each, anchor in zip(new.comments, anchors, strict=True):
                comment = _comment(attempt, edited.new_id(), each.body, "line", anchor)
                edited.put(replace(comment, review=review.id))
            edited.pull = answered_by(access, edited.pull, review.author)
            return Reviewed(edited.pull, review, new.body)

        right = Right.WRITE if is_verdict else Right.READ
        return await self.writer.edit(caller, right, number, change)

    def _check_verdict(self, attempt: Attempt, pull: Pull) -> None:
        access = self.access.state
        check_open(pull, "it takes no verdict")
        if people.is_among(access, attempt.login, [pull.author]):
            raise custom("Can not approve or request changes on your own pull request")
        if not people.is_account(access, attempt.who):
            reason = "only an account can approve or request changes; others may comment"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))
        self._require_reach(attempt, pull)
        for earlier in standing_verdicts(access, pull):
            if earlier.verdict == "changes_requested" and self._is_by(attempt, earlier):
                self._require_reach(attempt, replace(pull, base=earlier.base))

    def _require_reach(self, attempt: Attempt, pull: Pull) -> None:
        """A credential gives a verdict, or ends a veto, only where it has its account's rights."""
        who = attempt.who
        register = attempt.register
        rules = self.reader.rules(register, pull)
        if limit := people.limit_on(self.access.state, who, register.repository, pull.base, rules):
            reason = (
                f"the {who.noun} {who.name} {limit}, so it cannot give a verdict on a change of "
                f"{pull.base}: use another one"
            )
            raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))

    def _is_by(self, attempt: Attempt, review: Review) -> bool:
        return people.is_among(self.access.state, attempt.login, [review.author])

    async def _as_seen(
        self, attempt: Attempt, pull: Pull, review: Review, *, names_commit: bool
    ) -> Review:
        """An approval that does not name both ends of its diff may be of an earlier one."""
        shown = self.readings.last_shown(pull, review.author)
        if shown == Diff(review.fork, review.head):
            return review
        if names_commit:
            approvals = (each for each in reversed(pull.reviews) if each.verdict == "approved")
            same = (each for each in approvals if each.head == review.head)
            earlier = next((each for each in same if self._is_by(attempt, each)), None)
            bases = self.former_bases
            return await bases.narrowed(attempt.register, pull, review, earlier, attempt.commits)
        if shown is None:
            return review
        if not await covered_by(attempt.commits, attempt.register, pull, review.head, [shown]):
            raise EditRefused(
                f"#{pull.number} has changed since you were shown its diff at {shown.head[:12]}, "
                "so nothing was approved: read the diff again, or name the commit that you approve"
            )
        return replace(review, fork=shown.fork, head=shown.head)

    async def dismiss(
        self, caller: Caller, number: int, identifier: int, reason: str
    ) -> Written[Reviewed]:
        """An admin dismisses a verdict, or its author withdraws it. No limit prevents that, and a
        closed pull request allows it, because it can be reopened and merged at any time.
        The reason becomes a comment in the conversation."""
        if not reason.strip() or len(reason) > REASON_LENGTH_MAX:
            raise EditRefused(
                f"a dismissal needs a reason of at most {REASON_LENGTH_MAX:,} characters",
                invalid("message"),
            )

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> Reviewed:
            review = review_of(edited.pull.all_reviews, identifier)
            self._require_dismisser(attempt, edited.pull, review)
            if review.is_imported:
                raise EditRefused("an imported review does not count, so it needs no dismissal")
            if edited.pull.state == "merged":
                check_open(edited.pull, "its reviews cannot be dismissed")
            if review.verdict == "commented":
                raise custom("Can not dismiss a commented pull request review")
            if review.dismissal is None:
                comment = _comment(attempt, edited.new_id(is_exempt=True), reason)
                edited.put(comment, is_exempt=True)
                dismissal = Dismissal(attempt.login, attempt.now_ms, comment.id)
                review = replace(review, dismissal=dismissal)
                edited.replace_review(review)
            texts = await self.reader.store.comments(attempt.register, stored, [identifier])
            return Reviewed(edited.pull, review, texts[0].body if texts else "")

        return await self.writer.edit(caller, Right.READ, number, change, finds_pushers=False)

    def _require_dismisser(self, attempt: Attempt, pull: Pull, review: Review) -> None:
        has = right_of(self.access.state, attempt.who, attempt.register.repository)
        if self.access.open or has >= Right.ADMIN:
            return
        if not self._is_by(attempt, review):
            reason = "only its author or an admin can dismiss a review"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))
        if review.verdict == "changes_requested":
            for base in (pull.base, review.base):
                self._require_reach(attempt, replace(pull, base=base))
        elif review.verdict == "approved":
            attempt.require_branch(pull.base)

    async def set_text(
        self, caller: Caller, number: int, identifier: int, body: str, seen: str | None = None
    ) -> Written[Reviewed]:
        """Replaces a review's text. An admin may remove the text of anybody's review.
        ``seen`` is the fingerprint of the text that the caller means to replace."""

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> Reviewed:
            review = review_of(edited.pull.all_reviews, identifier)
            self._require_author(attempt, review.author, or_admin=not body.strip())
            if review.verdict != "commented":
                attempt.require_branch(review.base)
            texts = await self.reader.store.comments(attempt.register, stored, [identifier])
            check_text_seen(seen, texts[0].body if texts else "", body)
            if body.strip():
                comment = _comment(attempt, identifier, body, kind="review")
                edited.rewrite(
                    replace(comment, created_ms=review.at_ms, is_imported=review.is_imported)
                )
            else:
                edited.remove(identifier)
            return Reviewed(edited.pull, review, body)

        return await self.writer.edit(caller, Right.READ, number, change)

    async def comment(self, caller: Caller, number: int, body: str) -> Written[Commented]:
        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Commented:
            comment = _comment(attempt, edited.new_id(), body)
            edited.put(comment)
            return Commented(edited.pull, comment)

        return await self.writer.edit(caller, Right.READ, number, change)

    async def comment_on_line(
        self, caller: Caller, number: int, head: Oid | None, new: LineComment
    ) -> Written[Commented]:

        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Commented:
            diff = await _diff(attempt, edited.pull, head)
            (anchor,) = await _anchors(attempt, diff, [new])
            comment = _comment(attempt, edited.new_id(), new.body, "line", anchor)
            edited.put(comment)
            return Commented(edited.pull, comment)

        return await self.writer.edit(caller, Right.READ, number, change)

    async def reply(self, caller: Caller, number: int, to: int, body: str) -> Written[Commented]:
        """A reply to a reply joins the same thread."""

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> Commented:
            earlier = await self._find(attempt, stored, to, "line")
            comment = _comment(attempt, edited.new_id(), body, "line", earlier.anchor)
            comment = replace(comment, reply_to=earlier.thread)
            edited.put(comment)
            return Commented(edited.pull, comment)

        return await self.writer.edit(caller, Right.READ, number, change)

    async def resolve(self, caller: Caller, identifier: int, is_resolved: bool) -> Written[Edited]:
        """Resolves or reopens the thread that has this comment. That changes no verdict."""

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> Edited:
            thread = (await self._find(attempt, stored, identifier, "line")).thread
            first = await self.reader.store.comments(attempt.register, stored, [thread])
            self._require_resolver(attempt, edited.pull, [each.author for each in first])
            before = edited.pull.resolution(thread)
            if is_resolved != (before is not None and before.is_resolved):
                resolution = Resolution(thread, is_resolved, attempt.login)
                edited.set_resolution(thread, resolution)
            return edited

        return await self.writer.edit(caller, Right.READ, number_of_id(identifier), change)

    def _require_resolver(self, attempt: Attempt, pull: Pull, starters: Sequence[str]) -> None:
        access = self.access.state
        if self.access.open or people.is_among(access, attempt.login, starters):
            return
        if people.is_proposer(access, attempt.login, pull):
            attempt.require_branch(pull.head)
            return
        if right_of(access, attempt.who, attempt.register.repository) < Right.WRITE:
            reason = "only a writer, or whoever began the thread, can resolve or reopen it"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))
        attempt.require_branch(pull.head, pull.base)

    async def edit_comment(
        self, caller: Caller, identifier: int, kind: Kind, body: str, seen: str | None = None
    ) -> Written[Commented]:
        """``seen`` is as in ``set_text``."""
        _check_text(body)

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> Commented:
            comment = await self._find(attempt, stored, identifier, kind)
            self._require_author(attempt, comment.author, or_admin=False)
            check_text_seen(seen, comment.body, body)
            if body != comment.body:
                comment = replace(comment, body=body, updated_ms=attempt.now_ms)
                edited.rewrite(comment)
            return Commented(edited.pull, comment)

        return await self.writer.edit(caller, Right.READ, number_of_id(identifier), change)

    async def delete_comment(self, caller: Caller, identifier: int, kind: Kind) -> Written[None]:
        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> None:
            comment = await self._find(attempt, stored, identifier, kind)
            self._require_author(attempt, comment.author, or_admin=True)
            edited.remove(identifier)
            if edited.pull.resolution(comment.thread):
                ids = {each.id for each in edited.pull.comments if each.kind == "line"}
                left = await self.reader.store.comments(attempt.register, stored, ids)
                if all(each.thread != comment.thread for each in left):
                    edited.set_resolution(comment.thread, None)

        return await self.writer.edit(caller, Right.READ, number_of_id(identifier), change)

    async def _find(
        self, attempt: Attempt, stored: StoredPull, identifier: int, kind: Kind
    ) -> Comment:
        for comment in await self.reader.store.comments(attempt.register, stored, [identifier]):
            if comment.kind == kind:
                return comment
        raise PullAbsent(f"there is no comment {identifier}")

    def _require_author(self, attempt: Attempt, author: str, *, or_admin: bool) -> None:
        access = self.access.state
        if people.is_among(access, attempt.login, [author]):
            return
        if or_admin and right_of(access, attempt.who, attempt.register.repository) >= Right.ADMIN:
            return
        reason = "only its author can change a text, and only its author or an admin can remove it"
        raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))


async def _diff(attempt: Attempt, pull: Pull, head: Oid | None, fork: str | None = None) -> Diff:
    head = head or pull.head_oid
    if not fork:
        return Diff(await attempt.commits.fork(attempt.register, pull.base_oid, head), head)
    if await attempt.commits.fork(attempt.register, Oid(fork), head) != fork:
        raise EditRefused(f"{fork} is not an ancestor of {head}", invalid("commit_id"))
    return Diff(fork, head)


async def _anchors(
    attempt: Attempt, default: Diff, comments: Sequence[LineComment]
) -> list[Anchor]:
    diffs = [each.seen or default for each in comments]
    found = {}
    for diff in dict.fromkeys(diffs):
        if not diff.fork:
            reason = "the commit has no history in common with the base"
            raise EditRefused(reason, invalid("commit_id"))
        places = [each.place for each in comments if (each.seen or default) == diff]
        found[diff] = iter(await attempt.commits.anchor(attempt.register, diff, places))
    return [next(found[diff]) for diff in diffs]


def _comment(
    attempt: Attempt,
    identifier: int,
    body: str,
    kind: Literal["conversation", "line", "review"] = "conversation",
    anchor: Anchor | None = None,
) -> Comment:
    _check_text(body)
    now_ms = attempt.now_ms
    return Comment(identifier, attempt.login, body, now_ms, now_ms, kind, anchor=anchor)


def _check_text(body: str) -> None:
    if not body.strip():
        raise EditRefused("a comment needs a text", invalid("body"))
