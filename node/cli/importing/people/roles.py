"""Keeps the roles that an import has given equal to the source's.

A role follows the source until an admin changes it here. Even then it never exceeds what the source
has lowered it to, so a person who has left loses it. A role that an admin has given stays.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Literal, NamedTuple, cast

from node.cli.client.records import Patch
from node.cli.importing.baseline import digest_of
from node.cli.importing.people.edits import Edit
from node.cli.importing.people.marks import Origin, Records
from node.cli.importing.people.roster import Roster
from node.records.access.records import ROLES, Role

Field = Literal["members", "grants", "creators"]

_RANKS: tuple[str | None, ...] = (None, *ROLES)
_BY_DIGEST = {digest_of(role): cast("Role", role) for role in ROLES}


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
    role: Role
    key: str
    """The key of the mark. It may have a former name."""


def is_below(one: Role | None, other: Role | None) -> bool:
    return _RANKS.index(one) < _RANKS.index(other)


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
        def baseline(slot: Slot) -> Role | None:
            return self.given[slot].role if slot in self.given else self._present(slot)

        return [slot for slot, role in self._wanted.items() if is_below(baseline(slot), role)]

    def edits(self, slots: Iterable[Slot]) -> Iterator[Edit]:
        for slot in slots:
            wanted = self._wanted.get(slot)
            given = self.given.get(slot)
            present = self._present(slot)
            follows = given is None or given.role == present
            role = wanted if follows or is_below(wanted, present) else present

            marked, subject = slot.marked
            marks: Patch = {given.key: None} if given else {}
            if wanted:
                marks[self._records.key_of(self._origin, subject)] = digest_of(wanted)
            patch: Patch = {marked: {"imported": marks}}
            if role != present:
                patch.setdefault(slot.record, {})[slot.field] = {slot.holder: role}
            yield Edit(patch, f"the role of {slot.holder} in {slot.record} was not changed")

    def _present(self, slot: Slot) -> Role | None:
        record: Mapping[str, Any] = self._records[slot.record]
        return cast("Role | None", record.get(slot.field, {}).get(slot.holder))


def given_by(records: Records, origin: Origin) -> Iterator[tuple[Slot, Given]]:
    for mark in records.given().get(origin, ()):
        role = _BY_DIGEST.get(mark.digest)
        other = records.present(mark.label)
        # A repository's admin can write its marks, so those must say nothing about other records.
        if role and mark.field == "members" and "/" not in mark.record:
            yield Slot(other, "members", mark.record), Given(role, mark.key)
        elif role and mark.field in ("grants", "creators"):
            yield Slot(mark.record, cast("Field", mark.field), other), Given(role, mark.key)
