"""Checks that no ref at a target has ever gone back. This module does no I/O."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

ZERO = "0" * 40


class Write(NamedTuple):
    ref: str
    old: str
    new: str


def violations(
    source: Sequence[Write], target: Sequence[Write], target_refs: Mapping[str, str]
) -> list[str]:
    """A target may skip values, but must take the others in the order of the source.
    Its record must be complete, so it must lead without a gap to ``target_refs``."""
    remaining = defaultdict[str, list[str]](list)
    for write in source:
        remaining[write.ref].append(write.new)

    found = []
    refs: dict[str, str] = {}
    for ref, old, new in target:
        if old != refs.get(ref, ZERO):
            found.append(f"the record lacks the write of {old} to {ref}")
        if new in remaining[ref]:
            del remaining[ref][: remaining[ref].index(new) + 1]
        else:
            found.append(f"{ref} went from {old} to {new}, which is no later value at the source")
        refs[ref] = new
    if {ref: oid for ref, oid in refs.items() if oid != ZERO} != target_refs:
        found.append("the record does not end with the target's refs")
    return found
