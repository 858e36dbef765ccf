"""Finds the repository names that a client might have access to, so that a list request need not read all entries.

This module follows the same logic as ``rules.rights``, but grants nothing. The caller still checks the rights on every name.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import takewhile

from node.access.records import Record, RepositoryRecord
from node.access.snapshot import Snapshot

PUBLIC = ""

Grants = Mapping[str, Sequence[str]]
"""Maps each account or group to the sorted names of the repositories granted to it. ``PUBLIC`` maps to the public ones."""


@dataclass(frozen=True, slots=True)
class Reach:
    """A set of repository names, in lower case."""

    owners: frozenset[str] | None = None
    """Owner prefixes, such as ``acme/``. Every name with one of these prefixes is included. ``None`` includes all names."""
    names: tuple[Sequence[str], ...] = ()
    """Individual repository names that are also included, as several sorted lists."""

    @classmethod
    def of(cls, access: Snapshot, grants: Grants, holder: str) -> "Reach":
        """Collects the repositories that are public, or owned by or granted to a holder or its groups. Ignores admin status."""
        holders = (holder, *access.groups.get(holder, ()))
        own = [holder] if "/" in holder else []
        owners = frozenset(f"{each}/" for each in holders if each and not own)
        return cls(owners, (own, *(grants.get(each, ()) for each in {*holders, PUBLIC})))

    def parts(self, prefix: str, after: str) -> Iterator[tuple[str, bool]]:
        """Yields the set's names and owner prefixes as sorted (text, is_prefix) pairs. Each name that sorts after ``after``
        is covered exactly once. A non-empty ``prefix`` limits the result to one owner."""
        if self.owners is None or prefix in self.owners:
            yield prefix, True
            return
        owners = [] if prefix else sorted(each for each in self.owners if each > after or after.startswith(each))
        rests = (map(each.__getitem__, range(bisect_left(each, max(after, prefix)), len(each))) for each in self.names)
        previous = ""
        for text in takewhile(lambda each: each.startswith(prefix), merge(owners, *rests)):
            if text in self.owners:
                yield text, True
            elif text > after and text != previous and f"{text.partition('/')[0]}/" not in self.owners:
                yield text, False
            previous = text


EVERYTHING = Reach()


def grants_in(records: Mapping[str, Record]) -> Grants:
    found = defaultdict[str, list[str]](list)
    for name, record in records.items():
        if isinstance(record, RepositoryRecord):
            for holder in (*record.grants, PUBLIC) if record.public else record.grants:
                found[holder].append(name)
    return {holder: sorted(names) for holder, names in found.items()}
