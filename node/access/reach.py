"""Finds the repository names that a client might have access to, so that a list request need not read all entries.

This module follows the same logic as ``rules.rights``, but grants nothing. The caller still checks the rights on every name.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from heapq import merge

from node.access.state import AccessState
from node.access.terms import Term
from node.access.visibility import Visibility

Names = Callable[[str, str], Iterator[str]]
"""Yields sorted names. They sort after the first argument, and begin with the second."""


@dataclass(frozen=True, slots=True)
class Reach:
    """A set of repository names, in lower case."""

    owners: frozenset[str] | None = None
    """Owner prefixes, such as ``acme/``. Every name with one of these prefixes is included. ``None`` includes all names."""
    names: tuple[Names, ...] = ()
    """Individual repository names that are also included, from several sources."""
    visible: Mapping[Visibility, Names] = field(default_factory=dict)
    """The visibilities whose repositories are all included, each with the source of their names."""

    @classmethod
    def of(cls, access: AccessState, holder: str) -> "Reach":
        """Collects the repositories that a holder may read by visibility, ownership or a grant. Ignores admin status."""
        holders = [name for each in (holder, *access.groups_of(holder)) for name in access.names_of(each)]
        visible: dict[Visibility, Names] = {"public": partial(access.names, Term.PUBLIC, "")}
        if "/" in holder:
            return cls(frozenset(), (partial(_only, holder),), visible)
        if access.user(holder):
            visible["internal"] = partial(access.names, Term.INTERNAL, "")
        granted = (partial(access.names, Term.GRANTEE, each) for each in holders if each)
        return cls(frozenset(f"{each}/" for each in holders if each), tuple(granted), visible)

    @classmethod
    def having(cls, access: AccessState, kind: Term) -> "Reach":
        """Collects the repositories with an index term, such as the public ones."""
        return cls(frozenset(), (partial(access.names, kind, ""),))

    def parts(self, prefix: str, after: str) -> Iterator[tuple[str, bool]]:
        """Yields the set's names and owner prefixes as sorted (text, is_prefix) pairs. Each name that sorts after ``after``
        is covered exactly once. A non-empty ``prefix`` limits the result to one owner."""
        if self.owners is None or prefix in self.owners:
            yield prefix, True
            return
        owners = [] if prefix else sorted(each for each in self.owners if each > after or after.startswith(each))
        previous = ""
        for text in merge(owners, *(names(after, prefix) for names in (*self.names, *self.visible.values()))):
            if text in self.owners:
                yield text, True
            elif text > after and text != previous and f"{text.partition('/')[0]}/" not in self.owners:
                yield text, False
            previous = text


EVERYTHING = Reach()


def _only(name: str, after: str, start: str) -> Iterator[str]:
    if name > after and name.startswith(start):
        yield name
