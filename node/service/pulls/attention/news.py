"""Connects pull requests to mail: applies the table of ``pulls/attention.py`` to the history.

Only notes, pushes and new statuses are news. So a restore, an import and a fork have none.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby

from node.common.ports.errors import FetchFailed
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.change import Change, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.metadata_refs import STATUSES_PREFIX
from node.protocol.model.register import Register
from node.records.access.rules import client_of
from node.records.pulls import attention, notes
from node.records.pulls.attention import Notice
from node.records.pulls.errors import PullAbsent
from node.records.pulls.notes import Act, Note
from node.records.pulls.records import Comment, Pull, branch_ref
from node.service.delivery.mail.news import BaseDeleted, FailedStatus, News, Told
from node.service.delivery.request_events import Pushed, RequestEvent, is_copy
from node.service.metadata.records import Status
from node.service.metadata.retention import DECODER
from node.service.metadata.statuses import of_commits
from node.service.metadata.store import MetadataStore
from node.service.pulls.attention.facts import FAILED, Attention
from node.service.pulls.queue.auto_merges import AutoMerges
from node.service.pulls.reads import PullReader, head_tip
from node.service.pulls.store import OPEN_REFS, StoredPull

WRITE_MS_MAX = 60_000
"""How long the write of a status is assumed to take at most."""


@dataclass(frozen=True, slots=True)
class PullNewsReader:
    """Implements ``PullNews``."""

    reader: PullReader
    facts: Attention
    auto_merges: AutoMerges
    metadata: MetadataStore

    async def of_change(
        self, register: Register, change: Change, events: Sequence[RequestEvent]
    ) -> list[Told]:
        found = []
        for _, of_write in groupby(events, _write_of):
            with suppress(PullAbsent):
                found.append(await self._of_write(register, list(of_write)))
        for request in change.requests:
            if not is_copy(request):
                found += [each async for each in self._of_statuses(register, request)]
                found += [each async for each in self._of_deletions(register, request)]
                with suppress(PullAbsent):
                    found += await self._without_acts(register, request)
        return [each for each in found if each.notices]

    async def texts(
        self, register: Register, number: int, identifier: int
    ) -> tuple[Pull, list[Comment]]:
        stored = await self.reader.get(register, number)
        ids = {identifier}
        if any(review.id == identifier for review in stored.pull.reviews):
            remarks = await self.facts.remarks(register, stored)
            ids |= {each.id for each in remarks if each.review == identifier}
        return stored.pull, await self.reader.store.comments(register, stored, ids)

    async def _of_write(self, register: Register, events: Sequence[RequestEvent]) -> Told:
        first = events[0]
        stored = await self.reader.get(register, first.number)
        notices = []
        for event in events:
            if isinstance(event.cause, Pushed):
                notices += await self._of_push(register, stored.pull, event.cause, event.by)
            else:
                notices += await self._of_act(register, stored, event.cause, event.act, event.by)
        news = News(_write_of(first), first.number, first.at_ms, first.by, first.cause)
        if isinstance(first.cause, Note) and (departure := first.cause.departure):
            failures = await self.auto_merges.failures(register, stored.pull, departure)
            news = news._replace(failures=tuple(map(_as_failed, failures)))
        return Told(news, stored.pull, notices)

    async def _of_push(self, register: Register, pull: Pull, push: Pushed, by: str) -> list[Notice]:
        if not pull.is_open:
            return []
        outdated = await self.facts.outdated_by(register, pull, push.old, push.new)
        return attention.of_push(outdated, by)

    async def _of_act(
        self, register: Register, stored: StoredPull, note: Note, act: Act, by: str
    ) -> list[Notice]:
        pull = stored.pull
        match act.action:
            case "review_requested":
                return attention.of_request(act.login, by, is_group=act.is_group)
            case "review_request_removed":
                return attention.of_decline(pull, by)
            case "edited":
                return await self._of_edit(register, stored, note, act, by)
            case "opened" | "submitted" | "created":
                remarks = await self.facts.remarks(register, stored)
                return attention.of_text(pull, remarks, act.id or attention.description_id(pull))
            case "auto_merge_disabled" if note.departure and not _is_asked_again(note):
                return attention.of_ended_merge(pull, note.departure.giver, note.departure.by)
            case "closed":
                is_merged = note.state == "merged"
                return attention.of_close(pull, "" if note.giver else by, is_merged=is_merged)
        return []

    async def _of_edit(
        self, register: Register, stored: StoredPull, note: Note, act: Act, by: str
    ) -> list[Notice]:
        pull = stored.pull
        notices = []
        if note.former_base:
            outdated = await self.facts.outdated_by_base(register, pull, note.former_base[0])
            notices += attention.of_push(outdated, by)
        if note.mentioned:
            remarks = await self.facts.remarks(register, stored)
            identifier = act.id or attention.description_id(pull)
            mentions = attention.of_edit(remarks, identifier, note.mentioned)
            notices += [each._replace(by=by) for each in mentions]
        return notices

    async def _without_acts(self, register: Register, request: Request) -> list[Told]:
        note = notes.of(request)
        if note is None or not (note.is_decline or note.admins):
            return []
        pull = (await self.reader.get(register, note.number)).pull
        by = client_of(request.actor) or request.actor
        identifier = f"{register.repository} {request.txn} {pull.number}"
        news = News(identifier, pull.number, request.at_ms, by, note)
        if note.admins:
            notices = attention.of_abandonment(note.admins, is_proposal=bool(pull.proposal))
            return [Told(news, pull, notices)]
        return [Told(news, pull, attention.of_decline(pull, by))]

    async def _of_deletions(self, register: Register, request: Request) -> AsyncIterator[Told]:
        """A stacked pull request gets its new base without a write. Whoever has deleted the branch
        may not know that, and so is told too."""
        deleted = {
            update.ref
            for update in request.updates
            if update.deletes and update.ref.startswith("refs/heads/")
            if not is_candidate(update.ref)
        }
        if not deleted:
            return
        by = client_of(request.actor) or request.actor
        for summary, _ in await self.reader.store.entries(register, OPEN_REFS):
            # A later write has stored the new base.
            if branch_ref(summary.base) not in deleted and summary.updated_ms < request.at_ms:
                continue
            pull = (await self.reader.get(register, summary.number)).pull
            for base in {each.base for each in pull.reviews if branch_ref(each.base) in deleted}:
                outdated = await self.facts.outdated_by_base(register, pull, base)
                identifier = f"{register.repository} {request.txn} {pull.number} {base}"
                news = News(identifier, pull.number, request.at_ms, by, BaseDeleted(base))
                yield Told(news, pull, attention.of_push(outdated))

    async def _of_statuses(self, register: Register, request: Request) -> AsyncIterator[Told]:
        """A failure is no news once the branch has moved on."""
        logs = {
            update.ref.removeprefix(STATUSES_PREFIX): update
            for update in request.updates
            if update.ref.startswith(STATUSES_PREFIX) and update.new != ZERO_OID
        }
        if not logs:
            return
        heads = {
            summary.number: tip
            for summary in await self.reader.open_summaries(register)
            if (tip := head_tip(register, summary)) and tip[:2] in logs
        }
        statuses = await of_commits(self.metadata, register, set(heads.values()))
        for number, head in heads.items():
            failures = [each for each in statuses[head] if each.state in FAILED]
            for status in await self._added(register, request, logs[head[:2]], failures):
                pull = (await self.reader.get(register, number)).pull
                if await self.facts.is_first_failure(register, pull, status):
                    yield _of_failure(register, request, pull, status)

    async def _added(
        self, register: Register, request: Request, update: RefUpdate, statuses: Sequence[Status]
    ) -> list[Status]:
        """Returns those of the statuses that this write has added. IDs increase within a log."""
        if not statuses:
            return []
        oids = [oid for oid in (update.old, update.new) if oid != ZERO_OID]
        try:
            tips = await self.metadata.loader.commits(register, oids)
        except FetchFailed:
            # A sweep may have removed the old commits. A repeated mail is better than a lost one.
            return [each for each in statuses if abs(request.at_ms - each.at_ms) < WRITE_MS_MAX]
        last_ids = {oid: _last_id(message) for oid, (message, _) in tips.items()}
        after = last_ids.get(update.old, 0)
        return [each for each in statuses if after < each.id <= last_ids[update.new]]


def _write_of(event: RequestEvent) -> str:
    """Returns the ID that all events of one write have in common for one pull request."""
    return event.id.rpartition(" ")[0]


def _last_id(lines: bytes) -> int:
    return DECODER.decode(lines.splitlines()[-1]).id if lines.strip() else 0


def _is_asked_again(note: Note) -> bool:
    return any(act.action == "auto_merge_enabled" for act in note.acts)


def _as_failed(status: Status) -> FailedStatus:
    return FailedStatus(
        status.commit, status.context, status.description or "", status.target_url or ""
    )


def _of_failure(register: Register, request: Request, pull: Pull, status: Status) -> Told:
    failed = _as_failed(status)
    identifier = f"{register.repository} status {status.id} {pull.number}"
    by = client_of(request.actor) or request.actor
    notices = attention.of_failed_status(pull, pull.intent.giver if pull.intent else "")
    return Told(News(identifier, pull.number, request.at_ms, by, failed), pull, notices)
