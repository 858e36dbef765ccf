"""Checks that the nodes' clocks agree."""

from node.command.doctor.check import Check, Statuses

SKEW_S_MAX = 5
"""The maximum clock skew. The ``ClockSkew`` alert uses the same limit."""


def clocks_agree(statuses: Statuses) -> list[Check]:
    found = []
    for node, state in statuses.items():
        skew_s = (state["health"] or {}).get("clock_skew_s", 0)
        if abs(skew_s) > SKEW_S_MAX:
            detail = f"the clock of {node.id} is {_duration(abs(skew_s))} {'ahead of' if skew_s > 0 else 'behind'} its peers"
            found.append(Check("clock", "problem", detail, "on each node's machine: timedatectl set-ntp true"))
    return found


def _duration(seconds: float) -> str:
    for unit, size in (("days", 86_400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} seconds"
