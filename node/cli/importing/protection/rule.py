"""A protection rule in the terms that all hosts share. It names only roles, and the accounts and
groups that stand for the source's people (``people/directory.py``). An account that merely has the
same name may belong to another person."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Any

from node.records.access.protection.fields import (
    ALLOWING,
    FIELDS,
    SETTINGS,
    Holds,
    RuleJson,
    in_force,
)
from node.records.access.records import ROLES


class Allowed(IntEnum):
    """Who may do something. A lower value is stricter."""

    NOBODY = 0
    ADMINS = 1
    WRITERS = 2

    @classmethod
    def of(cls, names: Collection[str]) -> Allowed:
        """A list of chosen accounts and groups counts as ``ADMINS``."""
        if "write" in names or "read" in names:
            return cls.WRITERS
        return cls.ADMINS if names else cls.NOBODY

    @property
    def roles(self) -> list[str]:
        return {Allowed.NOBODY: [], Allowed.ADMINS: ["admin"], Allowed.WRITERS: ["write"]}[self]


_DIGESTED = (
    "push",
    "force",
    "statuses",
    "strict",
    "bypass",
    "reporters",
    "approvals",
    "approvers",
    "skip_review",
)
"""The digests that imports have stored cover these fields even if they have their defaults."""
_COPIED = [field for field in SETTINGS if field.holds is not Holds.TRUSTED]
_LISTS = (*ALLOWING, "approvers")


def spelled_out(stored: RuleJson) -> dict[str, Any]:
    """Returns a rule in the form of which an import stores the digest."""
    fields = (field for field in SETTINGS if field.name in _DIGESTED or field.is_set(stored))
    return {field.name: field.of(stored) for field in fields}


def names_people(stored: RuleJson) -> bool:
    return any(name not in ROLES for field in _LISTS for name in stored.get(field, ()))


def common(one: Collection[str], other: Collection[str]) -> frozenset[str]:
    """Returns a list that allows only those whom both lists allow. It leaves out a person whom one
    list names, and the other has only in a group or by the role ``admin``."""
    if Allowed.of(one) is Allowed.WRITERS:
        return frozenset(other)
    if Allowed.of(other) is Allowed.WRITERS:
        return frozenset(one)
    return frozenset(one).intersection(other)


def either(one: Collection[str], other: Collection[str]) -> frozenset[str]:
    """Returns a list that allows those whom one of the lists allows."""
    both = frozenset((*one, *other))
    return frozenset(["write"]) if Allowed.of(both) is Allowed.WRITERS else both


def as_patch(rule: RuleJson) -> dict[str, Any]:
    """Returns the merge patch that turns any rule into this one. It names ``strict`` even if that
    is off, because the node may otherwise turn it on."""
    patch = {field.name: field.of(rule) if field.is_set(rule) else None for field in SETTINGS}
    return patch | {"strict": rule["strict"]}


@dataclass(frozen=True, slots=True)
class Rule:
    """The fields of ``Protection`` that each host's module sets from its own."""

    push: Allowed = Allowed.WRITERS
    force: Allowed = Allowed.ADMINS
    statuses: frozenset[str] = frozenset()
    strict: bool = False
    bypass: Allowed = Allowed.NOBODY
    approvals: int | None = None
    skip_review: Allowed = Allowed.NOBODY
    code_owners: bool = False
    lists: Mapping[str, frozenset[str]] = frozendict()
    """The lists that ``Allowed`` cannot express, by field. ``naming`` sets them."""

    @classmethod
    def of(cls, stored: RuleJson) -> Rule:
        """Admins take the place of the people in its lists."""
        values = {field.name: field.of(stored) for field in _COPIED}
        values |= {name: Allowed.of(values[name]) for name in ALLOWING}
        values["statuses"] = frozenset(values["statuses"] or ())
        return cls(**values)

    @classmethod
    def exactly(cls, stored: RuleJson) -> Rule:
        return cls.of(stored).naming(**{name: FIELDS[name].of(stored) for name in _LISTS})

    def naming(self, **lists: Collection[str]) -> Rule:
        """Sets ``approvers``, or lists of ``ALLOWING``, to these roles, accounts and groups."""
        roles: dict[str, Any] = {}
        exact = dict(self.lists)
        for name, names in lists.items():
            exact[name] = frozenset(names)
            if name in ALLOWING:
                roles[name] = Allowed.of(names)
            if exact[name] == set(roles.get(name, Allowed.WRITERS).roles):
                del exact[name]
        return replace(self, lists=frozendict(exact), **roles)

    def stored(self) -> dict[str, Any]:
        """A field that has no effect gets its default."""
        values = {field.name: getattr(self, field.name) for field in _COPIED}
        values |= {name: values[name].roles for name in ALLOWING}
        values |= {name: sorted(names) for name, names in self.lists.items()}
        values["statuses"] = sorted(self.statuses) or None
        return spelled_out({field.name: field.of(values) for field in in_force(values)})

    def __and__(self, other: Rule) -> Rule:
        """Returns a rule that allows only what both allow."""
        both = self.stored()
        theirs = other.stored()
        ours = in_force(both)
        for field in in_force(theirs):
            value = field.of(theirs)
            if field in ours:
                stricter = common if field.lists_names else field.stricter
                value = stricter(field.of(both), value)
            both[field.name] = value
        return Rule.exactly(both)

    def covers(self, other: Rule) -> bool:
        """Whether this rule is at least as strict as the other one."""
        return (self & other).stored() == self.stored()


UNRESTRICTED = Rule(force=Allowed.WRITERS)
