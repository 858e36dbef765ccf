"""Checks that the nodes' clocks agree, and that each node knows enough of them to tell the time."""

import time
from collections.abc import Mapping
from datetime import datetime

from node.common.answers.nodes import Health
from node.common.text.wording import duration
from node.records.access.credentials.operators import VALID_S
from node.service.checks.check import Check, Reports

SKEW_S_MAX = 5
"""The maximum clock skew. The ``ClockSkew`` alert uses the same limit."""

_SYNCHRONIZE = "on each node's machine: timedatectl set-ntp true"


def clocks_agree(statuses: Reports) -> list[Check]:
    found = []
    undecided = dict[str, Health]()
    for node, state in statuses.items():
        health = state["health"] or {}
        skew_s = health.get("clock_skew_s", 0)
        if abs(skew_s) > SKEW_S_MAX:
            found.append(
                Check(
                    "clock",
                    "problem",
                    f"the clock of {node.id} is {_offset(skew_s)} its peers",
                    _SYNCHRONIZE,
                )
            )
        if "clock_offsets_s" in health and _is_undecided(health):
            undecided[node.id] = health
    return [*found, _why_undecided(undecided)] if undecided else found


def details_withheld(node: str, health: Health) -> Check | None:
    """Explains a reduced health report if the clocks can have caused it, by making the node refuse
    a valid credential."""
    skipped = "it showed no details, so most checks were skipped"
    if bounds := health["time"]:
        earliest = datetime.fromisoformat(bounds["earliest"])
        latest = datetime.fromisoformat(bounds["latest"])
        if (latest - earliest).total_seconds() <= VALID_S:
            offset_s = time.time() - latest.timestamp()
            if abs(offset_s) <= VALID_S:
                return None
            detail = f"this machine's clock is {_offset(offset_s)} the time of {node}; {skipped}"
            return Check("clock", "problem", detail, "on this machine: timedatectl set-ntp true")
    detail = f"{node} cannot tell the time, and may refuse valid credentials; {skipped}"
    fix = (
        f"start the nodes that are down; {_SYNCHRONIZE}; for details, "
        f"run doctor in the folder of {node}"
    )
    return Check("clock", "problem", detail, fix)


def _is_undecided(health: Health) -> bool:
    """A slow answer also widens the bounds for a moment, so a clock must really differ."""
    if (bounds := health["time"]) is None:
        return True
    doubt = datetime.fromisoformat(bounds["latest"]) - datetime.fromisoformat(bounds["earliest"])
    offset_s = max((abs(each or 0) for each in health["clock_offsets_s"].values()), default=0)
    return min(doubt.total_seconds(), offset_s) > SKEW_S_MAX


def _why_undecided(undecided: Mapping[str, Health]) -> Check:
    """Describes the clocks as the first of these nodes sees them."""
    node, health = next(iter(undecided.items()))
    offsets_s = health["clock_offsets_s"]
    unknown = ", ".join(peer for peer, offset_s in offsets_s.items() if offset_s is None)
    off = [
        f"{peer} is {_offset(each)} {node}"
        for peer, each in offsets_s.items()
        if each and abs(each) > SKEW_S_MAX
    ]
    causes = [*off, f"{node} does not hear {unknown}"] if unknown else off
    detail = (
        f"{', '.join(undecided)} cannot tell the time, because no majority of the clocks agrees: "
        f"{'; '.join(causes)}. The trash and garbage collection wait, "
        "and credentials that may have expired are refused with 503"
    )
    fixes = [f"start {unknown}, or restore the connection"] if unknown else []
    if off:
        fixes.append(_SYNCHRONIZE)
    return Check("clock", "problem", detail, "; ".join(fixes))


def _offset(seconds: float) -> str:
    return f"{duration(round(abs(seconds)))} {'ahead of' if seconds > 0 else 'behind'}"
