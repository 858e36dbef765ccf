"""Brings the roles, keys and tokens of the admitted people up to date."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial

from node.cli.importing.people import accounts, keys
from node.cli.importing.people.approvers import notes_on_readers
from node.cli.importing.people.decisions import Decision
from node.cli.importing.people.edits import Edit, write_edits
from node.cli.importing.people.freeze import (
    Assignment,
    freeze_between,
    frozen_repositories,
    problem_of,
)
from node.cli.importing.people.keys import Ring
from node.cli.importing.people.marks import Holder, Origin, Records, origin_of
from node.cli.importing.people.outcome import PeopleOutcome
from node.cli.importing.people.proposals import Target
from node.cli.importing.people.roles import Roles, Slot, wanted_roles
from node.cli.importing.people.roster import Roster, SshKey
from node.cli.importing.people.tokens_file import saved_tokens, tokens_file_of
from node.common.text.wording import some


@dataclass
class Rights:
    """Serves one reading of the records, and reports to ``outcome``. Methods raise ``Outdated``,
    other ``CommandError`` and ``NodeSilent``."""

    url: str
    roster: Roster
    target: Target
    records: Records
    decisions: Sequence[Decision]
    outcome: PeopleOutcome

    def withdraw(self) -> None:
        roles = self._roles()
        slots = roles.withdrawn(self._knows_role)
        before = self._in_force(roles)
        after = self._in_force(roles, [*slots, *roles.raised()])
        owner = self.target.owner
        freeze = freeze_between(before, after, owner, self._witnesses(), self._receiving)
        # If people were demoted, then the lockouts are not the means of the freeze.
        if not freeze or freeze.demoted:
            self._lock_out()
        if freeze:
            self.outcome.refusals.append(freeze.problem)
            return

        frozen = frozen_repositories(before, after, owner, self._witnesses())
        for repository, lowered in frozen.items():
            self.outcome.refusals.append(problem_of(repository, lowered))
        slots = [slot for slot in slots if slot not in frozen.get(slot.record, ())]

        locked = {each.holder.name for each in self.decisions if each.holder} - self._receiving
        changed = self._write_roles(roles, slots, locked)
        self.outcome.roles_withdrawn += len(changed)
        self._note_leavers({slot.holder for slot in changed} - self._receiving)
        self._write(keys.removals(self.records, self._keys(), self._knows_keys, locked))

    def grant(self, arrived: Collection[str]) -> None:
        """``arrived`` names the repositories that this run has imported. Any other may be a
        namesake that has never been the source's."""

        def is_there(record: str) -> bool:
            return "/" not in record or record in arrived

        roles = self._roles()
        slots = [slot for slot in roles.raised() if is_there(slot.record)]
        self.outcome.roles_given += len(self._write_roles(roles, slots))

        wanted = {ring: each for ring, each in self._keys().items() if is_there(ring.holder)}
        additions, notes = keys.additions(self.records, wanted)
        self._write(additions)

        save = partial(saved_tokens, tokens_file_of(self.outcome.plan))
        self._write(accounts.first_tokens(self.decisions, self.records, save))
        for repository in sorted(arrived):
            notes += notes_on_readers(self.url, self.records, repository)
        self.outcome.notes += notes

    @cached_property
    def _receivers(self) -> dict[Origin, str]:
        return {
            each.origin: each.holder.name
            for each in self.decisions
            if each.holder and not accounts.is_locked(each, self.records)
        }

    @cached_property
    def _receiving(self) -> set[str]:
        return set(self._receivers.values())

    @cached_property
    def _admitted(self) -> set[Origin]:
        return {each.origin for each in self.decisions if each.holder}

    @cached_property
    def _holders(self) -> dict[Origin, Holder]:
        return self.records.holders()

    @cached_property
    def _read(self) -> set[str]:
        return set(self.target.read.values())

    def _lock_out(self) -> None:
        """What the person has made stops with the account, and an admin settles it later."""
        locks = list(accounts.lockouts(self.decisions, self.records, self.target.caller))
        self.outcome.refusals += write_edits(self.url, self.records, locks, settles_later=True)

    def _in_force(self, roles: Roles, changing: Iterable[Slot] = ()) -> Assignment:
        found = roles.in_force(changing).items()
        return {
            slot: role
            for slot, role in found
            if "/" not in slot.record or slot.record in self._read
        }

    def _witnesses(self) -> set[str]:
        """Returns the accounts whose roles can show a freeze. Those are neither the caller at the
        source, nor the people whom an admin has excluded here."""
        skipped = {each.origin for each in self.decisions if not each.holder}
        return {
            name
            for origin, (name, _) in self._holders.items()
            if origin.kind == "user" and origin.id != self.roster.caller_id
            if origin not in skipped and not self.records[name].get("disabled")
        }

    def _knows_role(self, slot: Slot) -> bool:
        """A repository that the source no longer has still loses those who have left."""
        if "/" not in slot.record:
            is_other_copy = self.records.has_mark(slot.record, origin_of(self.roster))
            return slot.record == self.target.owner or not is_other_copy
        is_own = slot.record.startswith(f"{self.target.owner}/")
        is_orphan = is_own and slot.record not in self.target.unread
        return slot.record in self._read or (is_orphan and slot.holder not in self._receiving)

    def _knows_keys(self, ring: Ring) -> bool:
        if "/" in ring.holder:
            return ring.origin == origin_of(self.roster) and ring.holder in self._read
        return ring.origin in self._admitted or ring.origin not in self._holders

    def _roles(self) -> Roles:
        wanted = wanted_roles(self.roster, self._receivers, self.target.read)
        return Roles(self.records, origin_of(self.roster), wanted)

    def _keys(self) -> Mapping[Ring, Sequence[SshKey]]:
        found = {
            Ring(each.holder.name, each.origin): each.subject.person.keys
            for each in self.decisions
            if each.holder and each.holder.way != "link" and each.subject.person
            if each.origin in self._receivers
        }
        for path, name in self.target.read.items():
            if grants := self.roster.repositories.get(path):
                found[Ring(name, origin_of(self.roster))] = grants.deploy_keys
        return found

    def _note_leavers(self, names: Collection[str]) -> None:
        users = (name for name in names if self.records.kind_of(name) == "user")
        enabled = sorted(name for name in users if not self.records[name].get("disabled"))
        if enabled:
            self.outcome.notes.append(
                f"these accounts have lost their roles, but can still sign in: {some(enabled)}; "
                "to lock one out, run: gitquorum user disable NAME"
            )

    def _write_roles(
        self, roles: Roles, slots: Sequence[Slot], locked: Collection[str] = ()
    ) -> list[Slot]:
        """Returns the slots whose roles have changed."""
        before = {slot: roles.present(slot) for slot in slots}
        self._write(roles.edits(slots, locked))
        return [slot for slot, role in before.items() if roles.present(slot) != role]

    def _write(self, edits: Iterable[Edit]) -> None:
        self.outcome.refusals += write_edits(self.url, self.records, list(edits))
