"""Decides which of GitHub's events a webhook may subscribe to.

A hook sends only pushes. It may also name events of features that gitquorum lacks, because its
receiver then misses nothing. Any other event is refused, as the receiver would wait for it in vain.
"""

from collections.abc import Collection

from api.github.settings import fixed

_NEVER_OCCURRING = frozenset(
    [
        "check_run",
        "check_suite",
        "code_scanning_alert",
        "commit_comment",
        "custom_property_values",
        "dependabot_alert",
        "deployment",
        "deployment_protection_rule",
        "deployment_review",
        "deployment_status",
        "discussion",
        "discussion_comment",
        "issue_comment",
        "issue_dependencies",
        "issues",
        "label",
        "merge_group",
        "milestone",
        "package",
        "page_build",
        "project",
        "project_card",
        "project_column",
        "pull_request",
        "pull_request_review",
        "pull_request_review_comment",
        "pull_request_review_thread",
        "registry_package",
        "repository_advisory",
        "repository_dispatch",
        "repository_ruleset",
        "repository_vulnerability_alert",
        "secret_scanning_alert",
        "secret_scanning_alert_location",
        "secret_scanning_scan",
        "security_and_analysis",
        "star",
        "sub_issues",
        "watch",
        "workflow_dispatch",
        "workflow_job",
        "workflow_run",
    ]
)


def unused_among(events: Collection[str]) -> list[str]:
    """Returns the events that never occur here. Raises ``Problem`` if the hook would not send
    exactly what was asked for."""
    others = set(events) - {"push"}
    unsent = others - _NEVER_OCCURRING
    if unsent:
        raise fixed.invalid(
            f"Invalid events: gitquorum does not send {min(unsent)[:64]!r}, so set events to "
            '["push"]. A push event also reports a created or deleted branch or tag.'
        )
    if "push" not in events:
        raise fixed.invalid(
            'Invalid events: they must include "push". To stop the events, set active to false.'
        )
    return sorted(others)
