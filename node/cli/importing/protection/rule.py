"""A protection rule in the terms that all hosts share. It names only roles, because an account here
may belong to another person than the account of that name at the source."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from node.records.access.records import EVERY_WRITER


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


DEFAULTS: Mapping[str, Any] = {
    "push": ["write"],
    "force": ["admin"],
    "statuses": None,
    "strict": False,
    "bypass": [],
    "reporters": list(EVERY_WRITER),
    "approvals": None,
    "approvers": list(EVERY_WRITER),
    "skip_review": [],
}
"""The fields of a stored rule that have an effect, with the values that a record omits."""


def spelled_out(stored: Mapping[str, Any]) -> dict[str, Any]:
    """``code_owners`` is omitted unless it is set, because earlier imports have stored digests of
    rules without that field."""
    fields = {field: stored.get(field, default) for field, default in DEFAULTS.items()}
    return fields | ({"code_owners": True} if stored.get("code_owners") else {})


def as_patch(rule: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the merge patch that turns any rule into this one. It names ``strict`` even if that
    is off, because the node may otherwise turn it on."""
    patch = {field: None if rule[field] == DEFAULTS[field] else rule[field] for field in DEFAULTS}
    return patch | {"strict": rule["strict"], "code_owners": rule.get("code_owners")}


@dataclass(frozen=True, slots=True)
class Rule:
    """The fields mean the same as in ``Protection``."""

    push: Allowed = Allowed.WRITERS
    force: Allowed = Allowed.ADMINS
    statuses: frozenset[str] = frozenset()
    strict: bool = False
    bypass: Allowed = Allowed.NOBODY
    approvals: int | None = None
    skip_review: Allowed = Allowed.NOBODY
    code_owners: bool = False

    @classmethod
    def of(cls, stored: Mapping[str, Any]) -> Rule:
        fields = spelled_out(stored)
        return cls(
            push=Allowed.of(fields["push"]),
            force=Allowed.of(fields["force"]),
            statuses=frozenset(fields["statuses"] or ()),
            strict=fields["strict"],
            bypass=Allowed.of(fields["bypass"]),
            approvals=fields["approvals"],
            skip_review=Allowed.of(fields["skip_review"]),
            code_owners="code_owners" in fields,
        )

    def stored(self) -> dict[str, Any]:
        fields = {
            "push": self.push.roles,
            "force": self.force.roles,
            "statuses": sorted(self.statuses) or None,
            "strict": self.strict,
            "bypass": self.bypass.roles if self._checks else [],
            "approvals": self.approvals,
            "skip_review": [] if self.approvals is None else self.skip_review.roles,
            "code_owners": self.code_owners and self.approvals is not None,
        }
        return spelled_out(fields)

    def __and__(self, other: Rule) -> Rule:
        """Returns a rule that allows only what both allow."""
        checking = [each for each in (self, other) if each._checks]
        reviewing = [each for each in (self, other) if each.approvals is not None]
        return Rule(
            push=min(self.push, other.push),
            force=min(self.force, other.force),
            statuses=self.statuses | other.statuses,
            strict=self.strict or other.strict,
            bypass=min((each.bypass for each in checking), default=Allowed.NOBODY),
            approvals=max((each.approvals or 0 for each in reviewing), default=None),
            skip_review=min((each.skip_review for each in reviewing), default=Allowed.NOBODY),
            code_owners=any(each.code_owners for each in reviewing),
        )

    def covers(self, other: Rule) -> bool:
        """Whether this rule is at least as strict as the other one."""
        return (self & other).stored() == self.stored()

    @property
    def _checks(self) -> bool:
        return bool(self.statuses or self.strict)


UNRESTRICTED = Rule(force=Allowed.WRITERS)
