"""Says whose approval is missing for which paths, in refusals, pages and the evidence."""

from collections.abc import Sequence
from typing import NamedTuple

from node.common.text.printable import printable
from node.records.pulls.owners.approvals import Approval, Needs
from node.records.pulls.owners.paths import OWNERS_MAX
from node.records.pulls.owners.patterns import STEPS_MAX
from node.records.pulls.records import OwnedPaths

# Renovate recognizes a refusal by the words "approving review".
REQUIRED = "An approving review by the code owners is required"
TOO_LARGE = (
    f"{REQUIRED}, but the change has more than {OWNERS_MAX:,} of them, or its paths need more than "
    f"{STEPS_MAX:,} comparisons with the patterns: split the pull request"
)
TOO_MUCH_UNDONE = f"{REQUIRED}, but the commits change too much to find them: use a squash"
_UNDONE = "a later commit undoes the change, so a squash does not need this approval"
_NEW_BRANCH = (
    "every admin is the author or a pusher, so the author must push the commits to a new branch "
    "and propose that"
)
NAMED_MAX = 5
"""How many lists of owners a refusal names, and how many owners of each."""
EVIDENCE_MAX = 100
"""How many entries the evidence has. The last one then stands for all further paths."""


class Row(NamedTuple):
    """A line of the merge box."""

    whom: str
    paths: str
    approvers: tuple[str, ...]
    why: str = ""


def rows(approvals: Sequence[Approval]) -> list[Row]:
    """Those without an approval come first."""
    return [
        Row(
            _whom(each) + (f", such as {_either(each.admins)}" if each.admins else ""),
            _paths(each.owned.paths, each.owned.path_count),
            each.approvers,
            "" if each.approvers else _remarks(each),
        )
        for each in sorted(approvals, key=lambda each: bool(each.approvers))
    ]


def missing(lacking: Sequence[Approval]) -> str:
    parts = [_part(each) for each in lacking[:NAMED_MAX]]
    if len(lacking) > NAMED_MAX:
        parts.append(f"and {len(lacking) - NAMED_MAX:,} more")
    return f"{REQUIRED}: {'; '.join(parts)}"


def _part(approval: Approval) -> str:
    owned = approval.owned
    why = _remarks(approval)
    part = f"{_whom(approval)} for {_paths(owned.paths[:1], owned.path_count)}"
    return f"{part} ({why})" if why else part


def _whom(approval: Approval) -> str:
    if approval.needs is Needs.OWNER:
        return _either(approval.owned.owners)
    return "any approver" if approval.needs is Needs.ANYBODY else "an admin"


def _remarks(approval: Approval) -> str:
    remarks = (
        _NEW_BRANCH if approval.needs is Needs.NEW_BRANCH else "",
        _why_not_owners(approval),
        _UNDONE if approval.is_undone else "",
    )
    return "; ".join(filter(None, remarks))


def _why_not_owners(approval: Approval) -> str:
    """Returns why somebody else must stand in for the owners, or an empty string."""
    owned = approval.owned
    if owned.problem:
        place = f"line {owned.line} of {owned.file}" if owned.line else f"the file {owned.file}"
        return f"{place} cannot be used, because {owned.problem}"
    if approval.needs is Needs.OWNER:
        return ""
    if not owned.owners:
        return "no line gives this file an owner"
    return (
        f"no approval by {_either(owned.owners)} can count: an owner must be able to write, and "
        "must be neither the author nor a pusher; a sole owner's exemption covers only their own "
        "commits"
    )


def _paths(paths: Sequence[str], count: int) -> str:
    more = f" and {count - len(paths):,} more" if count > len(paths) else ""
    return ", ".join(map(printable, paths)) + more


def evidence_of(approvals: Sequence[Approval]) -> tuple[OwnedPaths, ...]:
    """Those without an approval come first, so that they are kept."""
    entries = [
        OwnedPaths(each.owned.owners, each.owned.paths, each.owned.path_count, each.approvers)
        for each in sorted(approvals, key=lambda each: bool(each.approvers))
    ]
    if len(entries) <= EVIDENCE_MAX:
        return tuple(entries)
    rest = entries[EVIDENCE_MAX - 1 :]
    approvers = dict.fromkeys(name for each in rest for name in each.approvers)
    summed = OwnedPaths((), (), sum(each.path_count for each in rest), tuple(approvers))
    return (*entries[: EVIDENCE_MAX - 1], summed)


def _either(owners: Sequence[str]) -> str:
    more = [f"{len(owners) - NAMED_MAX} others"] if len(owners) > NAMED_MAX else []
    return " or ".join([*owners[:NAMED_MAX], *more])
