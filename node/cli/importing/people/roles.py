"""Keeps the roles that an import has given equal to the source's.

A role follows the source until an admin changes it here. Even then it never exceeds what the source
has lowered it to, so a person who has left loses it. A role that was here before the import stays.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Literal, NamedTuple, cast

from node.cli.client.records import Patch
from node.cli.importing.baseline import digest_of
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Mark, Origin, Records
from node.cli.importing.people.roster import Roster
from node.records.access.records import ROLES, Role

Field = Literal["members", "grants", "creators"]

_RANKS: tuple[str | None, ...] = (None, *ROLES)
_BY_DIGEST = {digest_of([role, floor]): (role, floor) for role in ROLES for floor in _RANKS}


class Slot(NamedTuple):
    """The place of one role."""

    record: str
    field: Field
    holder: str

    @property
    def marked(self) -> tuple[str, str]:
        """The record that has the mark, and the mark's subject. A group has no room for the marks
        of all its members."""
        if self.field == "members":
            return self.holder, f"members {self.record}"
        return self.record, f"{self.field} {self.holder}"


class Given(NamedTuple):
    role: Role | None
    """The source's role at the last import."""
    floor: Role | None
    """The role that was here before the first import."""
    key: str = ""
    """The key of the mark. It may have a former name."""

    @property
    def expected(self) -> Role | None:
        """The role here, unless an admin has changed it since."""
        return _higher(self.role, self.floor)

    def updated(self, present: Role | None, wanted: Role | None) -> Role | None:
        limit = _higher(wanted, self.floor)
        is_lowered = is_below(limit, self.role) and is_below(limit, present)
        return limit if present == self.expected or is_lowered else present


def is_below(one: Role | None, other: Role | None) -> bool:
    return _RANKS.index(one) < _RANKS.index(other)


def _higher(one: Role | None, other: Role | None) -> Role | None:
    return other if is_below(one, other) else one


def wanted_roles(
    roster: Roster, names: Mapping[Origin, str], repositories: Mapping[str, str]
) -> dict[Slot, Role]:
    """``names`` has those who get roles, and ``repositories`` the names by the source's paths."""
    found: dict[Slot, Role] = {}

    def add(record: str | None, field: Field, origin: Origin, role: Role | None) -> None:
        holder = names.get(origin)
        if record and holder and role and holder != record.partition("/")[0]:
            slot = Slot(record, field, holder)
            found[slot] = max(found.get(slot, role), role, key=ROLES.index)

    owner = names.get(Origin("org", roster.owner_id))
    for person, role in roster.members.items():
        add(owner, "members", Origin("user", person), role)
    for team in roster.teams:
        origin = Origin("team", team.id)
        add(owner, "grants", origin, team.role_everywhere)
        add(owner, "creators", origin, "admin" if team.may_create else None)
        for person, role in team.members.items():
            add(names.get(origin), "members", Origin("user", person), role)
    for path, grants in roster.repositories.items():
        for person, role in grants.people.items():
            add(repositories.get(path), "grants", Origin("user", person), role)
        for team_id, role in grants.teams.items():
            add(repositories.get(path), "grants", Origin("team", team_id), role)
    return found


class Roles:
    """Compares the cluster's roles with the wanted ones. ``origin`` is the source's owner."""

    def __init__(self, records: Records, origin: Origin, wanted: Mapping[Slot, Role]) -> None:
        self._records = records
        self._origin = origin
        self._wanted = wanted
        self.given = dict(given_by(records, origin))

    def withdrawn(self, is_known: Callable[[Slot], bool]) -> list[Slot]:
        """``is_known`` tells whether the source's role for a slot has been read."""
        return [
            slot
            for slot, given in self.given.items()
            if is_below(self._wanted.get(slot), given.role) and is_known(slot)
        ]

    def raised(self) -> list[Slot]:
        wanted = self._wanted.items()
        return [slot for slot, role in wanted if is_below(self._baseline(slot).role, role)]

    def in_force(self, changing: Iterable[Slot] = ()) -> dict[Slot, Role | None]:
        """Returns the roles that the import looks after, as they are once these have changed."""
        found = {slot: self.present(slot) for slot in self.given}
        return found | {slot: self._updated(slot) for slot in changing}

    def edits(self, slots: Iterable[Slot], locked: Collection[str] = ()) -> Iterator[Edit]:
        """If an admin has lowered the role of a ``locked`` account, its mark stays. The end of the
        lockout would otherwise bring the role back."""
        for slot in slots:
            wanted = self._wanted.get(slot)
            given = self._baseline(slot)
            present = self.present(slot)
            role = self._updated(slot)

            marked, subject = slot.marked
            marks: Patch = {given.key: None} if given.key else {}
            if wanted:
                marks[self._records.key_of(self._origin, subject)] = digest_of(
                    [wanted, given.floor]
                )
            keeps_mark = slot.holder in locked and is_below(present, given.expected)
            patch: Patch = {} if keeps_mark else {marked: {"imported": marks}}
            if role != present:
                patch.setdefault(slot.record, {})[slot.field] = {slot.holder: role}
            if patch:
                yield Edit(patch, f"the role of {slot.holder} in {slot.record} was not changed")

    def present(self, slot: Slot) -> Role | None:
        record: Mapping[str, Any] = self._records[slot.record]
        return cast("Role | None", record.get(slot.field, {}).get(slot.holder))

    def _baseline(self, slot: Slot) -> Given:
        return self.given.get(slot) or Given(None, floor=self.present(slot))

    def _updated(self, slot: Slot) -> Role | None:
        return self._baseline(slot).updated(self.present(slot), self._wanted.get(slot))


def given_by(records: Records, origin: Origin) -> Iterator[tuple[Slot, Given]]:
    return _given_in(records, records.given().get(origin, ()))


def served_by_others(records: Records, origin: Origin) -> set[str]:
    """Returns the accounts and groups that have a role from another owner of the same host."""
    marks = (mark for other, each in records.given().items() if other != origin for mark in each)
    return {slot.holder for slot, _ in _given_in(records, marks)}


def _given_in(records: Records, marks: Iterable[Mark]) -> Iterator[tuple[Slot, Given]]:
    for mark in marks:
        if mark.digest not in _BY_DIGEST:
            continue
        role, floor = cast("tuple[Role, Role | None]", _BY_DIGEST[mark.digest])
        given = Given(role, floor, mark.key)
        other = records.present(mark.label)
        # A repository's admin can write its marks, so those must say nothing about other records.
        if mark.field == "members" and "/" not in mark.record:
            yield Slot(other, "members", mark.record), given
        elif mark.field in ("grants", "creators"):
            yield Slot(mark.record, cast("Field", mark.field), other), given
