"""Lists a commit's statuses together with those that a base branch requires."""

from collections.abc import Sequence
from typing import NamedTuple

from node.records.access.protection.protect import Rule, required_by
from node.service.metadata.records import State, Status
from node.service.metadata.statuses import combined_state
from node.service.metadata.summary import Summary


class ShownCheck(NamedTuple):
    context: str
    status: Status | None
    """It is ``None`` while there is no report that counts."""
    is_required: bool


def checks_of(summary: Summary, rules: Sequence[Rule]) -> list[ShownCheck]:
    """A required context is listed even without a report, so that it is not taken for a success."""
    contexts = (each.context for rule in rules for each in required_by(rule.protection))
    required = {context.casefold(): context for context in contexts}
    checks = {key: ShownCheck(context, None, True) for key, context in required.items()}
    for each in summary.checks:
        counted = each.counted[0] if each.counted else None
        if report := counted or each.ignored:
            key = report.context.casefold()
            checks[key] = ShownCheck(report.context, counted, key in required)
    return [checks[key] for key in sorted(checks)]


def state_of(checks: Sequence[ShownCheck]) -> State:
    return combined_state({each.status.state if each.status else "pending" for each in checks})


def must_be_up_to_date(rules: Sequence[Rule]) -> bool:
    """A rule without approvals wants its statuses on the new tip, which only a fast-forward has."""
    protections = (rule.protection for rule in rules)
    return any(each.strict if each.needs_pull_request else each.statuses for each in protections)
