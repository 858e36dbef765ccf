"""A protection rule in the terms that all hosts share. It names only roles, because an account here
may belong to another person than the account of that name at the source."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from typing import Any

from node.records.access.protection.fields import ALLOWING, SETTINGS, Holds, RuleJson, in_force


class Allowed(IntEnum):
    """Who may do something. A lower value is stricter."""

    NOBODY = 0
    ADMINS = 1
    WRITERS = 2

    @classmethod
    def of(cls, names: Sequence[str]) -> Allowed:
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


def spelled_out(stored: RuleJson) -> dict[str, Any]:
    """Returns a rule in the form of which an import stores the digest."""
    fields = (field for field in SETTINGS if field.name in _DIGESTED or field.is_set(stored))
    return {field.name: field.of(stored) for field in fields}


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

    @classmethod
    def of(cls, stored: RuleJson) -> Rule:
        values = {field.name: field.of(stored) for field in _COPIED}
        values |= {name: Allowed.of(values[name]) for name in ALLOWING}
        values["statuses"] = frozenset(values["statuses"] or ())
        return cls(**values)

    def stored(self) -> dict[str, Any]:
        """A field that has no effect gets its default."""
        values = {field.name: getattr(self, field.name) for field in _COPIED}
        values |= {name: values[name].roles for name in ALLOWING}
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
                stricter = partial(min, key=Allowed.of) if field.lists_names else field.stricter
                value = stricter(field.of(both), value)
            both[field.name] = value
        return Rule.of(both)

    def covers(self, other: Rule) -> bool:
        """Whether this rule is at least as strict as the other one."""
        return (self & other).stored() == self.stored()


UNRESTRICTED = Rule(force=Allowed.WRITERS)
