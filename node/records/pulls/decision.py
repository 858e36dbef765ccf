"""Sums up the reviews of a pull request in one word, as GitHub does."""

from typing import Literal

from node.records.access.state import AccessState
from node.records.pulls.records import Pull
from node.records.pulls.requirements import Judgment, MergeFacts, standing_verdicts

Decision = Literal["approved", "changes_requested", "review_required"]


def review_decision(
    access: AccessState, pull: Pull, judged: tuple[MergeFacts, Judgment] | None = None
) -> Decision | None:
    """Only an approval that counts makes a pull request approved. A closed one is not
    ``judged``."""
    if any(each.verdict == "changes_requested" for each in standing_verdicts(access, pull)):
        return "changes_requested"
    if judged is None:
        return "approved" if pull.evidence and pull.evidence.is_approved else None
    facts, judgment = judged
    if judgment.is_exempt or judgment.lacks_review:
        return "review_required"
    if judgment.approvers:
        return "approved"
    # With a conflict, there is no result to approve, and the approvals are not judged.
    return "review_required" if any(rule.protection.approvals for rule in facts.rules) else None
