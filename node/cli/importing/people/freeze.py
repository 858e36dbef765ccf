"""Recognizes a source whose write access has been withdrawn for the move. An update must not copy
that, because nobody could then push to either server."""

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
    others = [
        name for name in writers - losers if after.get(Slot(owner, "members", name)) != "admin"
    ]
    is_frozen = len(demoted) > len(others) or (len(losers) > 1 and not others)
    return Freeze(losers, demoted) if is_frozen else None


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
