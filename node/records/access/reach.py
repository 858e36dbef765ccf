"""Finds the repositories that a client might read and the records that it might edit, so that a
list need not read them all.

This module follows the same logic as ``rules.rights``, but grants nothing. The caller still checks
the rights on every name.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from heapq import merge
from itertools import groupby

from node.records.access.hooks.hooks import PREFIX
from node.records.access.records import check_name
from node.records.access.rules import CLUSTER, RIGHTS, Right, Who, right_to_record
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.access.visibility import Visibility

Names = Callable[[str, str], Iterator[str]]
"""Yields sorted names. They sort after the first argument, and begin with the second."""


@dataclass(frozen=True, slots=True)
class Reach:
    """A set of repository names, in lower case."""

    owners: frozenset[str] | None = None
    """Owner prefixes, such as ``acme/``. Every name with one of these prefixes is included.
    ``None`` includes all names."""
    names: tuple[Names, ...] = ()
    """Individual repository names that are also included, from several sources."""
    visible: Mapping[Visibility, Names] = field(default_factory=dict)
    """The visibilities whose repositories are all included, each with the source of their names."""

    @classmethod
    def of(cls, access: AccessState, holder: str) -> Reach:
        """Collects the repositories that a holder may read by visibility, ownership or a grant.
        Ignores admin status."""
        own = (holder, *access.groups_of(holder))
        holders = [name for each in own for name in access.names_of(each)]
        visible: dict[Visibility, Names] = {"public": partial(access.names, Term.PUBLIC, "")}
        if "/" in holder:
            return cls(frozenset(), (partial(_only, holder),), visible)
        if access.user(holder):
            visible["internal"] = partial(access.names, Term.INTERNAL, "")
        granted = (partial(_granted, access, each) for each in holders if each)
        owners = (
            name
            for each in (*own, *granting_owners(access, holder, Right.READ))
            for name in access.names_of(each)
        )
        return cls(frozenset(f"{each}/" for each in owners if each), tuple(granted), visible)

    @classmethod
    def having(cls, access: AccessState, kind: Term) -> Reach:
        """Collects the repositories with an index term, such as the public ones."""
        return cls(frozenset(), (partial(access.names, kind, ""),))

    def including(self, names: Iterable[str]) -> Reach:
        return replace(self, names=(*self.names, *(partial(_only, name) for name in names)))

    def parts(self, prefix: str, after: str) -> Iterator[tuple[str, bool]]:
        """Yields the set's names and owner prefixes as sorted (text, is_prefix) pairs. Each name
        that sorts after ``after`` is covered exactly once. A non-empty ``prefix`` limits the result
        to one owner."""
        if self.owners is None or prefix in self.owners:
            yield prefix, True
            return
        owners = (
            []
            if prefix
            else sorted(each for each in self.owners if each > after or after.startswith(each))
        )
        previous = ""
        for text in merge(
            owners, *(names(after, prefix) for names in (*self.names, *self.visible.values()))
        ):
            if text in self.owners:
                yield text, True
            elif (
                text > after
                and text != previous
                and f"{text.partition('/')[0]}/" not in self.owners
            ):
                yield text, False
            previous = text


EVERYTHING = Reach()


def granting_owners(access: AccessState, holder: str, right: Right) -> list[str]:
    """Returns the owners that grant this right in all repositories to the holder or its groups."""
    own = (holder, *access.groups_of(holder))

    def grants(owner: str) -> bool:
        roles = (access.role_among(access.owner_grants(owner), each) for each in own)
        return any(role and RIGHTS[role] >= right for role in roles)

    return list(filter(grants, access.owners_naming(own)))


def _granted(access: AccessState, grantee: str, after: str, start: str) -> Iterator[str]:
    """Leaves out the records of owners."""
    return (name for name in access.names(Term.GRANTEE, grantee, after, start) if "/" in name)


def _only(name: str, after: str, start: str) -> Iterator[str]:
    if name > after and name.startswith(start):
        yield name


def editable(access: AccessState, who: Who, after: str) -> Iterator[str]:
    """Yields the names of the records on which the client has ``ADMIN``, in order.
    It may read all of the client's grants."""
    if who.may < Right.ADMIN:
        return
    everywhere = right_to_record(access, who, CLUSTER) >= Right.ADMIN
    for name in (
        access.names(Term.RECORD, after=after)
        if everywhere
        else _candidates(access, who.holder, after)
    ):
        if (
            access.record(name) is not None
            and right_to_record(access, who, check_name(name)) >= Right.ADMIN
        ):
            yield name


def _candidates(access: AccessState, holder: str, after: str) -> Iterator[str]:
    own = holder, *access.groups_of(holder)
    administered = [
        name
        for name in own
        if name == holder or access.role_among(access.members(name), holder) == "admin"
    ]
    administered += granting_owners(access, holder, Right.ADMIN)
    grantees, owners = (
        {name for each in present for name in access.names_of(each)}
        for present in (own, administered)
    )
    sources = [iter(sorted(name for name in owners if name > after))]
    sources += (access.names(Term.RECORD, after=after, start=f"{owner}/") for owner in owners)
    sources += (access.names(Term.GRANTEE, grantee, after) for grantee in grantees)
    if after < f"{PREFIX}~":
        hooked = {
            *owners,
            holder.partition("/")[0],
            *(owner for grantee in grantees for owner in _granting(access, grantee)),
        }
        sources += (access.names(Term.HOOK_OWNER, owner, after) for owner in hooked)
        sources += (access.names(Term.HOOK_MAKER, name, after) for name in access.names_of(holder))
    return (name for name, _ in groupby(merge(*sources)))


def _granting(access: AccessState, grantee: str) -> Iterator[str]:
    """Yields the owners of the records that name ``grantee``, with one lookup for each owner."""
    after = ""
    while name := next(access.names(Term.GRANTEE, grantee, after), ""):
        owner, slash, _ = name.partition("/")
        yield owner
        after = f"{owner}/~" if slash else name
