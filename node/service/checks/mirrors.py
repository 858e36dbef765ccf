"""Judges the state of push mirrors."""

from collections import defaultdict

from node.common.answers.mirrors import MirrorProblemShown, MirrorShown
from node.common.ports.mirrors import Cause
from node.common.text.printable import printable
from node.common.text.wording import counted, duration, some
from node.service.checks.check import Check
from node.service.checks.webhooks import kept_in_transfers

LIST_COMMAND = "gitquorum push-mirror list"

LATE_S = 900.0
"""A mirror that is behind for this long needs a person, whatever the cause."""

CHECK = "push mirrors"

_TRANSIENT = {cause.value for cause in Cause if cause.is_transient}


def of_mirrors(mirrors: list[MirrorShown]) -> list[Check]:
    """Returns one check for each cause that keeps mirrors behind."""
    by_cause = defaultdict[str, list[tuple[MirrorShown, MirrorProblemShown]]](list)
    for mirror in mirrors:
        for problem in mirror["problems"]:
            by_cause[problem["code"]].append((mirror, problem))
    checks = [_failing(code, found) for code, found in by_cause.items()]
    for state in ("behind", "unknown"):
        found = [each for each in mirrors if each["state"] == state]
        checks += [_waiting(state, found)] if found else []
    checks += kept_in_transfers(mirrors, CHECK, "push-mirror")
    current = sum(each["state"] == "current" for each in mirrors)
    if current and not checks:
        return [Check(CHECK, "ok", f"{counted(current, 'mirror')} without lag")]
    return checks


def described(problem: MirrorProblemShown) -> str:
    return printable(": ".join(filter(None, (problem["repository"], problem["detail"]))))


def _failing(code: str, found: list[tuple[MirrorShown, MirrorProblemShown]]) -> Check:
    """The node's message has the cure. It is for a person, because it needs a token or a decision
    about somebody's commits."""
    mirror, problem = found[0]
    lag_s = max(each["lag_s"] for each, _ in found)
    detail = f"{mirror['name']} is {mirror['state']}"
    if lag_s:
        detail += f", and {duration(lag_s)} behind"
    if len(found) > 1:
        detail += f"; {len(found) - 1:,} more with this cause are in: {LIST_COMMAND}"
    is_harmless = code == Cause.HELD.value or (code in _TRANSIENT and lag_s < LATE_S)
    return Check(CHECK, "note" if is_harmless else "problem", detail, described(problem))


def _waiting(state: str, found: list[MirrorShown]) -> Check:
    names = some([each["name"] for each in found])
    if state == "unknown":
        return Check(CHECK, "note", f"the comparison with the target is incomplete for {names}")
    lag_s = max(each["lag_s"] for each in found)
    detail = f"still being sent after {duration(lag_s)}: {names}"
    if lag_s < LATE_S:
        return Check(CHECK, "note", detail)
    fix = "unless that is a large first copy, look for 'mirror not updated' in: gitquorum logs"
    return Check(CHECK, "problem", detail, fix)
