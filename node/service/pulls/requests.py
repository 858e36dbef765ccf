"""Opens, edits, closes and reopens pull requests, and asks for their reviews."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Literal

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import NAMES_RESERVED
from node.records.access.actors import Actor
from node.records.access.rules import AccessRefused, Decision, Right, Ruling
from node.records.pulls import people
from node.records.pulls.edits import (
    Edited,
    check_body,
    check_open,
    checked_title,
    custom,
    invalid,
    joined,
    with_base,
    with_next_number,
)
from node.records.pulls.open_limits import check_room
from node.records.pulls.records import NUMBER_MAX, REVIEWERS_MAX, Pull, branch_ref
from node.records.pulls.review_requests import OWNERS_ASKED_MAX, TOO_MANY, with_asked, without_asked
from node.records.pulls.stale import check_seen
from node.service.access.authorizer import Access
from node.service.pulls.approvals.former_bases import adds_commits
from node.service.pulls.approvals.pushers import Pushers
from node.service.pulls.attention.owner_requests import OwnerRequests
from node.service.pulls.reads import PullReader, tip_of
from node.service.pulls.store import StoredPull
from node.service.pulls.writes import Attempt, Caller, PullWriter, Written

COMPARED_MAX = 16
"""How many of a branch's earliest pushers are excused if the base has what they have pushed."""


@dataclass(frozen=True, slots=True)
class NewPull:
    title: str
    head: str
    base: str
    body: str | None = None
    draft: bool = False
    reviewers: Collection[str] = ()
    """They are named as in ``Requests.ask``."""


@dataclass(frozen=True, slots=True)
class Changes:
    """The fields to change. The others are ``None``, or ``UNSET`` for the body."""

    title: str | None = None
    body: str | UnsetType | None = UNSET
    base: str | None = None
    draft: bool | None = None
    state: Literal["open", "closed"] | None = None
    writers_may_push: bool | None = None
    """It means nothing to a branch, to which every writer can push."""
    seen: Mapping[str, str] = field(default_factory=dict)
    """The fingerprints of the values that ``title``, ``body`` and ``base`` are meant to replace."""


@dataclass(frozen=True, slots=True)
class Requests:
    """Methods raise ``NodeError``, and return the pull request as it is stored."""

    reader: PullReader
    writer: PullWriter
    pushers: Pushers
    access: Access
    owners: OwnerRequests

    async def open(self, caller: Caller, new: NewPull) -> Written[Edited]:
        """The new record has its size, although that is kept current only once it is closed."""
        title = checked_title(new.title)
        check_body(new.body)
        if len(new.reviewers) > REVIEWERS_MAX:
            raise EditRefused(TOO_MANY)

        async def once(attempt: Attempt) -> Written[Edited] | None:
            register = attempt.register
            if not self.access.open and not people.is_account(self.access.state, attempt.who):
                reason = "only an account can open a pull request: give the bot an account"
                raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))
            attempt.require_branch(new.head)
            await self.writer.check_unopened(attempt, new.head)
            counter = with_next_number(await self.reader.store.counter(register))
            pull = Pull(
                number=counter.last,
                author=attempt.login,
                title=title,
                head=new.head,
                base=new.base,
                head_oid=ZERO_OID,
                base_oid=ZERO_OID,
                created_ms=attempt.now_ms,
                updated_ms=0,
                body=new.body or None,
                draft=new.draft,
            )
            pull = with_asked(self.access.state, register.repository, pull, new.reviewers)
            edited = Edited(pull)
            forks = await self._take_branches(attempt, edited)
            await self._adopt(attempt, edited, forks)
            edited.pull = await self.owners.added_to(register, edited.pull, attempt.commits)
            return await self.writer.submit(
                attempt, value=edited, before=None, edited=edited, counter=counter
            )

        return await self.writer.run(caller, Right.WRITE, once)

    async def edit(self, caller: Caller, number: int, changes: Changes) -> Written[Edited]:
        async def once(attempt: Attempt) -> Written[Edited] | None:
            register = attempt.register
            stored = await self.writer.read(attempt, number)
            await self.writer.require_editor(attempt, stored.pull)
            pull = await self.reader.with_pushers(register, stored.pull)
            edited = Edited(_with_fields(pull, changes))
            self._set_who_pushes(attempt, edited, changes.writers_may_push)
            check_seen(changes.seen, editable_fields(pull), editable_fields(edited.pull))
            if edited.pull == pull:
                return Written(edited, register, None)

            if edited.pull.title != pull.title:
                self._keep_merged_title(edited, pull.title)

            counter = None
            is_reopened = edited.pull.is_open and not pull.is_open
            if is_reopened and pull.proposal:
                await self._check_reopening(attempt, stored)
            if is_reopened or (edited.pull.is_open and edited.pull.base != pull.base):
                counter = await self.reader.store.counter(register)
                counter = replace(counter, revision=counter.revision + 1)
                forks = await self._take_branches(attempt, edited)
                edited.pull = await self.reader.with_pushers(register, edited.pull)
                if is_reopened and people.is_among(self.access.state, attempt.login, [pull.author]):
                    await self._adopt(attempt, edited, forks)
                if edited.pull.base != pull.base:
                    await self._note_new_base(attempt, edited, pull.base, forks)
            if counter or edited.pull.draft != pull.draft:
                edited.pull = await self.owners.added_to(register, edited.pull, attempt.commits)
            if pull.is_open and not edited.pull.is_open:
                size = await self.reader.size_of(register, pull, attempt.commits)
                edited.change(closed_ms=attempt.now_ms, size=size)
            return await self.writer.submit(
                attempt, value=edited, before=stored, edited=edited, counter=counter
            )

        return await self.writer.run(caller, Right.READ, once)

    def _set_who_pushes(self, attempt: Attempt, edited: Edited, wanted: bool | None) -> None:
        proposal = edited.pull.proposal
        if proposal is None or wanted in (None, proposal.writers_may_push):
            return
        if not people.is_proposer(self.access.state, attempt.login, edited.pull):
            reason = "only its author decides whether writers may push to a proposal"
            raise AccessRefused(Decision(Ruling.FORBIDDEN, attempt.who, reason))
        edited.change(head=replace(proposal, writers_may_push=wanted))

    async def _check_reopening(self, attempt: Attempt, stored: StoredPull) -> None:
        """An author who may no longer propose cannot do that by reopening."""
        pull = stored.pull
        if pull.head_oid not in stored.kept:
            raise EditRefused(f"the commits of #{pull.number} were removed: propose them again")
        if people.is_proposer(self.access.state, attempt.login, pull):
            await self.writer.require_pusher(attempt, pull)

    def _keep_merged_title(self, edited: Edited, title: str) -> None:
        evidence = edited.pull.evidence
        if evidence and not evidence.title:
            edited.change(evidence=replace(evidence, title=title))

    async def _take_branches(self, attempt: Attempt, edited: Edited) -> tuple[Oid, ...]:
        """Checks that the branches can have this pull request, and returns their merge bases."""
        register = attempt.register
        pull = edited.pull
        head = pull.head_oid if pull.proposal else _required_tip(register, str(pull.head), "head")
        base = _required_tip(register, pull.base, "base")
        opened = await self.reader.open_summaries(register)
        for other in (each for each in opened if each.number != pull.number):
            if other.base == pull.base and people.is_same(self.access.state, other.head, pull.head):
                raise custom(f"A pull request already exists for {pull.head}: #{other.number}")
        may_push = self.access.allows(attempt.caller.by, Right.WRITE, register.repository)
        check_room(self.access.state, pull, opened, may_push=may_push)

        comparison = await attempt.commits.compare(register, base, head)
        if not comparison.forks:
            raise custom(f"The {pull.head} branch has no history in common with {pull.base}")
        if head in comparison.forks:
            raise custom(f"No commits between {pull.base} and {pull.head}")
        edited.change(head_oid=head, base_oid=base, size=comparison.size)
        return comparison.forks

    async def _adopt(self, attempt: Attempt, edited: Edited, forks: Collection[Oid]) -> None:
        """The author proposes the branch as it is, and so answers for pushes that the history no
        longer shows. Those from before the branch left the base are not a part of the change."""
        pull = edited.pull
        if pull.pushed_oid != pull.head_oid:
            earlier = await self._pushers_since_base(attempt, pull, forks)
            edited.change(pushers=joined(pull.pushers, earlier), pushed_oid=pull.head_oid)

    async def _pushers_since_base(
        self, attempt: Attempt, pull: Pull, forks: Collection[Oid]
    ) -> list[str]:
        """Leaves out those whose last push has nothing that the base lacks, such as the person who
        has created a long-lived branch. It also leaves out an admin who has only imported it."""
        register = attempt.register
        found = await self.pushers.since(register, pull.head_ref, [ZERO_OID, *forks])
        pushers = dict(found.pushers)
        if any(each.is_imported for each in pushers.values()):
            for login in await self.pushers.importers(register, pull.head_ref):
                if self._is_admin(login, register):
                    pushers.pop(login, None)
        others = [login for login in pushers if login != pull.author]
        for login in others[:COMPARED_MAX]:
            tip = pushers[login].last_tip
            with suppress(EditRefused):  # a commit that is gone is not in the base
                if await attempt.commits.fork(register, pull.base_oid, tip) == tip:
                    del pushers[login]
        return await self.reader.with_makers(register, pushers)

    def _is_admin(self, login: str, register: Register) -> bool:
        has = people.right_now(self.access.state, login, register.repository)
        return has >= Right.ADMIN or Actor.parse(login).is_operator

    async def _note_new_base(
        self, attempt: Attempt, edited: Edited, former: str, forks: Collection[Oid]
    ) -> None:
        """Commits that only the former base has are now a part of the change. The author has not
        proposed them, so whoever adds them in this way counts as a pusher. So does whoever has
        pushed them to the branch."""
        register = attempt.register
        pull = edited.pull
        earlier = await self._pushers_since_base(attempt, pull, forks)
        tips = [tip] if (tip := tip_of(register, former)) else []
        is_wider = await adds_commits(attempt.commits, register, pull, pull.head_oid, tips)
        widener = [attempt.login] if is_wider else []
        edited.change(pushers=joined(pull.pushers, earlier, widener))
        self._confirm_base(attempt, edited)

    def _confirm_base(self, attempt: Attempt, edited: Edited) -> None:
        """Only the author can propose the change that a new base has made of the pull request."""
        if people.is_among(self.access.state, attempt.login, [edited.pull.author]):
            edited.change(is_base_unconfirmed=False)

    def _confirm_import(self, attempt: Attempt, edited: Edited) -> None:
        """The author thereby proposes the change that an import has attributed to them."""
        pull = edited.pull
        if pull.imported and people.is_among(self.access.state, attempt.login, [pull.author]):
            edited.change(imported=replace(pull.imported, importers=()))

    async def ask(self, caller: Caller, number: int, logins: Collection[str]) -> Written[Edited]:
        """Requests reviews from these accounts, groups or ``ORGANIZATION/TEAM``."""

        async def change(attempt: Attempt, _: StoredPull, edited: Edited) -> Edited:
            await self.writer.require_editor(attempt, edited.pull)
            check_open(edited.pull, "it needs no review")
            repository = attempt.register.repository
            edited.pull = with_asked(self.access.state, repository, edited.pull, logins)
            self._confirm_base(attempt, edited)
            self._confirm_import(attempt, edited)
            return edited

        if len(logins) > REVIEWERS_MAX:
            raise EditRefused(TOO_MANY)
        return await self.writer.edit(caller, Right.READ, number, change)

    async def stop_asking(
        self, caller: Caller, number: int, logins: Collection[str]
    ) -> Written[Edited]:
        named = list(logins)[: REVIEWERS_MAX + OWNERS_ASKED_MAX]

        async def change(attempt: Attempt, _stored: StoredPull, edited: Edited) -> Edited:
            await self.writer.require_editor(attempt, edited.pull)
            repository = attempt.register.repository
            edited.pull = without_asked(self.access.state, repository, edited.pull, named)
            return edited

        return await self.writer.edit(caller, Right.READ, number, change)

    async def skip_to(self, caller: Caller, last: int) -> Written[int]:
        """Lets the next number be above ``last``, so that an imported commit's "#12" never means a
        later request. Returns the last number, which never falls."""
        if not 0 <= last < NUMBER_MAX:
            raise EditRefused(f"the last number must be from 0 to {NUMBER_MAX - 1:,}")

        async def once(attempt: Attempt) -> Written[int] | None:
            counter = await self.reader.store.counter(attempt.register)
            if counter.last >= last:
                return Written(counter.last, attempt.register, None)
            counter = replace(counter, last=last, skipped=counter.skipped + last - counter.last)
            return await self.writer.submit(
                attempt, value=last, before=None, edited=None, counter=counter
            )

        return await self.writer.run(caller, Right.ADMIN, once)


def editable_fields(pull: Pull) -> dict[str, str]:
    return {"title": pull.title, "body": pull.body or "", "base": pull.base}


def _with_fields(pull: Pull, changes: Changes) -> Pull:
    if changes.title is not None:
        pull = replace(pull, title=checked_title(changes.title))
    if changes.body is not UNSET:
        check_body(changes.body)
        pull = replace(pull, body=changes.body or None)

    if changes.state == "open" and pull.state == "merged":
        raise EditRefused(f"#{pull.number} is merged, so it cannot be reopened", invalid("state"))
    if changes.state == "open":
        pull = replace(pull, state="open", closed_ms=0)
    if changes.base not in (None, pull.base):
        assert changes.base is not None
        check_open(pull, "its base cannot be changed")
        if changes.state == "closed":
            raise EditRefused("change the base and close the pull request in two steps")
        pull = with_base(pull, changes.base)
    if changes.draft not in (None, pull.draft):
        check_open(pull, "it cannot become a draft or ready")
        pull = replace(pull, draft=changes.draft)
    if changes.state == "closed" and pull.is_open:
        pull = replace(pull, state="closed")
    return pull


def _required_tip(register: Register, branch: str, role: str) -> Oid:
    tip = tip_of(register, branch)
    if tip is None:
        raise EditRefused(f"there is no branch {branch[:200]!r}: push it first", invalid(role))
    if is_candidate(branch_ref(branch)):
        raise EditRefused(f"{NAMES_RESERVED}: choose another branch", invalid(role))
    return tip
