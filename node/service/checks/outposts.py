"""Judges the state of one outpost."""

from functools import partial
from shlex import quote

from node.common.answers.outposts import OutpostInfo
from node.common.text.wording import counted
from node.protocol.model.reasons import Reason, received
from node.service.checks.check import Check

FAILING_S = 60.0
"""A reconciler retries at least every eight seconds.
If it keeps failing for this long, it is not expected to recover."""

_check = partial(Check, "outposts")


def of_outpost(outpost: OutpostInfo, state: str) -> list[Check]:
    name = f"{outpost['repo_id']}@{outpost['region']}"
    problem = outpost["problem"]
    unsent = (
        f"; {counted(outpost['unsent_refs'], 'ref')} not home" if outpost["unsent_refs"] else ""
    )
    found = _conflicts(outpost, name)
    if not outpost["reachable"]:
        found.append(_unreachable(outpost, name, state))
    elif received(outpost["code"], problem) is Reason.HOME_UNREACHABLE:
        waits = "" if state == "active" else f", so it stays in the state {state}"
        fix = "restore the link between the regions, or start the nodes of the home region"
        found.append(
            _check("problem" if waits else "note", f"{name} cannot reach home{waits}{unsent}", fix)
        )
    elif problem:
        failing_s = outpost["problem_seconds"]
        detail = f"{name} has not been reconciled for {failing_s:.0f} s: {problem}{unsent}"
        fix = (
            f"remove that cause on the nodes of {outpost['region']}; "
            "they log it as 'outpost not reconciled', and try again"
        )
        found.append(
            _check("problem", detail, fix) if failing_s >= FAILING_S else _check("note", detail)
        )
    elif outpost["unsent_seconds"] >= FAILING_S:
        found.append(
            _check(
                "note",
                f"{name} is catching up{unsent}, the oldest for {outpost['unsent_seconds']:.0f} s",
            )
        )
    return found


def _unreachable(outpost: OutpostInfo, name: str, state: str) -> Check:
    if state == "active":
        return _check("note", f"no voter of {name} answers; it may have pushes that are not home")
    region = outpost["region"]
    detail = (
        f"the {'start' if state == 'starting' else 'removal'} of {name} waits for its voters, "
        "and none of them answers"
    )
    abandon = f"gitquorum repo edit {quote(outpost['id'])} --no-outpost {region} --accept-loss"
    fix = (
        f"bring back the nodes of {region}; if they are lost for good, "
        f"give up the pushes that are not home: {abandon}"
    )
    return _check("problem", detail, fix)


def _conflicts(outpost: OutpostInfo, name: str) -> list[Check]:
    """Reports conflicts. Under the ``manual`` policy, a conflict blocks pushes to its branch on the
    outpost until a merge."""
    if not outpost["conflicts"]:
        return []
    held = outpost["policy"] == "manual"
    detail = f"{name} has {counted(outpost['conflicts'], 'conflict')}"
    if held:
        detail += ", which the policy manual leaves to a person"
    fix = (
        "merge in a clone, with the commands from: "
        f"gitquorum repo conflicts {quote(outpost['repo_id'])}"
    )
    return [_check("problem" if held else "note", detail, fix)]
