"""Sums up the nodes' versions and the cluster level."""

from collections.abc import Iterable
from typing import NamedTuple

from node.common.answers.nodes import Health
from node.protocol.levels import LOWEST
from node.service.checks.check import Check, Reports

CONVERSION = "gitquorum manual run/upgrading#convert-an-older-cluster"


def too_old(statuses: Reports) -> list[Check]:
    """Finds the nodes that run a release before the previous one.
    No other check can read their reports."""
    reports = {node.id: status["health"] or {} for node, status in statuses.items()}
    return [
        Check(
            "versions",
            "problem",
            f"{node} runs {report.get('version', '0.1.0')}, which is too old for this release",
            f"stop {node}, and start it with this release; first see: {CONVERSION}",
        )
        for node, report in reports.items()
        # Only admins see the details, and the first releases report no level among them.
        if "peer_count" in report and report.get("supported_level", 0) < LOWEST
    ]


def cluster_level(statuses: Reports) -> list[Check]:
    """Checks the nodes' versions and the cluster level."""
    summary = summarize(status["health"] for status in statuses.values())
    return [Check("versions", summary.severity, summary.detail, summary.fix)] if summary else []


class Summary(NamedTuple):
    """Versions and level in one line. ``severity`` is ``ok``, ``note`` or ``problem``."""

    level: int
    severity: str
    detail: str
    fix: str = ""


def summarize(reports: Iterable[Health | None]) -> Summary | None:
    """Summarizes the nodes' ``/health`` reports.
    Returns ``None`` if no report has a version (only admins see versions)."""
    nodes = [report for report in reports if report and report.get("version")]
    if not nodes:
        return None
    level = max(node["level"] for node in nodes)
    versions = {node["version"] for node in nodes}
    mixed = len(versions) > 1
    if mixed:
        running = ", ".join(f"{node['node_id']} runs {node['version']}" for node in nodes)
    else:
        running = f"version {min(versions)}"
    detail = f"{running}, cluster level {level}"
    unconverted = ", ".join(node["node_id"] for node in nodes if node["level"] < LOWEST)
    if unconverted and any(node["supported_level"] > LOWEST for node in nodes):
        return Summary(
            level,
            "problem",
            f"{detail}; cut off below level {LOWEST}: {unconverted}",
            f"stop {unconverted}, and start each with this release; first see: {CONVERSION}",
        )
    needed = max(node["prepared_level"] for node in nodes)
    outdated = ", ".join(node["node_id"] for node in nodes if node["supported_level"] < needed)
    if outdated:
        return Summary(
            level,
            "problem",
            f"{detail}; too old for level {needed}: {outdated}",
            f"upgrade {outdated}",
        )
    if mixed or any(node["level"] < needed for node in nodes):
        return Summary(
            level, "note", f"{detail}; an upgrade is in progress", "gitquorum upgrade status"
        )
    available = min(node["supported_level"] for node in nodes)
    if available > level:
        return Summary(
            level, "note", f"{detail}; level {available} is available", "gitquorum upgrade finalize"
        )
    return Summary(level, "ok", detail)
