"""Checks that all nodes allow the same targets for push mirrors, and that the mirrors work."""

from node.cli.client.errors import CommandError
from node.cli.client.hooks import listed_mirrors
from node.cli.client.rest import NodeSilent
from node.cli.diagnose.doctor.statuses import Statuses
from node.service.checks.check import Check, NodeStatus, by_answer
from node.service.checks.mirrors import CHECK, LIST_COMMAND, of_mirrors


def same_targets(statuses: Statuses) -> list[Check]:
    targets = by_answer(statuses, "mirror_targets")
    if len(targets) < 2:
        return []
    differing = (f"{nodes}: {' '.join(each) or 'none'}" for each, nodes in targets.items())
    fix = "set the same targets in each node.toml, and restart the nodes"
    return [Check("mirror_targets", "problem", "; ".join(differing), fix)]


def mirrors_run(statuses: Statuses) -> list[Check]:
    """Asks a node for the state of all mirrors."""
    urls = (node.url for node, state in statuses.items() if state["ready"] and _has_mirrors(state))
    url = next(urls, "")
    if not url:
        return []
    try:
        mirrors = list(listed_mirrors(url))
    except (NodeSilent, CommandError) as error:
        return [Check(CHECK, "note", f"their state is unknown: {error}", f"run: {LIST_COMMAND}")]

    return of_mirrors(mirrors)


def _has_mirrors(state: NodeStatus) -> bool:
    """Only a cluster admin gets this field."""
    health = state["health"]
    return bool(health and health.get("has_mirrors"))
