"""Finds repositories left incomplete by a restore or an import. Clients cannot fetch them.

Each node names those among its own copies, from an index. A copy may be behind, so each name is
then confirmed.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice

from node.cli.client.errors import CommandError
from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import NodeSilent, at_once, get, get_pages
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.statuses import NODES_AT_ONCE, Statuses
from node.common.answers.repositories import IncompletePage, Repository
from node.protocol.levels import HIGHEST
from node.service.checks.check import Check, NodeStatus, listed

CHECK = "incomplete"
REPOSITORIES_SHOWN = 50


def repositories_complete(statuses: Statuses, *, every: bool = False) -> list[Check]:
    """Reports incomplete repositories as notes, since the restore or import may still be running.
    Runs only if all nodes are ready."""
    if not statuses or not all(state["ready"] for state in statuses.values()):
        return []
    # Only cluster admins see a node's ID in its report.
    nodes = [node for node, state in statuses.items() if "node_id" in (state["health"] or {})]
    shown_max = None if every else REPOSITORIES_SHOWN
    answers = at_once(partial(_named_by, shown_max), nodes, NODES_AT_ONCE)
    names = sorted({name for answer in answers for name in answer or ()})
    shown = names[:shown_max]

    commands = at_once(partial(_unfinished_command, next(iter(statuses)).url), shown)
    found = [
        _incomplete(name, command) for name, command in zip(shown, commands, strict=True) if command
    ]
    if len(shown) < len(names):
        detail = "more repositories are half restored or half imported"
        found.append(Check(CHECK, "note", detail, "gitquorum doctor --all"))
    silent = [node.id for node, answer in zip(nodes, answers, strict=True) if answer is None]
    older = [node.id for node in nodes if node.id in silent and _is_older(statuses[node])]
    if older:
        detail = f"the release on {listed(older)} cannot list half restored or half imported copies"
        fix = "upgrade all nodes; see: gitquorum manual run/upgrading"
        found.append(Check(CHECK, "note", detail, fix))
    silent = [node for node in silent if node not in older]
    if None in commands:
        silent = silent or [next(iter(statuses)).id]
    if silent:
        detail = f"{listed(silent)} could not tell what is half restored or half imported"
        found.append(Check(CHECK, "note", detail, "run gitquorum doctor again"))
    return found


def _is_older(state: NodeStatus) -> bool:
    health = state["health"]
    return health is not None and health.get("supported_level", HIGHEST) < HIGHEST


def _named_by(shown_max: int | None, node: ClusterNode) -> list[str] | None:
    """Returns one name more than can be shown, or ``None`` if the node does not answer."""
    with suppress(NodeSilent, CommandError):
        return list(islice(_each_at(node.url), shown_max and shown_max + 1))
    return None


def _each_at(url: str) -> Iterator[str]:
    for page in get_pages(url, "/-/incomplete", "", IncompletePage):
        yield from page["repositories"]


def _unfinished_command(url: str, name: str) -> str | None:
    """Returns the command that left the repository incomplete, if any.
    Returns ``None`` if the node does not answer."""
    with suppress(NodeSilent):
        answer = get(url, path_of(repository_name(name)))
        if answer.ok or answer.status == 404:
            return answer.body_as(Repository).get("unfinished", "")
    return None


def _incomplete(name: str, command: str) -> Check:
    fix = (
        "unless it is still running, run it again with the same arguments; or give up with: "
        f"gitquorum repo delete {name}; to keep what has arrived, "
        "see: gitquorum manual run/backup#large-repositories"
    )
    return Check(CHECK, "note", f"{name} cannot be cloned until '{command}' has finished", fix)
