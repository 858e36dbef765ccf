"""Decides which refs of a mirror are written, and which are left alone. This module does no I/O.

A ref that differs at the target is written in these cases:

- The target has a value that the mirror may have written (``history.py``).
- The write loses nothing, because it creates the ref or fast-forwards a branch. This holds only for
  a first copy, and for a ref that has changed here. Otherwise it would undo somebody's deletion or
  reset.
- An admin has said to overwrite exactly this value.

Every other difference is a conflict, including a ref that only the target has.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from node.common.ports.mirrors import RefWrite
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId, digest_of
from node.protocol.model.refs import RefTable
from node.service.delivery.mirrors.history import Selection, Span


@dataclass(slots=True)
class Plan:
    writes: list[RefWrite] = field(default_factory=list)
    if_ancestor: list[RefWrite] = field(default_factory=list)
    """These are written if they are fast-forwards, and are conflicts otherwise."""
    conflicts: list[RefWrite] = field(default_factory=list)
    withheld: list[str] = field(default_factory=list)
    """The refs that differ and are not sent, because they would hide a protected branch."""
    tips: set[Oid] = field(default_factory=set)
    """The values that the target already has, but perhaps without their large files."""
    known: set[Oid] = field(default_factory=set)
    """The values whose large files an earlier update has sent."""


@dataclass(frozen=True, slots=True)
class Permits:
    """The conflicts that an admin has said to overwrite, and the restores after which an admin has
    said to resume."""

    repository: RepoId
    cursor: int
    given: Collection[str]
    comparison: str = ""

    def id_of(self, conflict: RefWrite) -> str:
        """Identifies a conflict by its foreign value and by the cursor. The cursor stands still
        while a conflict lasts, so a permit never applies to a later conflict. Comparisons can
        find several conflicts in turn at one cursor, so their IDs count too."""
        occasion = f"{self.cursor}{self.comparison}"
        return digest_of(self.repository, occasion, conflict.ref, conflict.lease)[:20]

    def id_of_restore(self, version: int) -> str:
        return digest_of(self.repository, "restored", str(version))[:20]


def plan_of(
    ours: RefTable,
    theirs: Mapping[str, Oid],
    is_sent: Selection,
    span: Span,
    permits: Permits,
    is_unsent: Selection,
    hiding: Collection[RefName] = (),
) -> Plan:
    """``is_unsent`` selects the refs that the target may never have had, as in a first copy.
    The refs in ``hiding`` would hide a protected branch. They are not sent. Nor are they deleted at
    the target, because a mirror in the other direction would then delete them here."""
    plan = Plan()
    plan.withheld = [ref for ref in hiding if is_sent(ref) and theirs.get(ref) != ours[ref].oid]
    on_either_side = {*filter(is_sent, ours), *filter(is_sent, theirs), *span.before}
    for ref in sorted(on_either_side.difference(hiding)):
        found = ours.get(RefName(ref))
        write = RefWrite(ref, theirs.get(ref, ZERO_OID), found.oid if found else ZERO_OID)
        is_due = is_unsent(ref) or ref in span.before
        if is_due and write.lease == write.new:
            plan.tips.add(write.new)
        # A target that was rolled back may lack the files of the values that it has lost.
        is_foreign = write.lease != write.new and ref not in span.own
        if not (is_unsent(ref) or write.lease == ZERO_OID or is_foreign):
            plan.known.add(span.before.get(ref, write.new))

        if write.lease == write.new:
            continue
        is_creation = is_due and write.lease == ZERO_OID
        if ref in span.own or is_creation or permits.id_of(write) in permits.given:
            plan.writes.append(write)
        elif is_due and found and ref.startswith("refs/heads/"):
            plan.if_ancestor.append(write)
        else:
            plan.conflicts.append(write)
    plan.tips.discard(ZERO_OID)
    plan.known.discard(ZERO_OID)
    return plan
