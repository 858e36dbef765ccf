"""Finds what was made with an account's credentials, directly or not: tokens, keys, CI jobs, hooks
and the backup schedule. Each names its parents (``credentials/makers.py``).

The searches are lazy. They yield ``None`` for each place without a match, so that the caller can
let other tasks run.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from heapq import merge
from itertools import chain, groupby
from shlex import quote
from typing import Any, NamedTuple

from node.common.answers.effects import Kind
from node.protocol.model.ids import RepoId
from node.records.access.actors import Actor
from node.records.access.credentials.makers import Made, parents_of
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.hooks.hooks import Hook, short_name
from node.records.access.offboarding.credentials import Creations, Held, TrashSearch, held_by
from node.records.access.offboarding.effects import Effect, Patch
from node.records.access.records import Job
from node.records.access.state import AccessState
from node.records.access.terms import IN_PART_MARK, Term
from node.records.catalog.backup_schedules import BUCKET_KEY, Schedule, schedules_in

CREDENTIALS: dict[type, tuple[Kind, str, str]] = {
    Token: ("token", "tokens", "token"),
    Key: ("key", "keys", "SSH key"),
    Job: ("job", "jobs", "CI job"),
}
"""The kind, the record's field and the noun of each type of credential."""


class Child(NamedTuple):
    """Something that has parents, and where it is kept."""

    record: str
    """It is empty for the schedule."""
    label: str
    """It is empty for a hook and for the schedule."""
    value: Made | Hook | Schedule
    trashed: RepoId | None = None

    @property
    def origin(self) -> str:
        value = self.value
        return value.origin if isinstance(value, Hook | Schedule) else value.by

    @property
    def place(self) -> str:
        """For a credential outside the trash, this is its name in history."""
        return f"{self.trashed or self.record}/{self.label}"

    @property
    def is_of_account(self) -> bool:
        return bool(self.label) and "/" not in self.record

    @property
    def as_parent(self) -> Actor | None:
        """Only the token of an account can have children. Its scope may have been wider once."""
        if self.is_of_account and isinstance(self.value, Token):
            return Actor(self.record, self.label.removesuffix("~"))
        return None

    @property
    def title(self) -> str:
        match self.value:
            case Hook() as hook:
                return f"the {hook.noun} {short_name(self.record)} to {hook.shown_url}"
            case Schedule() as schedule:
                return f"the backup schedule to {schedule.plan.destination}"
            case credential:
                return f"the {CREDENTIALS[type(credential)][2]} {self.label} of {self.record}"

    def has_ended(self, now: datetime) -> bool:
        if isinstance(self.value, Hook):
            return self.value.ended
        return isinstance(self.value, Token | Key) and self.value.ended(now)

    def patch(self, fields: dict[str, Any] | None) -> Patch:
        """Returns the patch that sets these fields of a hook or a credential, or removes it."""
        if isinstance(self.value, Hook):
            return {self.record: fields}
        field = CREDENTIALS[type(self.value)][1]
        return {self.trashed or self.record: {field: {self.label: fields}}}

    def revocable(self, origin: str) -> Effect:
        """Describes its revocation. ``origin`` is the clause that says where it came from."""
        text = f"{self.title}, {origin}"
        value = self.value
        if isinstance(value, Schedule):
            command = "gitquorum schedule-backup --off"
            return Effect("stops", "setting", "", "backups", text, command, schedule=value)
        if isinstance(value, Hook):
            group = "push-mirror" if value.is_mirror else "hook"
            command = f"gitquorum {group} remove {short_name(self.record)}"
            return Effect("stops", "hook", self.record, "", text, command, self.patch(None))

        holder, label, _, trashed = self
        kind = CREDENTIALS[type(value)][0]
        option = f"--{'repo' if '/' in holder else 'user'} {holder}"
        command = {
            "token": f"gitquorum token revoke {quote(label)} {option}",
            "key": f"gitquorum key remove {label} {option}",
            "job": f"gitquorum repo job {holder} {label} --off",
        }[kind]
        if trashed:
            command = ""
            text += "; the repository is in the trash"
            text += "" if trashed == holder else f", with the ID {trashed}"
        return Effect(
            "stops", kind, holder, label, text, command, self.patch(None), trashed=trashed
        )


Search = Iterator[Child | None]


class Lineage:
    def __init__(self, access: AccessState, trash: TrashSearch) -> None:
        self._access = access
        self._trash = trash
        self._in_trash: dict[str, list[Held]] = {}

    def children(self, account: str, label: str | None = None) -> Search:
        """Yields what was made with one credential of an account, or else with any. The empty label
        finds what names only the account. A child may be yielded more than once."""
        names = self._access.names_of(account)

        def is_parent(parent: Actor) -> bool:
            return parent.holder in names and label in (None, parent.label)

        for child in self._candidates(account, "" if label is None else f"{label}/"):
            yield child if child and any(map(is_parent, parents_of(child.origin))) else None

    def is_parent(self, holder: str, label: str) -> bool:
        """Whether anything was made with this token, or with one that it has replaced."""
        return "/" not in holder and any(self.children(holder, label.removesuffix("~")))

    def with_descendants(
        self, children: Search, is_wanted: Callable[[Child], bool], seen: set[str]
    ) -> Iterator[tuple[Child, Child | None] | None]:
        """Yields each wanted child and descendant once, with the token through which it was found,
        if any. ``seen`` collects their places.

        A token follows what was made with it. So the rest can still be found after any number of
        them were revoked in this order."""
        stack: list[tuple[Child | None, Search]] = [(None, children)]
        while stack:
            parent, search = stack[-1]
            for child in search:
                yield None
                if child and child.place not in seen and is_wanted(child):
                    seen.add(child.place)
                    token = child.as_parent
                    stack.append((child, self.children(*token) if token else iter(())))
                    break
            else:
                stack.pop()
                if parent:
                    yield parent, stack[-1][0]

    def by_record(self, account: str, after: str) -> Iterator[tuple[str, list[Child]]]:
        """Yields the children that the index of the records lists, by position in a search that can
        resume after any position."""
        names = self._access.names_of(account)
        for position in self._positions(account, after=after):
            label = position.partition("/")[0]
            found = filter(None, self._at(account, position))
            parents = {Actor(name, label) for name in names}
            yield position, [each for each in found if parents & {*parents_of(each.origin)}]

    def _candidates(self, account: str, start: str) -> Search:
        for position in self._positions(account, start=start):
            yield from self._at(account, position)
        if account not in self._in_trash:
            creations = Creations(self._access, account, self._trash)
            self._in_trash[account] = list(creations.candidates_in_trash())
        yield from _as_children(self._in_trash[account])
        schedule = schedules_in(self._access.lists).get(BUCKET_KEY)
        yield Child("", "", schedule) if schedule else None

    def _positions(self, account: str, after: str = "", start: str = "") -> Iterator[str]:
        searches = (
            self._access.names(Term.PARENT, name, after, start)
            for name in self._access.names_of(account)
        )
        return (position for position, _ in groupby(merge(*searches)))

    def _at(self, account: str, position: str) -> Search:
        name, is_in_part, label = position.partition("/")[2].partition(IN_PART_MARK)
        if is_in_part:
            return _as_children(Creations(self._access, account, self._trash).in_part(name, label))
        record = self._access.record(name)
        if isinstance(record, Hook):
            return iter([Child(name, "", record)])
        return _as_children(held_by(name, record))


def _as_children(found: Iterable[Held]) -> Search:
    return chain((Child(*each) for each in found), [None])
