"""Decides which refs an import writes and deletes.
Without ``--prune``, no commit ever becomes unreachable."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field

from node.protocol.model.ids import RefName
from node.protocol.model.outpost_refs import KEPT_PREFIXES
from node.records.access.protection.short_names import namesakes, tracked_as


@dataclass(slots=True)
class Plan:
    in_the_way: list[str] = field(default_factory=list)
    """These refs are deleted first, because git cannot store both ``a`` and ``a/b``."""
    writes: dict[str, str] = field(default_factory=dict)
    deletions: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.in_the_way or self.writes or self.deletions)

    def touched(self, head: str | None, new_head: str | None) -> set[str]:
        """Returns the refs whose rules may refuse these steps. It has ``HEAD`` if the default
        branch, which is ``head``, is among them, or is replaced by ``new_head``."""
        default = RefName(head or "")
        found = {*self.in_the_way, *self.writes, *self.deletions}
        for ref in self.writes:  # a name that hides a ref counts as moving it
            found.update(namesakes(ref, default), filter(None, [tracked_as(ref, default)]))
        return found | {"HEAD"} if new_head or head in found else found

    def losses(self, here: Mapping[str, str], is_ancestor: Callable[[str, str], bool]) -> list[str]:
        """Describes the refs that are deleted, or overwritten other than by a fast-forward."""
        lines = [f"deletes {ref} ({here[ref][:10]})" for ref in (*self.in_the_way, *self.deletions)]
        for ref in sorted(self.writes.keys() & here.keys()):
            if ref.startswith("refs/tags/") or not is_ancestor(here[ref], self.writes[ref]):
                lines.append(f"overwrites {ref} ({here[ref][:10]})")
        return lines


def plan(
    there: Mapping[str, str],
    here: Mapping[str, str],
    *,
    prune: bool,
    is_imported: Callable[[str], bool],
    is_ancestor: Callable[[str, str], bool],
    barred: Collection[str] = (),
) -> Plan:
    """``there`` is the source's refs, and ``here`` is the cluster's refs.
    ``is_imported`` tests if the import covers a ref. The ``barred`` refs stay as they are here."""
    found = Plan()
    extra = here.keys() - there.keys()
    clashing = {ref for ref in extra if any(folder in there for folder in _folders(ref))}
    blocked = {folder for ref in clashing for folder in _folders(ref)}
    for ref in there:
        above = extra.intersection(_folders(ref))
        if above:
            clashing |= above
            blocked.add(ref)
    for ref, oid in there.items():
        if (old := here.get(ref)) == oid or ref in barred:
            continue
        if prune or (
            ref not in blocked
            if old is None
            else not ref.startswith("refs/tags/") and is_ancestor(old, oid)
        ):
            found.writes[ref] = oid
    if prune:
        for ref in sorted(
            ref for ref in extra if is_imported(ref) and not ref.startswith(KEPT_PREFIXES)
        ):
            (found.in_the_way if ref in clashing else found.deletions).append(ref)
    return found


def _folders(ref: str) -> Iterator[str]:
    while ref.count("/") > 2:
        ref = ref.rpartition("/")[0]
        yield ref
