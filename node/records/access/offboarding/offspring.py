"""The effects of an edit on what was made with the tokens, logins and roles that it ends.

All of it is revoked, unless the caller hands it over. The caller must choose if others may depend
on it. The caller's own credential is never revoked in this way.

A cluster admin's handover cuts the tie to what has ended. An account can also keep things for
itself. They then get the parents of the revoked token, or else the holder of a leaked token could
hide where they came from.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import chain

import msgspec

from node.protocol.model.ids import RepoId
from node.records.access.credentials.makers import (
    handed_over,
    is_handed_over,
    made_with,
    parents_of,
    with_parents,
    without_parents,
)
from node.records.access.credentials.tokens import Token
from node.records.access.hooks import hook_rights
from node.records.access.hooks.hooks import Hook
from node.records.access.offboarding.credentials import TrashSearch
from node.records.access.offboarding.effects import Effect
from node.records.access.offboarding.endings import Ending
from node.records.access.offboarding.lineage import Child, Lineage, Search
from node.records.access.rules import RIGHTS, Right, Who, allowed_by, right_to_record
from node.records.access.state import AccessState
from node.records.catalog.backup_schedules import Schedule


@dataclass(frozen=True, slots=True)
class Offspring:
    """Describes what was made with something that ends. ``access`` has the edit applied."""

    access: AccessState
    now: datetime
    caller: Who
    is_admin: bool
    """Whether the caller was a cluster admin before the edit."""
    successor: str = ""

    def effects(self, endings: Sequence[Ending], trash: TrashSearch) -> Iterator[Effect | None]:
        """Yields ``None`` wherever the caller may let other tasks run.
        A handover concerns only the first generation, because the others keep their parents."""
        lineage = Lineage(self.access, trash)
        seen = set[str]()
        for ending in endings:
            # A rotated token descends from the one that it has replaced, but does not end with it.
            seen.add(f"{ending.account}/{ending.label}")
            yield from self._of_ending(ending, lineage, seen)

    def _of_ending(
        self, ending: Ending, lineage: Lineage, seen: set[str]
    ) -> Iterator[Effect | None]:
        children = self._children(ending, lineage)
        if self.successor:
            for child in children:
                yield None
                if child and child.place not in seen and self._counts(ending, child, lineage):
                    seen.add(child.place)
                    yield self._effect(ending, child, None)
            return

        own = list[Child]()

        def is_wanted(child: Child) -> bool:
            if child.place == self.caller.name:
                own[:] = [child]
                return False
            return self._counts(ending, child, lineage)

        for found in lineage.with_descendants(children, is_wanted, seen):
            # The caller's credential comes before its parent, through which it is found.
            if own:
                seen.add(self.caller.name)
                yield self._kept(ending, own.pop())
            yield found and self._effect(ending, *found)
        yield from (self._kept(ending, child) for child in own)

    def _children(self, ending: Ending, lineage: Lineage) -> Search:
        children = lineage.children(ending.account, ending.label)
        if ending.kind == "role":
            return (each if each and self._needed_role(ending, each) else None for each in children)
        if ending.label and ending.is_new:
            return chain(children, lineage.children(ending.account, ""))
        return children

    def _counts(self, ending: Ending, child: Child, lineage: Lineage) -> bool:
        if ending.kind == "role" and child.record == ending.account:
            return False
        if not child.has_ended(self.now):
            return True
        if not isinstance(child.value, Token):
            return False
        return child.value.may == "all" or lineage.is_parent(child.record, child.label)

    def _needed_role(self, ending: Ending, child: Child) -> bool:
        """Whether the account could not create this without being a cluster admin."""
        parents = [each for each in parents_of(child.origin) if ending.covers(self.access, each)]
        if child.is_of_account or isinstance(child.value, Schedule):
            # Any account can be a successor.
            return ending.is_new or not all(map(is_handed_over, parents))
        # The rest may have stopped with another role. The trash gives no more than the maker has.
        if not ending.is_new or child.trashed:
            return False
        scopes = child.value.scopes if isinstance(child.value, Hook) else (child.record,)
        return any(self._right(ending.account, scope) < Right.ADMIN for scope in scopes)

    def _effect(self, ending: Ending, child: Child, parent: Child | None) -> Effect:
        has_ended = child.has_ended(self.now)
        origin = f"which was made with {parent.title}" if parent else self._origin(ending, child)
        effect = child.revocable(f"{origin}; it has expired" if has_ended else origin)
        # An account that revokes its own token may only be tidying up.
        is_holders = child.record == ending.account != self.caller.holder and ending.is_in_force
        effect = replace(effect, needs_choice=not (has_ended or is_holders or child.trashed))
        if parent:
            return effect
        if self.successor:
            effect = replace(effect, fate="survives")
        exposure = "" if has_ended else _exposure(ending, child)
        effect = replace(effect, exposure=exposure)
        return self._with_handover(effect, ending, child, self.successor or ending.account)

    def _origin(self, ending: Ending, child: Child) -> str:
        if ending.label is None:
            return f"which {ending.account} created"
        if any(each.label == ending.label for each in parents_of(child.origin)):
            return f"which was made with {ending.title}"
        return f"which {ending.account} created with a credential that was not recorded"

    def _kept(self, ending: Ending, child: Child) -> Effect:
        text = f"{child.title}, because you are signed in with it"
        effect = Effect("survives", "token", child.record, child.label, text, is_kept=True)
        if self.is_admin and child.record != ending.account:
            return self._with_handover(effect, ending, child, child.record)
        return self._with_origin(effect, child, with_parents(child.origin, ending.parents))

    # ------------------------------------------------------------ handing over

    def _with_handover(self, effect: Effect, ending: Ending, child: Child, heir: str) -> Effect:
        if not self.is_admin:
            return self._with_origin(effect, child, with_parents(child.origin, ending.parents))
        if not any(ending.covers(self.access, each) for each in parents_of(child.origin)[:1]):
            origin = without_parents(child.origin, lambda each: ending.covers(self.access, each))
            return self._with_origin(effect, child, origin)

        # An account's own credential must not stop with the successor, and one that has stopped
        # must not work again.
        if child.record == ending.account or (ending.kind != "role" and self._has_lapsed(child)):
            heir = ending.account
        origin = handed_over(child.origin, ending.account, heir)
        if heir == ending.account:
            return self._with_origin(effect, child, origin)
        effect = replace(effect, obstacle=self._obstacle(child, heir))
        return self._with_origin(effect, child, origin, heir)

    def _with_origin(self, effect: Effect, child: Child, origin: str, maker: str = "") -> Effect:
        value = child.value
        if not isinstance(value, Hook | Schedule):
            return replace(effect, handover=child.patch({"by": origin}))
        fields: dict[str, object] = {"made_with": made_with(origin, self.access.level)}
        if maker:
            fields["by"] = maker
        if isinstance(value, Schedule):
            return replace(effect, schedule=msgspec.structs.replace(value, **fields))
        return replace(effect, handover=child.patch(fields | ({"owned": True} if maker else {})))

    def _has_lapsed(self, child: Child) -> bool:
        value = child.value
        if isinstance(value, Hook):
            return bool(hook_rights.stopped(self.access, value, self.now))
        if isinstance(value, Schedule) or child.trashed:
            return False
        return allowed_by(self.access, child.record, value)[0] is Right.NONE

    def _obstacle(self, child: Child, heir: str) -> str:
        value = child.value
        if isinstance(value, Hook):
            needs = [(pattern.removesuffix("/*"), Right.READ) for pattern in value.repos]
        elif isinstance(value, Schedule) or child.is_of_account or child.trashed:
            needs = []
        else:
            needs = [(child.record, RIGHTS[value.may])]
        for record, needed in needs:
            if self._right(heir, record) < needed:
                return f"{heir} needs the role {needed} in {record}"
        return ""

    def _right(self, account: str, record: str) -> Right:
        return right_to_record(self.access, Who(account, Right.ADMIN, account), RepoId(record))


def _exposure(ending: Ending, child: Child) -> str:
    creator = ending.account if ending.kind == "role" else f"anyone who had {ending.title}"
    if isinstance(child.value, Hook | Schedule):
        return f"{child.title} keeps sending to a target that {creator} may own"
    return f"{creator} may still use {child.title}"
