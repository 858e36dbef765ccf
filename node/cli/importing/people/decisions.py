"""Judges each line of the plan by the cluster's records as they are now.

A line that cannot be followed is *undecided*, and gives nothing. So ``create`` never falls back to
an account that somebody has added since the plan was written.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from node.cli.importing.baseline import digest_of
from node.cli.importing.people.marks import Holder, Origin, Records
from node.cli.importing.people.plan_file import Entry
from node.cli.importing.people.proposals import Subject, Target, is_valid

Result = Literal["created", "linked", "unchanged", "skipped", "undecided"]

CREATED = "created"


@dataclass(frozen=True, slots=True)
class Decision:
    subject: Subject
    entry: Entry
    result: Result
    known: Holder | None = None
    """The account or group that has stood for the subject so far."""
    planned: Holder | None = None
    """The one that is to be created or linked."""
    reason: str = ""
    """Why the line is undecided."""
    is_essential: bool = False
    """Whether not even an update can go on while the line is undecided."""

    @property
    def origin(self) -> Origin:
        return self.entry.origin

    @property
    def holder(self) -> Holder | None:
        return None if self.result == "skipped" else self.planned or self.known

    @property
    def is_new(self) -> bool:
        return self.result in ("created", "linked")

    @property
    def title(self) -> str:
        return f"{self.origin.kind} {self.origin.id} ({self.subject.source_name})"

    def as_admitted(self) -> Decision:
        """Drops what was planned but has not happened, so that no namesake gets the roles."""
        return replace(self, planned=None)

    def undecided(self, reason: str) -> Decision:
        return replace(self, result="undecided", planned=None, reason=reason)


def decide(
    subjects: Sequence[Subject],
    entries: Mapping[Origin, Entry],
    records: Records,
    target: Target,
    owner: Origin,
    *,
    is_update: bool,
) -> list[Decision]:
    judge = _Judge(records, target.owner, is_update=is_update)
    found = [judge.decide(each, entries[each.origin]) for each in subjects]
    found = _with_links_checked(_without_namesakes(found), records)
    return [_as_owner(each, records, target) if each.origin == owner else each for each in found]


def digest_of_creation(subject: Subject) -> str | None:
    created = subject.person and subject.person.created
    return digest_of(created.timestamp()) if created else None


class _Judge:
    def __init__(self, records: Records, owner: str, *, is_update: bool) -> None:
        self._records = records
        self._owner = owner
        self._is_update = is_update
        self._holders = records.holders()

    def decide(self, subject: Subject, entry: Entry) -> Decision:
        known = self._known(entry.origin)
        name = self._records.present(entry.name)
        unchanged = Decision(subject, entry, "unchanged", known)
        undecided = unchanged.undecided

        if entry.origin.kind == "org" and (name != self._owner or entry.action == "skip"):
            return undecided(
                f"the repositories go to {self._owner}: write create or link and that name, or "
                "give another owner after the URL"
            )
        if entry.action == "skip":
            return Decision(subject, entry, "skipped", known)
        if known and self._is_another_person(subject, known):
            return replace(unchanged, known=None, is_essential=True).undecided(
                f"{known.name} stands for another person who had this ID: write skip, or if this "
                "is another server at the same address, give it another host name"
            )
        if entry.action == "ask":
            return unchanged if known else undecided(self._advice(entry))
        if known and known.name == name:
            if entry.action == known.way or "create" in (entry.action, known.way):
                return unchanged
        elif known and entry.action == known.way == "create":
            return undecided(
                f"it is {known.name} here already: write that name, or run "
                f"gitquorum {entry.origin.record_kind} rename {known.name} {entry.name}"
            )
        if self._is_update and not known and self._records.kind_of(name) == "removed":
            return Decision(subject, entry, "skipped")  # An admin has removed it since.
        if reason := self._obstacle(entry):
            return undecided(reason)
        result: Result = "created" if entry.action == "create" else "linked"
        return Decision(subject, entry, result, known, Holder(name, entry.action))

    def _known(self, origin: Origin) -> Holder | None:
        if origin.kind != "org":
            return self._holders.get(origin)
        way = self._records.way_of(self._owner, origin)
        return Holder(self._owner, way) if way else None

    def _is_another_person(self, subject: Subject, known: Holder) -> bool:
        marks = self._records[known.name].get("imported", {})
        earlier = marks.get(self._records.key_of(subject.origin, CREATED))
        now = digest_of_creation(subject)
        return bool(earlier and now and earlier != now)

    def _obstacle(self, entry: Entry) -> str:
        kind = self._records.kind_of(entry.name)
        if not is_valid(entry.name):
            return f"{entry.name} is invalid or reserved here: choose another name"
        if kind == "removed":
            return f"{entry.name} was removed, and its name is never used again: choose another"
        if kind and kind != entry.origin.record_kind:
            noun = "a group" if kind == "group" else "an account"
            return f"{entry.name} is {noun} here: choose another name"
        if kind and entry.action == "create":
            return self._advice(entry)
        if entry.origin.kind == "team" and self._records.present(entry.name) == self._owner:
            return f"the members of {self._owner} have a role in all repositories: choose another"
        return ""

    def _advice(self, entry: Entry) -> str:
        if self._records.kind_of(entry.name) != entry.origin.record_kind:
            return "replace ask with create, link or skip, and check the name"
        if entry.origin.kind == "org":
            return f"{entry.name} exists here: write link, or give another owner after the URL"
        return (
            f"{entry.name} exists here: write link if that is the same "
            f"{'person' if entry.origin.kind == 'user' else 'team'}, create with another name, "
            "or skip"
        )


def _as_owner(decision: Decision, records: Records, target: Target) -> Decision:
    """An account administers the repositories under its name, so it must be their owner's."""
    decision = replace(decision, is_essential=True)
    owner = records.present(target.owner)
    is_meant = target.is_chosen or owner in (
        target.caller,
        decision.holder and decision.holder.name,
    )
    if is_meant or decision.result == "undecided" or records.kind_of(owner) in ("", "removed"):
        return decision
    return decision.undecided(
        f"{owner} exists here, and would own the repositories: link it if that is the same "
        "person, or give the owner after the URL"
    )


def _without_namesakes(decisions: Sequence[Decision]) -> list[Decision]:
    counts = Counter(each.entry.name for each in decisions if each.result == "created")
    return [
        each.undecided(f"several lines create {each.entry.name}: choose another name, or link")
        if each.result == "created" and counts[each.entry.name] > 1
        else each
        for each in decisions
    ]


def _with_links_checked(decisions: Sequence[Decision], records: Records) -> list[Decision]:
    """A line may link what another line creates, but not a namesake that has come first."""
    creating = {each.entry.name: each for each in decisions if each.entry.action == "create"}

    def checked(link: Decision) -> Decision:
        name = link.entry.name
        creator = creating.get(name)
        is_created = creator and creator.holder and creator.holder.name == records.present(name)
        if creator and not (is_created and creator.origin.kind == link.origin.kind):
            return link.undecided(f"it depends on the line of {creator.title}")
        if not (creator or records.kind_of(name)):
            return link.undecided(f"{name} does not exist here: write create, or another name")
        return link

    return [checked(each) if each.result == "linked" else each for each in decisions]
