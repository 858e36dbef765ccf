"""Recognizes a source whose write access has been withdrawn for the move. An update must not copy
that, because nobody could then push to either server."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from node.cli.importing.people.roles import Slot, is_below
from node.common.text.wording import some
from node.records.access.records import Role

Assignment = Mapping[Slot, Role | None]


class Freeze(NamedTuple):
    losers: AbstractSet[str]
    """The accounts that could push nowhere after the update."""
    demoted: AbstractSet[str]
    """Those of them who have neither left the source nor been locked out there."""

    @property
    def problem(self) -> str:
        return (
            "nothing was withdrawn, because the source seems to be frozen: it no longer lets "
            f"{some(sorted(self.losers))} push; if that is for the move, leave out --people, and "
            "otherwise first run gitquorum repo grant or gitquorum user disable for them"
        )


def freeze_between(
    before: Assignment,
    after: Assignment,
    owner: str,
    counted: AbstractSet[str],
    active: Collection[str],
) -> Freeze | None:
    """The source is frozen if most writers have been demoted, or if several were the last ones.
    The owner's admins do the freezing, so they are no sign against it."""
    writers = _writers(before, owner) & counted
    losers = writers - _writers(after, owner)
    demoted = losers.intersection(active)
    others = _without_admins(writers - losers, after, owner)
    is_frozen = len(demoted) > len(others) or (len(losers) > 1 and not others)
    return Freeze(losers, demoted) if is_frozen else None


def frozen_repositories(
    before: Assignment, after: Assignment, owner: str, counted: AbstractSet[str]
) -> dict[str, list[Slot]]:
    """Returns the lowered roles of each repository that is frozen by itself: several people have
    been lowered to reading it, and only the owner's admins could still push to it."""
    common: dict[Slot, Role | None] = {}
    by_repository = defaultdict[str, dict[Slot, Role | None]](dict)
    for slot, role in after.items():
        (by_repository[slot.record] if "/" in slot.record else common)[slot] = role

    found = {}
    for repository, roles in by_repository.items():
        lowered = {
            slot: before[slot]
            for slot, role in roles.items()
            if role == "read" and is_below(role, before.get(slot))
        }
        if not lowered:
            continue
        writers = _writers(common | roles, owner) & counted
        losers = (_writers(common | roles | lowered, owner) & counted) - writers
        if len(losers) > 1 and not _without_admins(writers, after, owner):
            found[repository] = list(lowered)
    return found


def problem_of(repository: str, lowered: Collection[Slot]) -> str:
    holders = some(sorted(slot.holder for slot in lowered))
    return (
        f"{holders} can still push to {repository}, because its source seems to be frozen; if that "
        "is for the move, leave out --people, and otherwise run gitquorum repo grant for them"
    )


def _without_admins(names: AbstractSet[str], roles: Assignment, owner: str) -> list[str]:
    return [name for name in names if roles.get(Slot(owner, "members", name)) != "admin"]


def _writers(roles: Assignment, owner: str) -> set[str]:
    """Returns the accounts and groups that may push to at least one repository."""
    found = {
        slot.holder
        for slot, role in roles.items()
        if slot.field == "grants" or (slot.record, slot.field) == (owner, "members")
        if not is_below(role, "write")
    }
    memberships = (slot for slot, role in roles.items() if role and slot.field == "members")
    return found | {slot.holder for slot in memberships if slot.record in found}
