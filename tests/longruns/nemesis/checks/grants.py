"""Checks that a revocation holds within ``access_max_age_s``, and that an acknowledged grant is
never lost.

The changes of one account's access follow each other, so at any time one of them is the latest to
have begun. A probe is judged against that change, once it has been acknowledged.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple


@dataclass
class Change:
    grants: bool
    start: float
    acknowledged_at: float = inf


class Probe(NamedTuple):
    """A read with the account's token, which a node has allowed or refused."""

    account: str
    node: int
    start: float
    end: float
    allowed: bool


@dataclass
class GrantFindings:
    counts: Counter[str] = field(default_factory=Counter)
    stale_s: float = 0.0
    """The longest time after a revocation at which a node has still allowed a read."""
    bad: list[str] = field(default_factory=list)


def check_grants(
    changes: Mapping[str, Sequence[Change]], probes: Iterable[Probe], max_age_s: float
) -> GrantFindings:
    found = GrantFindings()
    for probe in probes:
        latest = max(
            (each for each in changes[probe.account] if each.start <= probe.end),
            key=lambda c: c.start,
            default=None,
        )
        since_s = 0 if latest is None else probe.start - latest.acknowledged_at
        if since_s <= 0:
            continue
        what = f"node-{probe.node} at {probe.start:.1f} s, {since_s:.1f} s after"
        if latest.grants:
            found.counts["reads after a grant"] += 1
            if not probe.allowed:
                found.bad.append(f"{probe.account} was refused by {what} a grant")
            continue
        found.stale_s = max(found.stale_s, since_s * probe.allowed)
        if since_s > max_age_s:
            found.counts["reads after a revocation"] += 1
            if probe.allowed:
                found.bad.append(f"{probe.account} was allowed by {what} a revocation")
    found.bad += [
        f"there were no {each}"
        for each in ("reads after a grant", "reads after a revocation")
        if not found.counts[each]
    ]
    return found
