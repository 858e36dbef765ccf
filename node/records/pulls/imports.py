"""Turns the pull requests of an import's batch into records.

All that a batch says is the importing admin's word. So its verdicts are kept apart from
``Pull.reviews``, its merges have no ``Evidence``, and that admin cannot approve on their own word.

``Imported`` remembers what the import has stored. An update replaces only what still has that
value, and so never undoes what people have done here.
"""

from collections import Counter as Tally
from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.names import NameRefused, check_ref_format
from node.protocol.model.register import Register
from node.records.access.actors import Actor
from node.records.access.state import AccessState
from node.records.pulls import people
from node.records.pulls.destinations import ToTopic, check_topic
from node.records.pulls.edits import Edited, joined, with_base
from node.records.pulls.former_names import former_login, is_former, remapped
from node.records.pulls.imported_texts import TextCopier, key_of
from node.records.pulls.records import (
    OPEN_MAX,
    Counter,
    Head,
    Imported,
    Proposal,
    Pull,
    Size,
    Standing,
    Summary,
    branch_ref,
)
from node.records.pulls.source_pulls import (
    PUSHERS_MAX,
    Difference,
    Flaw,
    Person,
    Result,
    SourcePull,
    fitted,
)
from node.records.pulls.stale import fingerprint

_MESSAGES: dict[Flaw, str] = {
    "number-taken": "another pull request has its number here",
    "no-room": "the repository has no room for more pull requests",
    "cut": "its texts exceed the limits, so some are shortened or left out",
    "commits-lost": "its commits are missing",
    "base-lost": "its base branch is missing: choose another base, or close it",
    "made-proposal": "its branch is missing or has another pull request, so it is a proposal",
    "made-closed": f"it is closed here, because {OPEN_MAX:,} others are open: reopen it later",
    "changed-here": "it has changed both here and at the source, and keeps what was done here",
}
_CLOSED_AS_LOST = Difference("made-closed", "it is closed here, because its commits are missing")


class Converted(NamedTuple):
    result: Result
    edited: Edited | None = None
    """It is ``None`` if there is nothing to write."""


def refused(number: int, flaw: Flaw, message: str = "") -> Converted:
    return Converted(Result(number, "refused", (Difference(flaw, message or _MESSAGES[flaw]),)))


def with_numbers(counter: Counter, numbers: Collection[int]) -> Counter:
    """Counts the numbers that an import has newly used, which may have been skipped before."""
    last = max([counter.last, *numbers])
    skipped = counter.skipped + last - counter.last - len(numbers)
    return replace(counter, last=last, skipped=skipped, revision=counter.revision + 1)


class OpenHeads:
    """The open pull requests, as far as they decide whether another can join them."""

    def __init__(self, access: AccessState, opened: Sequence[Summary]) -> None:
        self._access = access
        self._pairs = Tally[tuple[str, str]]()
        self._counts = Tally[type]()
        for each in opened:
            self.count(each, 1)

    def count(self, pull: Pull | Summary, step: int) -> None:
        if pull.state == "open":
            self._pairs[self._pair(pull.head, pull.base)] += step
            self._counts[type(pull.head)] += step

    def has(self, head: Head, base: str) -> bool:
        return self._pairs[self._pair(head, base)] > 0

    def is_full(self, head: Head) -> bool:
        return self._counts[type(head)] >= OPEN_MAX

    def _pair(self, head: Head, base: str) -> tuple[str, str]:
        if isinstance(head, Proposal):
            head = replace(head, author=people.present(self._access, head.author))
        return str(head), base


@dataclass(frozen=True, slots=True)
class Importer:
    """Converts the pull requests of one attempt to write."""

    access: AccessState
    register: Register
    source: str
    login: str
    now_ms: int
    commits: Set[Oid]
    """Those of the batch's commits that the repository has after the write."""
    opened: OpenHeads

    def convert(self, given: SourcePull, before: Pull | None) -> Converted:
        """``before`` is the record that has the number now. The caller keeps ``opened`` current,
        and leaves ``before`` out of it."""
        if before and not self._is_copy(before, given):
            return refused(given.number, "number-taken")
        if before and before.imported and before.imported.version == given.version:
            return Converted(Result(given.number, "unchanged"))
        if reason := self._why_invalid(given):
            return refused(given.number, "invalid", reason)

        conversion = _Conversion(self, fitted(given), before)
        edited = conversion.run()
        differences = tuple(dict.fromkeys(conversion.differences))
        result = Result(given.number, "updated" if before else "created", differences)
        return Converted(result, edited)

    def _is_copy(self, pull: Pull, given: SourcePull) -> bool:
        """A source may have moved to another address, and a new repository may have taken its
        address. A migration to another host keeps the dates too, but gives the texts new keys."""
        imported = pull.imported
        if not imported or pull.created_ms != min(given.created_ms, imported.at_ms):
            return False
        keys = {each.key for each in imported.copies}
        shares_keys = not keys or not keys.isdisjoint(map(key_of, given.texts))
        return imported.source == self.source or shares_keys

    def _why_invalid(self, given: SourcePull) -> str:
        forks = [given.fork, *(each.lines.fork for each in given.comments if each.lines)]
        digits = self.register.object_format.oid_digits
        if any(len(each) != digits for each in (*given.commits, *forks) if each):
            return "it names a commit of another object format"
        if not _is_branch_name(given.base):
            return "its base is no valid name of a branch"
        for texts in (given.reviews, given.comments):
            if len({each.key for each in texts}) < len(texts):
                return "two of its comments or reviews have the same key"
        return ""

    def login_of(self, person: Person) -> str:
        account = people.present(self.access, (person.account or "").lower())
        return account if account and self.access.user(account) else former_login(person.name)

    def time(self, at_ms: int) -> int:
        """A date in the future would stay on top of every list."""
        return min(at_ms, self.now_ms)

    def tip(self, branch: str) -> Oid | None:
        found = self.register.refs.get(branch_ref(branch))
        return found.oid if found else None

    @property
    def unknown(self) -> Oid:
        """Stands for a commit that the source could not name."""
        return Oid("0" * self.register.object_format.oid_digits)


class _Conversion:
    """Makes the next record of one pull request."""

    def __init__(self, importer: Importer, given: SourcePull, before: Pull | None) -> None:
        self.differences: list[Difference] = []
        self._importer = importer
        self._given = given
        self._before = before
        self._edited = Edited(before or self._blank())

    def run(self) -> Edited:
        self._remember(version=self._given.version)
        if self._edited.pull.is_removed:
            return self._edited
        self._take_author()
        self._take_description()
        self._take_standing()
        self._take_pushers()
        self._take_importer()
        self._take_texts()
        updated_ms = self._importer.time(self._given.updated_ms)
        # A host does not date every change, and a client that polls sees only whole seconds.
        self._edited.change(updated_ms=max(updated_ms, self._edited.pull.updated_ms + 1000))
        return self._edited

    def _blank(self) -> Pull:
        importer = self._importer
        given = self._given
        standing = Standing("closed", given.base, None)
        return Pull(
            number=given.number,
            author=importer.login_of(given.author),
            title="",
            head=given.head,
            base=given.base,
            head_oid=importer.unknown,
            base_oid=importer.unknown,
            created_ms=importer.time(given.created_ms),
            updated_ms=0,
            state="closed",
            imported=Imported(importer.source, "", importer.now_ms, standing),
        )

    @property
    def _imported(self) -> Imported:
        imported = self._edited.pull.imported
        assert imported is not None
        return imported

    def _remember(self, **fields: object) -> None:
        self._edited.change(imported=replace(self._imported, **fields))

    def _note(self, flaw: Flaw) -> None:
        self.differences.append(Difference(flaw, _MESSAGES[flaw]))

    def _take_author(self) -> None:
        """After a merge here, the author is a part of its evidence."""
        pull = self._edited.pull
        author = remapped(pull.author, self._importer.login_of(self._given.author))
        if author == pull.author or pull.evidence:
            return
        self._edited.change(author=author, pushers=joined(pull.pushers, [pull.author]))
        if pull.proposal:
            head = replace(pull.proposal, author=author, writers_may_push=is_former(author))
            self._edited.change(head=head)

    def _take_description(self) -> None:
        pull = self._edited.pull
        given = self._given
        values: Mapping[str, str | bool | None] = {
            "title": given.title,
            "body": given.body or None,
            "draft": given.draft,
        }
        stored = dict(self._imported.fingerprints)
        for name, value in values.items():
            present = fingerprint(repr(getattr(pull, name)))
            wanted = fingerprint(repr(value))
            if wanted == stored.get(name):
                continue
            is_untouched = stored.get(name, present) == present and not _is_taken_over(pull)
            if is_untouched or wanted == present:
                self._edited.change(**{name: value})
                stored[name] = wanted
            else:
                self._note("changed-here")
        self._remember(fingerprints=stored)

    def _take_standing(self) -> None:
        """The state, the base and the commits change together, or not at all."""
        pull = self._edited.pull
        given = self._given
        commit = Oid(given.head_commit or pull.head_oid) if pull.proposal else None
        wanted = Standing(given.state, given.base, commit)
        if self._before and not self._may_move(wanted):
            if wanted not in (self._imported.standing, Standing.of(pull)):
                self._note("changed-here")
            return

        if given.state != "merged":
            self._edited.pull = with_base(pull, given.base)
        self._edited.change(state=given.state, base=given.base, head=self._head())
        self._take_commits()
        if given.state == "open":
            self._check_opening()
        self._take_outcome()
        self._remember(standing=Standing.of(self._edited.pull))

    def _may_move(self, wanted: Standing) -> bool:
        """History has no note of a base that an import has changed, and the approvals of those who
        have read the former diff would need one. A merged one needs no approvals, so it must stay
        merged."""
        pull = self._edited.pull
        if Standing.of(pull) != self._imported.standing or _is_taken_over(pull):
            return False
        if pull.state == "merged":
            return wanted.state == "merged"
        has_readers = bool(pull.readings or pull.reviews)
        return wanted.base == pull.base or wanted.state == "merged" or not has_readers

    def _head(self) -> Head:
        importer = self._importer
        given = self._given
        pull = self._edited.pull
        branch = pull.branch if self._before else given.head if given.has_branch else None
        if branch and _is_branch_name(branch):
            exists = pull.is_open or (importer.tip(branch) and branch != given.base)
            if given.state != "open" or (exists and not importer.opened.has(branch, given.base)):
                return branch
        if branch:
            self._note("made-proposal")

        topic = given.head if _is_topic(given.base, given.head) else f"pull-{given.number}"
        # Nobody else could ever update the proposal of somebody without an account.
        proposal = pull.proposal or Proposal(pull.author, topic, is_former(pull.author))
        while given.state == "open" and importer.opened.has(proposal, given.base):
            proposal = replace(proposal, topic=f"{proposal.topic}-{given.number}")
        return proposal

    def _take_commits(self) -> None:
        importer = self._importer
        given = self._given
        pull = self._edited.pull
        tip = importer.tip(pull.branch) if pull.is_open and pull.branch else None
        head = tip or Oid(given.head_commit or pull.head_oid)
        if not tip and head not in importer.commits:
            self._note("commits-lost")

        if given.base_commit in importer.commits:
            base = given.base_commit
        elif pull.state == "merged":
            # Blame would otherwise credit this merge with all earlier commits.
            base = given.merge_commit or given.base_commit
        else:
            base = importer.tip(given.base) or given.base_commit
        self._edited.change(head_oid=head, base_oid=base or pull.base_oid, size=Size())
        is_newly_merged = pull.state == "merged" and self._imported.standing.state != "merged"
        is_published = is_newly_merged if pull.proposal else head != pull.head_oid
        if is_published:
            settings = importer.access.repository(importer.register.repository)
            self._edited.change(visibility=settings.visibility)

    def _check_opening(self) -> None:
        importer = self._importer
        pull = self._edited.pull
        was_open = self._before is not None and self._before.is_open
        if pull.proposal and pull.head_oid not in importer.commits:
            if was_open and self._before:
                self._edited.change(head_oid=self._before.head_oid)
            else:
                self.differences.append(_CLOSED_AS_LOST)
                self._edited.change(state="closed")
        elif importer.opened.is_full(pull.head):
            self._note("made-closed")
            self._edited.change(state="closed")
        elif not importer.tip(pull.base):
            self._note("base-lost")

    def _take_outcome(self) -> None:
        importer = self._importer
        given = self._given
        closed_ms = importer.time(given.closed_ms or given.updated_ms)
        self._edited.change(closed_ms=0 if self._edited.pull.is_open else closed_ms)
        if given.state == "merged":
            merger = importer.login_of(given.merged_by) if given.merged_by else ""
            merger = remapped(self._imported.merged_by, merger)
            self._remember(merge_commit=given.merge_commit, merged_by=merger)
        else:
            self._remember(merge_commit=None, merged_by="")

    def _take_pushers(self) -> None:
        """A pusher stays, but gives up the former name once it is mapped. Those of a branch here
        are found in history when needed."""
        importer = self._importer
        pull = self._edited.pull
        if pull.state == "merged":
            return
        authors = (self._given.author, *self._given.pushers[:PUSHERS_MAX])
        logins = [importer.login_of(each) for each in authors]
        mapped = {former_login(each.name) for each in authors}.difference(logins)
        earlier = (each for each in pull.pushers if each not in mapped)
        others = (each for each in logins if each != pull.author)
        self._edited.change(pushers=joined(earlier, others))
        if pull.proposal:
            self._edited.change(pushed_oid=pull.head_oid)
        elif not self._before:
            self._edited.change(pushed_oid=ZERO_OID)
            self._remember(first_head=self._given.head_commit)

    def _take_importer(self) -> None:
        """The author can answer for the change that first arrived, but may not notice that an
        update has replaced it. So that counts as a push."""
        login = self._importer.login
        pull = self._edited.pull
        before = self._before
        if pull.state == "merged" or (before and _change_of(pull) == _change_of(before)):
            return
        if before or Actor.parse(login).is_repository_token:  # a token's makers answer for a pusher
            self._edited.change(pushers=joined(pull.pushers, [login]))
        else:
            self._remember(importers=(login,))

    def _take_texts(self) -> None:
        importer = self._importer
        copier = TextCopier(self._edited, self._given, importer.login_of, importer.time)
        copier.run()
        if copier.has_conflict:
            self._note("changed-here")
        if self._given.is_cut or copier.is_cut:
            self._note("cut")
            self._remember(is_cut=True)


def _change_of(pull: Pull) -> tuple[str, Oid | None]:
    return pull.base, Standing.of(pull).proposed


def _is_taken_over(pull: Pull) -> bool:
    """Whether it was merged here, or somebody has asked for that."""
    return bool(pull.intent or pull.evidence)


def _is_branch_name(name: str) -> bool:
    try:
        return not is_candidate(check_ref_format(branch_ref(name)))
    except NameRefused:
        return False


def _is_topic(base: str, topic: str) -> bool:
    try:
        check_topic(ToTopic(base, topic))
    except EditRefused:
        return False
    return True
