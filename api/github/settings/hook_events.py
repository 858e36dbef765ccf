"""Decides which of GitHub's events a webhook may subscribe to.

Besides the events that it gets, a hook may name those of features that gitquorum lacks, because its
receiver then misses nothing. Any other event is refused, as the receiver would wait for it in vain.
"""

from collections.abc import Collection

from api.github.settings import fixed
from node.records.access.hooks.hook_events import EVENTS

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
        "issue_dependencies",
        "issues",
        "label",
        "milestone",
        "package",
        "page_build",
        "project",
        "project_card",
        "project_column",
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


def check(events: Collection[str], stored: Collection[str]) -> None:
    """Raises ``Problem`` if the hook would not send exactly what was asked for.
    An event that the hook has ``stored`` does not keep it from being edited."""
    choices = ", ".join(EVENTS)
    unsent = set(events).difference(EVENTS, _NEVER_OCCURRING, stored)
    if unsent:
        raise fixed.invalid(
            f"Invalid events: gitquorum does not send {min(unsent)[:64]!r}, so choose among "
            f"{choices}. A push event also reports a created or deleted branch or tag."
        )
    if set(events).isdisjoint(EVENTS):
        raise fixed.invalid(
            f"Invalid events: they must include one of {choices}. "
            "To stop the events, set active to false."
        )
