"""Checks for outposts that fail to send their pushes home, or are stuck while starting or being
removed.

An outpost that has lost its majority is reported by the recovery check, along with the commands
that accept the loss.
"""

from contextlib import suppress

from node.cli.client.errors import CommandError
from node.cli.client.outposts import listed
from node.cli.client.rest import NodeSilent, at_once
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.answers.outposts import OutpostInfo
from node.common.text.wording import counted
from node.service.checks.check import Check
from node.service.checks.outposts import of_outpost

_STATES = ("starting", "active", "removing")


def outposts_reconciled(statuses: Statuses) -> list[Check]:
    """Queries every node for its outposts.
    Heartbeats report only some outposts, and a cut-off region has an outdated list."""
    serving = [node for node, state in statuses.items() if state["serving"]]
    regions = {node: (statuses[node]["health"] or {}).get("region") for node in serving}
    views: dict[str, dict[ClusterNode, OutpostInfo]] = {}
    answers = at_once(_listed, serving)
    for node, outposts in zip(serving, answers, strict=True):
        for outpost in outposts:
            views.setdefault(outpost["id"], {})[node] = outpost

    found = []
    for _, seen in sorted(views.items()):
        # Prefer reports from the outpost's own region, because they are the newest. If there are
        # none, use the other reports.
        in_region = [node for node, view in seen.items() if regions[node] == view["region"]]
        nodes = in_region or list(seen)
        outpost = max((seen[node] for node in nodes), key=_weight)
        state = max((view["state"] for view in seen.values()), key=_STATES.index)
        found += of_outpost(outpost, state)
    if views and not found:
        return [
            Check("outposts", "ok", f"{counted(len(views), 'outpost')}, with nothing to report")
        ]
    return found


def _listed(node: ClusterNode) -> list[OutpostInfo]:
    """Fetches the node's outposts, which only cluster admins may list.
    Other checks report a node that does not answer."""
    with suppress(NodeSilent, CommandError):
        return listed(node.url, "/-/outposts", "the outposts cannot be listed")
    return []


def _weight(view: OutpostInfo) -> tuple[int, ...]:
    """Ranks the nodes' reports about an outpost.
    Reports with problems rank higher, so an outdated report cannot hide them."""
    return view["reachable"], bool(view["problem"]), view["unsent_refs"], view["conflicts"]
