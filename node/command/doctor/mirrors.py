"""Checks that all nodes allow the same targets for push mirrors, and that the mirrors work."""

from collections import defaultdict

from node.answers.mirrors import MirrorProblemShown, MirrorShown
from node.client.errors import CommandError
from node.client.rest import NodeSilent
from node.client.wording import counted, some
from node.command.access.push_mirrors import LIST_COMMAND, described, listed
from node.command.cluster.status import NodeStatus
from node.command.doctor.check import Check, Statuses, by_answer
from node.ports.mirrors import Cause

LATE_S = 900.0
"""A mirror that is behind for this long needs a person, whatever the cause."""

_CHECK = "push mirrors"
_TRANSIENT = {cause.value for cause in Cause if cause.is_transient}


def same_targets(statuses: Statuses) -> list[Check]:
    targets = by_answer(statuses, "mirror_targets")
    if len(targets) < 2:
        return []
    differing = (f"{nodes}: {' '.join(each) or 'none'}" for each, nodes in targets.items())
    fix = "set the same targets in each node.toml, and restart the nodes"
    return [Check("mirror_targets", "problem", "; ".join(differing), fix)]


def mirrors_run(statuses: Statuses) -> list[Check]:
    """Returns one check for each cause that keeps mirrors behind."""
    urls = (node.url for node, state in statuses.items() if state["ready"] and _has_mirrors(state))
    url = next(urls, "")
    if not url:
        return []
    try:
        mirrors = list(listed(url))
    except (NodeSilent, CommandError) as error:
        return [Check(_CHECK, "note", f"their state is unknown: {error}", f"run: {LIST_COMMAND}")]

    by_cause = defaultdict[str, list[tuple[MirrorShown, MirrorProblemShown]]](list)
    for mirror in mirrors:
        for problem in mirror["problems"]:
            by_cause[problem["code"]].append((mirror, problem))
    checks = [_failing(code, found) for code, found in by_cause.items()]
    for state in ("behind", "unknown"):
        found = [each for each in mirrors if each["state"] == state]
        checks += [_waiting(state, found)] if found else []
    current = sum(each["state"] == "current" for each in mirrors)
    if current and not checks:
        return [Check(_CHECK, "ok", f"{counted(current, 'mirror')} without lag")]
    return checks


def _has_mirrors(state: NodeStatus) -> bool:
    """Only a cluster admin gets this field."""
    health = state["health"]
    return bool(health and health.get("has_mirrors"))


def _failing(code: str, found: list[tuple[MirrorShown, MirrorProblemShown]]) -> Check:
    """The node's message has the cure. It is for a person, because it needs a token or a decision
    about somebody's commits."""
    mirror, problem = found[0]
    lag_s = max(each["lag_s"] for each, _ in found)
    detail = f"{mirror['name']} is {mirror['state']}"
    if lag_s:
        detail += f", and {lag_s:,.0f} s behind"
    if len(found) > 1:
        detail += f"; {len(found) - 1:,} more with this cause are in: {LIST_COMMAND}"
    is_harmless = code == Cause.HELD.value or (code in _TRANSIENT and lag_s < LATE_S)
    return Check(_CHECK, "note" if is_harmless else "problem", detail, described(problem))


def _waiting(state: str, found: list[MirrorShown]) -> Check:
    names = some([each["name"] for each in found])
    if state == "unknown":
        return Check(_CHECK, "note", f"too few nodes know the state of {names}")
    lag_s = max(each["lag_s"] for each in found)
    detail = f"still being sent after {lag_s:,.0f} s: {names}"
    if lag_s < LATE_S:
        return Check(_CHECK, "note", detail)
    fix = "unless that is a large first copy, look for 'mirror not updated' in: gitquorum logs"
    return Check(_CHECK, "problem", detail, fix)
