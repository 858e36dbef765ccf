"""Narrows a listing to the names that a client could have access to, so that the whole list need not be read.

This module mirrors the sources of rights in ``rules.rights``, but grants nothing: a listing still checks every name.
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
"""Maps each account and group to the sorted names of its granted repositories. ``PUBLIC`` maps to the public repositories."""


@dataclass(frozen=True, slots=True)
class Reach:
    """A set of repository names, in lower case."""

    owners: frozenset[str] | None = None
    """Owner prefixes, such as ``acme/``. Every name with one of these prefixes is included. ``None`` includes all names."""
    names: tuple[Sequence[str], ...] = ()
    """Sorted lists of further names."""

    @classmethod
    def of(cls, access: Snapshot, grants: Grants, holder: str) -> "Reach":
        """Returns the public names, and those owned by or granted to ``holder`` or its groups. Ignores cluster admin status."""
        holders = (holder, *access.groups.get(holder, ()))
        own = [holder] if "/" in holder else []
        owners = frozenset(f"{each}/" for each in holders if each and not own)
        return cls(owners, (own, *(grants.get(each, ()) for each in {*holders, PUBLIC})))

    def parts(self, prefix: str, after: str) -> Iterator[tuple[str, bool]]:
        """Yields sorted (text, is_prefix) pairs. Together they cover each name that sorts after ``after`` exactly once.
        ``prefix`` is empty or selects one owner."""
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
