"""Checks the nodes' versions and the cluster level."""

from node.command.cluster.upgrade import summarize
from node.command.doctor.check import Check, Statuses


def cluster_level(statuses: Statuses) -> list[Check]:
    summary = summarize(status["health"] for status in statuses.values())
    return [Check("versions", summary.severity, summary.detail, summary.fix)] if summary else []
