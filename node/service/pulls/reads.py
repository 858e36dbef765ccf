"""Reads pull requests as they are at one version, with everything that is derived."""

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import Literal, NamedTuple

from msgspec.structs import replace

from node.cluster.peers.identity import ClusterIdentity
from node.common.ports.errors import EditRefused, HistorySkipped
from node.protocol.model.ids import ZERO_OID, Oid, RefName
from node.protocol.model.proposal_refs import PULL_REF_PREFIX, pull_ref
from node.protocol.model.register import Register
from node.records.access.actors import Actor
from node.records.access.protection.fields import Protection
from node.records.access.protection.protect import (
    RequiredStatus,
    Rule,
    covering,
    lists_client,
    needs_review,
    required_by,
)
from node.records.access.rules import Credential, Right, Who, right_of, sign_in_needed
from node.records.access.state import AccessState
from node.records.pulls import intents, people
from node.records.pulls.building import IsHidden, hidden_from, is_held
from node.records.pulls.commits import Assessment, Commits
from node.records.pulls.edits import joined, with_base
from node.records.pulls.queue import without_exemptions
from node.records.pulls.records import (
    NUMBER_MAX,
    Head,
    Method,
    Origin,
    Pull,
    Size,
    Summary,
    branch_ref,
)
from node.records.pulls.requirements import (
    Judgment,
    MergeFacts,
    approved_diffs,
    judge,
    why_never_counted,
)
from node.service.access.authorizer import Access
from node.service.metadata.required import RequiredStatuses
from node.service.metadata.statuses import of_commits
from node.service.metadata.store import MetadataStore
from node.service.metadata.summary import Summarizer
from node.service.pulls.approvals.makers import CredentialMakers
from node.service.pulls.approvals.pushers import PusherFacts, Pushers
from node.service.pulls.checks import must_be_up_to_date
from node.service.pulls.deleted_bases import DeletedBases
from node.service.pulls.push_times import PushTimes
from node.service.pulls.store import (
    BLOCK,
    CLOSED_INDEXES,
    CLOSED_REFS,
    OPEN_REFS,
    Entry,
    PullStore,
    StoredPull,
    closed_ref,
)
from node.service.write.locked_files import LockedFiles

NUMBERS_LISTED_MAX = 100
"""For how many requests one ``ls-refs`` may ask by number."""


@dataclass(frozen=True, slots=True)
class Selection:
    state: Literal["open", "closed", "all"] = "open"
    head: Head = ""
    head_name: str = ""
    base: str = ""
    by_update: bool = False
    ascending: bool = False

    def has_branches_of(self, access: AccessState, summary: Summary) -> bool:
        if self.head and not people.is_same(access, self.head, summary.head):
            return False
        return self.head_name in ("", summary.head_name) and self.base in ("", summary.base)


class Page(NamedTuple):
    pulls: list[Pull]
    total: int


class Judged(NamedTuple):
    facts: MergeFacts
    judgment: Judgment


def tip_of(register: Register, branch: str) -> Oid | None:
    found = register.refs.get(branch_ref(branch))
    return found.oid if found else None


def head_tip(register: Register, pull: Pull | Summary) -> Oid | None:
    """Returns the commit of an open pull request's head, or ``None`` if its branch was deleted."""
    return tip_of(register, pull.branch) if pull.branch is not None else pull.head_oid


def at_tips(register: Register, pull: Pull) -> Pull:
    if not pull.is_open:
        return pull
    return replace(
        pull,
        head_oid=head_tip(register, pull) or pull.head_oid,
        base_oid=tip_of(register, pull.base) or pull.base_oid,
    )


class PullReader:
    """Methods raise ``NodeError``. The caller checks rights."""

    def __init__(
        self,
        store: PullStore,
        pushers: Pushers,
        push_times: PushTimes,
        makers: CredentialMakers,
        metadata: MetadataStore,
        statuses: RequiredStatuses,
        locks: LockedFiles,
        access: Access,
        identity: ClusterIdentity,
    ) -> None:
        self.store = store
        self._identity = identity
        self._deleted_bases = DeletedBases(store)
        self._pushers = pushers
        self._push_times = push_times
        self._makers = makers
        self._metadata = metadata
        self._statuses = statuses
        self._locks = locks
        self._access = access

    async def get(self, register: Register, number: int) -> StoredPull:
        """Returns the record with its branches' present tips. Raises ``PullAbsent``."""
        return await self.with_tips(register, await self.store.get(register, number))

    async def with_tips(self, register: Register, stored: StoredPull) -> StoredPull:
        pull = await self._current(register, stored.pull)
        return StoredPull(pull, stored.comment_oids, stored.kept)

    async def _current(self, register: Register, pull: Pull) -> Pull:
        if not pull.is_open:
            return pull
        if pull.intent and self._is_copy(register, pull.intent.origin):
            pull = intents.ended(pull, intents.Why("restored"), pull.updated_ms)
        pull = with_base(pull, await self.base_of(register, pull.base))
        return at_tips(register, pull)

    async def with_push_times(self, register: Register, pulls: Sequence[Pull]) -> list[Pull]:
        """Counts a push as an update, as GitHub does. The results are only for showing."""
        times = await self._pushed_ms(register) if any(each.is_open for each in pulls) else {}
        return [
            replace(each, updated_ms=max(each.updated_ms, times.get(each.number, 0)))
            for each in pulls
        ]

    async def _pushed_ms(self, register: Register) -> dict[int, int]:
        entries = await self.store.entries(register, OPEN_REFS)
        return await self._push_times.of(register, [entry.summary for entry in entries])

    def origin_of(self, register: Register) -> Origin:
        founder = min(self._identity.founders, default="")
        return Origin(founder, register.repository, register.deleted_at_version)

    def _is_copy(self, register: Register, origin: Origin) -> bool:
        """A restore or a recovery may lack the cancellation, or the push that has ended an intent.
        So each intent that it brings is void. That needs no write, which would make the repository
        differ from its backup."""
        if origin.founder and origin.founder not in self._identity.founders:
            return True
        return replace(self.origin_of(register), founder=origin.founder) != origin

    async def base_of(self, register: Register, base: str) -> str:
        """Returns the branch that has taken a deleted base's place, or else ``base``."""
        return (await self._deleted_bases.replacements(register, [base])).get(base, base)

    async def open_summaries(self, register: Register) -> list[Summary]:
        return [entry.summary for entry in await self._open(register)]

    async def _open(self, register: Register) -> list[Entry]:
        entries = await self.store.entries(register, OPEN_REFS)
        stored_bases = {entry.summary.base for entry in entries}
        bases = await self._deleted_bases.replacements(register, stored_bases)
        if not bases:
            return entries
        return [
            Entry(replace(summary, base=bases.get(summary.base, summary.base)), oid)
            for summary, oid in entries
        ]

    def hidden_from(self, register: Register, by: Credential) -> IsHidden:
        """Returns the test for the proposals that this client must not get yet."""
        if self._access.open:
            return lambda _: False
        who = self._access.judge(by, Right.FETCH, register.repository).who
        return hidden_from(self._access.state, who, register.repository)

    async def select(
        self, register: Register, wanted: Selection, window: slice, by: Credential | None = None
    ) -> Page:
        """With ``by``, the open proposals that are hidden from that client are left out."""
        opened = await self._open(register)
        entries = [] if wanted.state == "closed" else opened
        if by:
            is_hidden = self.hidden_from(register, by)
            entries = [entry for entry in entries if not is_hidden(entry.summary)]
        total = None
        if wanted.state != "open":
            is_newest_first = wanted == Selection(wanted.state)
            if is_newest_first:
                counter = await self.store.counter(register)
                closed_count = counter.last - counter.skipped - len(opened)
                total = len(entries) + closed_count
                count = min(window.stop, closed_count)
                closed = await self._newest_closed(register, counter.last, count)
            else:
                closed = await self.store.entries(register, CLOSED_REFS)
            entries = [*entries, *closed]

        state = self._access.state
        entries = [entry for entry in entries if wanted.has_branches_of(state, entry.summary)]
        key = partial(_updated, await self._pushed_ms(register)) if wanted.by_update else _number
        entries.sort(key=lambda entry: key(entry.summary), reverse=not wanted.ascending)
        stored = await self.store.load(register, entries[window])
        pulls = [await self._current(register, each.pull) for each in stored]
        return Page(pulls, len(entries) if total is None else total)

    async def _newest_closed(self, register: Register, last: int, count: int) -> list[Entry]:
        """Returns at least so many of the closed pull requests with the highest numbers."""
        found: list[Entry] = []
        blocks = range(last // BLOCK, -1, -1)
        for block in blocks[:CLOSED_INDEXES]:
            if len(found) >= count:
                return found
            entries = await self.store.entries(register, [closed_ref(block * BLOCK)])
            found += [each for each in entries if each.summary.number // BLOCK == block]
        return found if len(found) >= count else await self.store.entries(register, CLOSED_REFS)

    async def head_refs(
        self, register: Register, prefixes: Sequence[str], by: Credential
    ) -> dict[RefName, Oid]:
        """Computes ``refs/pull/N/head`` for a client that asks for these prefixes. A closed pull
        request must be asked for by its number, because its head may have been removed with a
        secret, and a fetch of all would then fail. So must a held proposal, because some jobs build
        every ref that they find.

        Raises ``AccessRefused`` if an anonymous client asks for an unmerged proposal by its number.
        Git sends no credential to a public repository until it is refused."""
        is_anonymous = by == Credential() and not self._access.open
        is_hidden = self.hidden_from(register, by)
        heads = {
            each.number: tip
            for each in await self.open_summaries(register)
            if (tip := head_tip(register, each)) and not is_held(each)
        }
        numbers = filter(None, map(number_in, prefixes))
        for number in list(numbers)[:NUMBERS_LISTED_MAX]:
            entry = await self.store.entry(register, number)
            if entry is None or entry.summary.is_removed or not entry.summary.head_oid.strip("0"):
                continue
            if is_anonymous and entry.summary.proposal and entry.summary.state != "merged":
                raise sign_in_needed(f"#{number} is an unmerged proposal")
            if not is_hidden(entry.summary):
                heads.setdefault(number, entry.summary.head_oid)
        refs = {pull_ref(number): oid for number, oid in heads.items()}
        wanted = set(prefixes)
        return {ref: refs[ref] for ref in sorted(refs) if not wanted.isdisjoint(accumulate(ref))}

    async def with_pushers(self, register: Register, pull: Pull) -> Pull:
        """Adds who has pushed since the last write. If the history does not reach back so far, a
        push by the author makes up for that: the author has then taken over what was there."""
        if not pull.is_open or pull.pushed_oid in (None, pull.head_oid):
            return pull
        assert pull.pushed_oid is not None
        found = await self._pushers.since(register, pull.head_ref, [pull.pushed_oid])
        is_known = found.is_complete or people.is_among(
            self._access.state, pull.author, found.pushers
        )
        pushers = dict(found.pushers)
        if pull.imported and pull.imported.first_head == pull.head_oid:
            is_known = True  # the import has named the pushers of this commit
            for login in pull.importers:
                if login in pushers and pushers[login].is_imported:
                    del pushers[login]
        return replace(
            pull,
            pushers=joined(pull.pushers, await self.with_makers(register, pushers)),
            pushed_oid=pull.head_oid if is_known else pull.pushed_oid,
        )

    async def with_makers(
        self, register: Register, pushers: Mapping[str, PusherFacts]
    ) -> list[str]:
        """Returns the pushers, and the makers of the repository's credentials among them."""
        logins = []
        for login, pushes in pushers.items():
            logins.append(login)
            if Actor.parse(login).is_repository_token:
                makers = await self._makers.of(register.repository, login, pushes.first_ms)
                logins += makers.accounts
        return logins

    async def size_of(self, register: Register, pull: Pull, commits: Commits) -> Size:
        """Falls back on the last known size if the commits are gone, or too many to compare."""
        is_unmeasured = pull.imported is not None and pull.size == Size()
        if is_unmeasured or self.has_branches(register, pull):
            with suppress(EditRefused):
                return (await commits.compare(register, pull.base_oid, pull.head_oid)).size
        return pull.size

    async def judged(
        self,
        register: Register,
        pull: Pull,
        who: Who,
        commits: Commits,
        method: Method | None = None,
        *,
        is_automatic: bool = False,
    ) -> Judged:
        """Judges a merge by this client, by default with the method that needs the least.
        ``pull`` comes from ``get``."""
        assessment = None
        if self.has_branches(register, pull):
            diffs = approved_diffs(self._access.state, pull)
            try:
                assessment = await commits.assess(register, pull.base_oid, pull.head_oid, diffs)
            except EditRefused as refused:
                assessment = Assessment((), obstacle=f"The merge cannot be computed: {refused}")
        if pull.reviews or (assessment and assessment.ownership.owned):
            pull = await self.with_pushers(register, pull)
        facts = await self.facts(register, pull, who, assessment, method, is_automatic=is_automatic)
        may_write = right_of(self._access.state, who, register.repository) >= Right.WRITE
        if may_write and assessment and assessment.tree:
            lock = await self._locks.merge_refusal(
                register, who.name, pull.base_ref, pull.head_oid, assessment.forks
            )
            facts = dataclasses.replace(facts, lock=lock)
        return Judged(facts, judge(self._access.state, who, facts))

    async def barred(
        self, register: Register, pull: Pull, who: Who, names: Iterable[str]
    ) -> dict[str, str]:
        """Returns those of the accounts whose approvals would not count, each with the reason.
        The reasons are not for guests."""
        pull = await self.with_pushers(register, pull)
        facts = await self.facts(register, pull, who, None)
        facts = dataclasses.replace(facts, makers=await self._makers_in(register, pull))
        reasons = {name: why_never_counted(self._access.state, facts, name) for name in names}
        return {name: why for name, why in reasons.items() if why}

    def has_branches(self, register: Register, pull: Pull) -> bool:
        return pull.is_open and bool(head_tip(register, pull) and tip_of(register, pull.base))

    async def facts(
        self,
        register: Register,
        pull: Pull,
        who: Who,
        assessment: Assessment | None,
        method: Method | None = None,
        *,
        is_automatic: bool = False,
    ) -> MergeFacts:
        rules = self.rules(register, pull, is_automatic=is_automatic)
        contexts = self.required_statuses(register, who, rules) if assessment else ()
        lacking = await self._statuses.lacking(register, pull.head_oid, contexts, pull=pull)
        is_built = bool(lacking) or (is_automatic and must_be_up_to_date(rules))
        return MergeFacts(
            repository=register.repository,
            pull=pull,
            base=tip_of(register, pull.base),
            head=head_tip(register, pull),
            assessment=assessment,
            rules=rules,
            lacking_statuses=lacking,
            needs_release=is_built and is_held(pull),
            is_passing=not assessment or await self._is_passing(register, pull.head_oid),
            makers=await self._makers_in(register, pull) if pull.reviews else {},
            method=method,
            is_head_protected=self._is_head_protected(register, pull, who),
            head_rules=() if pull.proposal else self.rules_on(register, pull.head_ref),
        )

    def _is_head_protected(self, register: Register, pull: Pull, who: Who) -> bool:
        state = self._access.state
        has = right_of(state, who, register.repository)
        if self._access.open or has < Right.WRITE or pull.proposal:
            return False

        def allows_push(rule: Protection) -> bool:
            if needs_review(state, who, has, rule):
                return False
            return lists_client(state, who, has, rule.push)

        rules = self.rules_on(register, pull.head_ref)
        return not all(allows_push(rule.protection) for rule in rules)

    async def _is_passing(self, register: Register, commit: Oid) -> bool:
        found = (await of_commits(self._metadata, register, [commit]))[commit]
        return not found or Summarizer(self._access, register.repository)(found).state == "success"

    async def _makers_in(self, register: Register, pull: Pull) -> dict[str, people.Makers]:
        """The record need not have them. A credential also becomes a pusher by changing the base,
        and release 0.9.0 has stored no makers. A credential that has pushed before the pull request
        was opened may have been revoked or replaced by then."""
        credentials = [login for login in pull.pushers if Actor.parse(login).is_repository_token]
        if not credentials:
            return {}
        pushers: Mapping[str, PusherFacts] = {}
        with suppress(HistorySkipped):
            pushers = (await self._pushers.since(register, pull.head_ref, [ZERO_OID])).pushers

        makers = {}
        for login in credentials:
            first_ms = pushers[login].first_ms if login in pushers else pull.created_ms
            since_ms = min(first_ms, pull.created_ms)
            makers[login] = await self._makers.of(register.repository, login, since_ms)
        return makers

    def rules(
        self, register: Register, pull: Pull, *, is_automatic: bool = False
    ) -> Sequence[Rule]:
        rules = self.rules_on(register, pull.base_ref)
        return list(map(without_exemptions, rules)) if is_automatic else rules

    def rules_on(self, register: Register, ref: RefName) -> Sequence[Rule]:
        if self._access.open:
            return []
        return covering(self._access.state, register.repository, register.head, register.refs, ref)

    def required_statuses(
        self, register: Register, who: Who, rules: Iterable[Rule]
    ) -> list[RequiredStatus]:
        state = self._access.state
        has = right_of(state, who, register.repository)
        binding = (
            rule.protection
            for rule in rules
            if not lists_client(state, who, has, rule.protection.bypass)
        )
        return [context for rule in binding for context in required_by(rule)]


def _number(summary: Summary) -> tuple[int, ...]:
    return (summary.number,)


def _updated(pushed_ms: Mapping[int, int], summary: Summary) -> tuple[int, ...]:
    return pushed_ms.get(summary.number, summary.updated_ms), summary.number


def number_in(prefix: str) -> int | None:
    """Returns the number in ``refs/pull/N/``, if the name begins like that."""
    digits, slash, _ = prefix.removeprefix(PULL_REF_PREFIX).partition("/")
    is_number = digits.isascii() and digits.isdigit() and len(digits) <= len(str(NUMBER_MAX))
    return int(digits) if slash and is_number else None
