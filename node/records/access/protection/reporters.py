"""Decides whose statuses count for a protection rule.

A status stores the rights that its credential had, so a later change of roles or groups does not
affect it. The names of accounts and groups are never reused, and a former name leads to the present
one.

Sometimes it is unknown whether a rule listed the reporter. Such a status can block a commit, but
cannot let it pass.
"""

from collections import defaultdict
from collections.abc import Container, Sequence
from enum import Enum

from msgspec import Struct

from node.protocol.model.ids import RepoId
from node.records.access.actors import Actor
from node.records.access.protection.fields import CREDENTIAL_PREFIX
from node.records.access.protection.protect import rules_of
from node.records.access.records import ROLES, Group, User
from node.records.access.rules import Right, Who, right_of
from node.records.access.state import AccessState

GROUPS_MAX = 20
"""If an account is in more groups, its status stores only those that the repository's rules name as
reporters."""


class ReportedRights(Struct, frozen=True, array_like=True, gc=False):
    """The rights of a credential at the time when it reported a status."""

    is_admin: bool
    groups: tuple[str, ...]
    has_other_groups: bool = False


class Listed(Enum):
    """Whether a rule lists the reporter of a status."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


def is_listed(
    access: AccessState,
    repository: RepoId,
    reporters: Sequence[str],
    creator: str,
    rights: ReportedRights | None,
) -> Listed:
    """Judges a status by its creator, who is named as at the time of the report.
    Old statuses have no ``rights``."""
    if _admits_every_writer(reporters):
        return Listed.YES
    actor = Actor.parse(creator)
    if actor.is_repository_token:
        # Only a repository's own credentials can report in it, so their labels tell them apart
        # under any of its names. A rotated token is the same reporter as its successor.
        return Listed.YES if CREDENTIAL_PREFIX + actor.present_label in reporters else Listed.NO
    if actor.is_operator:
        return Listed.YES if "admin" in reporters else Listed.NO

    account = access.present_owner(creator)
    known = rights or rights_now(access, Who(creator, Right.ADMIN, account), repository)
    names = {account, *map(access.present_owner, known.groups)}
    existing = {name for name in names if isinstance(access.record(name), User | Group)}
    owners = _owners_among(access, reporters)
    if existing & owners or (known.is_admin and "admin" in reporters):
        return Listed.YES
    if existing != names:  # a removal takes the name out of all rules
        return Listed.UNKNOWN
    if rights is None and "admin" in reporters:
        return Listed.UNKNOWN
    may_lack_groups = rights is None or rights.has_other_groups
    names_a_group = not all(map(access.user, owners))
    return Listed.UNKNOWN if may_lack_groups and names_a_group else Listed.NO


def rights_now(access: AccessState, who: Who, repository: RepoId) -> ReportedRights:
    """Returns the rights to store with a status that this client reports."""
    is_admin = right_of(access, who, repository) >= Right.ADMIN
    groups = access.groups_of(who.holder) if access.user(who.holder) else ()
    if len(groups) <= GROUPS_MAX:
        return ReportedRights(is_admin, tuple(groups))
    named = named_reporters(access, repository)
    return ReportedRights(
        is_admin, tuple(filter(named.__contains__, groups)), has_other_groups=True
    )


def depends_on_rights(access: AccessState, repository: RepoId) -> bool:
    """Whether one of the repository's rules names a group or the role ``admin`` as a reporter."""
    reporters = _reporters_of(access, repository)
    return "admin" in reporters or not all(map(access.user, _owners_among(access, reporters)))


def named_reporters(access: AccessState, repository: RepoId) -> set[str]:
    """Returns the accounts and groups that the repository's rules name as reporters."""
    return _owners_among(access, _reporters_of(access, repository))


def limited_contexts(access: AccessState, repository: RepoId) -> dict[str, set[tuple[str, ...]]]:
    """Returns the case-folded contexts that some rule accepts only from listed reporters.
    Each has the reporters of every rule that requires it."""
    found = defaultdict[str, set[tuple[str, ...]]](set)
    for rule in rules_of(access, repository):
        for context in rule.protection.statuses or ():
            found[context.casefold()].add(rule.protection.reporters)
    return {
        context: lists
        for context, lists in found.items()
        if not all(map(_admits_every_writer, lists))
    }


def why_unknown(
    reporters: Sequence[str], before: Container[str], tokens: Container[str], jobs: Container[str]
) -> str:
    """Returns why a new ``token:NAME`` among the reporters names nobody, or an empty string.

    Only typed input is checked. A stored rule may outlive its token, and a restore or an import
    must be able to write it."""
    for name in reporters:
        if name in before or not name.startswith(CREDENTIAL_PREFIX):
            continue
        label = name.removeprefix(CREDENTIAL_PREFIX)
        if label.endswith("~"):
            return (
                "a rotated token reports under the name of its successor: "
                f"use {name.removesuffix('~')}"
            )
        if label not in tokens and label not in jobs:
            return (
                f"{name} names no token or CI job of the repository: check the spelling, "
                "or create it first"
            )
    return ""


def _admits_every_writer(reporters: Sequence[str]) -> bool:
    return "read" in reporters or "write" in reporters


def _reporters_of(access: AccessState, repository: RepoId) -> list[str]:
    return [name for rule in rules_of(access, repository) for name in rule.protection.reporters]


def _owners_among(access: AccessState, reporters: Sequence[str]) -> set[str]:
    """Returns the present names of the accounts and groups in a list of reporters."""
    owners = (
        name for name in reporters if name not in ROLES and not name.startswith(CREDENTIAL_PREFIX)
    )
    return set(map(access.present_owner, owners))
