"""Checks that all nodes have the same shared keys, and reports a rotation that is not finished."""

from shlex import quote

from node.cli.client.errors import CommandError
from node.cli.deploy.local.home import Home
from node.cli.deploy.rotation.holders import survey
from node.cli.deploy.rotation.progress import TITLES, KeyState
from node.common.crypto.shared_keys import KINDS
from node.service.checks.check import Check


def shared_keys(home: Home) -> list[Check]:
    """Compares the shared keys, which requires a node's private key.
    Other checks report silent or misconfigured nodes."""
    try:
        holders = survey(home).holders
    except CommandError, ValueError, OSError:
        return []
    return [check for kind in KINDS if (check := _check(KeyState.of(kind, holders)))]


def _check(progress: KeyState) -> Check | None:
    title = TITLES[progress.kind]
    command = f"gitquorum {progress.kind} rotate"
    if not progress.keys or not (
        progress.rotating or any(each.in_use for each in progress.holdings.values())
    ):
        return None
    damaged = any(each.damage for each in progress.holdings.values())
    if progress.conflict or damaged or (progress.lacking and not progress.rotating):
        return _disagreement(progress, command)
    if not progress.rotating:
        return None
    if progress.lacking:
        detail = f"the new {title} is missing on {', '.join(progress.lacking)}"
        return Check("rotation", "problem", detail, "continue the rotation", (command,))
    if progress.finished:
        detail = f"the old {title} is dropped only on {', '.join(progress.finished)}"
        return Check("rotation", "problem", detail, "finish the rotation", (f"{command} --finish",))
    detail = f"the old {title} is still valid beside the new one"
    return Check(
        "rotation", "note", detail, f"when all clients have the new one: {command} --finish"
    )


def _disagreement(progress: KeyState, command: str) -> Check:
    """Suggests the keys used by most nodes.
    Nodes with outdated keys (after downtime or a restore) are usually a minority."""
    detail = f"the nodes disagree about the {TITLES[progress.kind]}: {progress.differences}"
    most, *others = sorted(
        (nodes for keys, nodes in progress.groups.items() if keys), key=len, reverse=True
    )
    if others and len(others[0]) == len(most):
        return Check(
            "rotation",
            "problem",
            detail,
            f"name a node that has the right one: {command} --copy-from NODE",
        )
    fix = (
        f"copy the one that most nodes have; but if {command} --now was interrupted, run that again"
    )
    return Check("rotation", "problem", detail, fix, (f"{command} --copy-from {quote(most[0])}",))
