"""Reads the facts that the table of ``node/records/pulls/attention.py`` needs, and marks pull
requests as done.

Mentions and comparisons of commits never change, so they are cached by their inputs.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched

from node.common.lru_cache import LruCache
from node.common.ports.errors import EditRefused, HistorySkipped
from node.protocol.features import Feature
from node.protocol.model.ids import NodeId, Oid, RepoId
from node.protocol.model.register import Register
from node.records.access.protection.protect import required_by
from node.records.access.rules import Credential, Right
from node.records.pulls import people
from node.records.pulls.attention import Reason, Remark
from node.records.pulls.building import is_held
from node.records.pulls.commits import Diff
from node.records.pulls.edits import Edited
from node.records.pulls.mentions import mentioned_names
from node.records.pulls.records import Comment, Pull, Review
from node.records.pulls.unanswered import (
    Facts,
    Names,
    Unanswered,
    is_of_another_diff,
    marked_as_done,
    passed_verdicts,
    unanswered,
    unseen,
)
from node.service.access.authorizer import Access
from node.service.metadata.records import Status
from node.service.metadata.required import judge_of, latest_counted
from node.service.metadata.statuses import of_commits
from node.service.metadata.store import MetadataStore
from node.service.pulls.checks import must_be_up_to_date
from node.service.pulls.reads import PullReader
from node.service.pulls.store import READ_AT_ONCE, StoredPull
from node.service.pulls.writes import Attempt, Caller, CommitsFor, PullWriter, Written

_TO_REVIEW_AGAIN = (Reason.PUSHED_AFTER_VETO, Reason.APPROVAL_OUTDATED)

REMARKS_MAX = 40_000
"""How many remarks are cached. A mention counts as a further one."""
COMPARISONS_MAX = 10_000
LOOP_REMARKS_MAX = 100
"""A pull request with more remarks and reviews is judged in a thread."""
FAILED = ("failure", "error")


class Attention:
    """Methods raise ``NodeError``. The caller checks rights."""

    def __init__(
        self,
        me: NodeId,
        reader: PullReader,
        writer: PullWriter,
        metadata: MetadataStore,
        access: Access,
        commits_for: CommitsFor,
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._metadata = metadata
        self._access = access
        self._commits = partial(commits_for, Credential(operator=me), "attention")
        self._remarks = LruCache[Oid | tuple[int, int], Remark](REMARKS_MAX)
        self._is_same = LruCache[tuple[RepoId, Oid, Diff], bool](COMPARISONS_MAX)

    def needs_comparison(self, register: Register, pull: Pull) -> bool:
        """Whether ``unanswered`` would have to compare commits for this pull request."""
        return pull.is_open and any(
            self._is_same.get((register.repository, pull.head_oid, _diff_of(each))) is None
            for each in passed_verdicts(self._access.state, pull, pull.head_oid)
            if each.verdict == "approved" and not is_of_another_diff(pull, each)
        )

    async def unanswered(
        self, register: Register, stored: Sequence[StoredPull]
    ) -> list[Unanswered]:
        """Returns whom each pull request is waiting for. The records have their present tips."""
        opened = [each for each in stored if each.pull.is_open]
        remarks = await self._remarks_of(register, opened)
        statuses = await self.statuses(register, [each.pull for each in opened])
        found = {}
        for each, texts in zip(opened, remarks, strict=True):
            pull = each.pull
            failing = self._failing(register, pull, statuses[pull.head_oid])
            failed_ms = min((status.at_ms for status in failing), default=None)
            outdated = await self._outdated(register, pull, pull.head_oid)
            awaits_ci = self._awaits_ci(register, pull, statuses[pull.head_oid])
            facts = Facts(pull, texts, outdated, failed_ms, awaits_ci)
            judge = partial(unanswered, self._access.state, facts)
            is_short = len(texts) + len(pull.reviews) <= LOOP_REMARKS_MAX
            found[pull.number] = judge() if is_short else await asyncio.to_thread(judge)
        return [found.get(each.pull.number, Unanswered()) for each in stored]

    async def mark_as_done(self, caller: Caller, number: int, seen: str) -> Written[None]:
        """Takes a pull request off the caller's list until something new happens. ``seen`` is the
        ``Unanswered.seen_by`` of the caller's page. If it is not on the list, nothing is written.
        """

        async def change(attempt: Attempt, stored: StoredPull, edited: Edited) -> None:
            pull = edited.pull
            (found,) = await self.unanswered(attempt.register, [stored])
            names = Names.of(self._access.state, attempt.login)
            present = found.seen_by(names)
            if not present:
                return
            if present != seen:
                raise EditRefused(
                    f"#{number} has changed since you loaded the page: read what is new, and then "
                    "mark it as done"
                )
            # The times that the mark covers come from the clocks of other nodes.
            statuses = (await self.statuses(attempt.register, [pull]))[pull.head_oid]
            at_ms = max(pull.updated_ms, *(each.at_ms for each in statuses), 0)
            edited.pull = marked_as_done(self._access.state, pull, attempt.login, at_ms)
            if Feature.WAITING_REASONS.allowed_at(self._access.state.level):
                reasons = {each.reason for each in found.notices if each.name in names.own}
                edited.is_decline = not reasons.isdisjoint(_TO_REVIEW_AGAIN)

        return await self._writer.edit(caller, Right.READ, number, change, finds_pushers=False)

    # ------------------------------------------------------------ texts

    async def remarks(self, register: Register, stored: StoredPull) -> list[Remark]:
        """Returns the description and all comments."""
        (found,) = await self._remarks_of(register, [stored])
        return found

    async def _remarks_of(
        self, register: Register, stored: Sequence[StoredPull]
    ) -> list[list[Remark]]:
        oids = [oid for each in stored for oid in each.comment_oids]
        found = {oid: remark for oid in oids if (remark := self._remarks.get(oid))}
        missing = [oid for oid in oids if oid not in found]
        for part in batched(missing, READ_AT_ONCE, strict=False):
            comments = await self._reader.store.comments_at(register, part)
            for oid, remark in zip(part, await _as_remarks(comments), strict=True):
                found[oid] = self._remarks.put(oid, remark, 1 + len(remark.mentions))
        return [
            [await self._description(each.pull), *(found[oid] for oid in each.comment_oids)]
            for each in stored
        ]

    async def _description(self, pull: Pull) -> Remark:
        body = pull.body or ""
        if "@" not in body:
            return Remark.of_description(pull, ())
        key = pull.number, hash((pull.author, pull.created_ms, body))
        remark = self._remarks.get(key)
        if remark is None:
            (mentions,) = await _mentions_in([body])
            remark = Remark.of_description(pull, mentions)
            self._remarks.put(key, remark, 1 + len(mentions))
        return remark

    # ------------------------------------------------------------ pushes

    async def outdated_by(self, register: Register, pull: Pull, old: Oid, new: Oid) -> list[Review]:
        """Returns the verdicts whose reviewers are waited for after this push, and not before."""
        after = unseen(self._access.state, pull, await self._outdated(register, pull, new), new)
        before = await self._outdated(register, pull, old) if after else []
        before = unseen(self._access.state, pull, before, old)
        return [verdict for verdict in after if verdict not in before]

    async def outdated_by_base(self, register: Register, pull: Pull, former: str) -> list[Review]:
        """Returns the approvals that have counted only while ``former`` was the base."""
        if not pull.is_open or pull.base == former:
            return []
        outdated = await self._outdated(register, pull, pull.head_oid)
        return [each for each in outdated if each.verdict == "approved" and each.base == former]

    async def _outdated(self, register: Register, pull: Pull, head: Oid) -> list[Review]:
        return [
            verdict
            for verdict in passed_verdicts(self._access.state, pull, head)
            if verdict.verdict != "approved" or await self._is_lost(register, pull, head, verdict)
        ]

    async def _is_lost(self, register: Register, pull: Pull, head: Oid, approval: Review) -> bool:
        """Whether the head has another change than the approved one, and a new approval would
        count. After the reviewer's own push, it would not."""
        may_count = not is_of_another_diff(pull, approval)
        if may_count and await self._is_same_change(register, pull, head, _diff_of(approval)):
            return False
        with suppress(HistorySkipped):
            pull = await self._reader.with_pushers(register, pull)
        return not people.is_among(self._access.state, approval.author, pull.pushers)

    async def _is_same_change(self, register: Register, pull: Pull, head: Oid, diff: Diff) -> bool:
        """Applies the diff where the head has left the base. Unlike at the base's tip, the answer
        then stays the same while the base moves on."""
        key = register.repository, head, diff
        known = self._is_same.get(key)
        if known is not None:
            return known
        commits = self._commits()
        is_same = False
        with suppress(EditRefused):
            fork = await commits.fork(register, pull.base_oid, head)
            if fork and diff.fork:
                is_same = diff in (await commits.assess(register, Oid(fork), head, [diff])).equal
        return self._is_same.put(key, is_same)

    # ------------------------------------------------------------ statuses

    async def statuses(
        self, register: Register, pulls: Collection[Pull]
    ) -> Mapping[str, Sequence[Status]]:
        """Returns the statuses of the heads, newest first."""
        heads = {pull.head_oid for pull in pulls}
        return await of_commits(self._metadata, register, heads) if heads else {}

    async def is_first_failure(self, register: Register, pull: Pull, status: Status) -> bool:
        """Whether this status has made the head fail its required statuses."""
        if status.commit != pull.head_oid or status.state not in FAILED:
            return False
        found = (await self.statuses(register, [pull]))[pull.head_oid]
        earlier = [each for each in found if each.id < status.id]
        if self._failing(register, pull, earlier):
            return False
        return bool(self._failing(register, pull, [status, *earlier]))

    def _failing(self, register: Register, pull: Pull, found: Sequence[Status]) -> list[Status]:
        if not any(status.state in FAILED for status in found):
            return []
        required = self._required(register, pull, found)
        return [status for status in required if status and status.state in FAILED]

    def _awaits_ci(self, register: Register, pull: Pull, found: Sequence[Status]) -> bool:
        if pull.intent is None:
            return False
        if is_held(pull) and must_be_up_to_date(self._reader.rules(register, pull)):
            return True
        required = self._required(register, pull, found)
        return pull.intent.is_queued or any(
            not each or each.state == "pending" for each in required
        )

    def _required(
        self, register: Register, pull: Pull, found: Sequence[Status]
    ) -> Iterator[Status | None]:
        """Yields the status that counts for each requirement, or ``None`` if there is none."""
        judge = judge_of(self._access.state, register.repository)
        for rule in self._reader.rules(register, pull):
            for context, reporters in required_by(rule.protection):
                counted = latest_counted(found, reporters, judge)
                same = (each for each in counted if each.context.casefold() == context.casefold())
                yield next(same, None)


def _diff_of(review: Review) -> Diff:
    return Diff(review.fork, review.head)


async def _as_remarks(comments: Sequence[Comment]) -> list[Remark]:
    mentions = await _mentions_in([comment.body for comment in comments])
    return list(map(Remark.of, comments, mentions, strict=True))


async def _mentions_in(texts: Sequence[str]) -> list[tuple[str, ...]]:
    """The first text with a mention loads the parser, so even a short one goes to a thread."""

    def find() -> list[tuple[str, ...]]:
        return list(map(mentioned_names, texts))

    return await asyncio.to_thread(find) if any("@" in text for text in texts) else find()
