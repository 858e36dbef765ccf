"""Reports the tokens and keys that are in use and expire soon.
Each node knows only the uses that it has served, so all are asked."""

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.statuses import NODES_AT_ONCE, Statuses
from node.common.answers.expiries import ExpiringCredential, ExpiringCredentials
from node.service.checks.check import Check, listed
from node.service.checks.expiries import CHECK, of_expiring


def expiring_credentials(statuses: Statuses, *, every: bool) -> list[Check]:
    # Only cluster admins see a node's ID in its report.
    nodes = [
        node
        for node, status in statuses.items()
        if status["ready"] and "node_id" in (status["health"] or {})
    ]
    answers = dict(zip(nodes, at_once(_expiring_at, nodes, NODES_AT_ONCE), strict=True))
    by_name = {each["name"]: each for answer in answers.values() for each in answer or ()}
    found = of_expiring(by_name.values(), every=every)
    silent = [node.id for node, answer in answers.items() if answer is None]
    if silent:
        detail = f"{listed(silent)} could not tell which tokens and keys expire soon"
        found.append(Check(CHECK, "note", detail, "run gitquorum doctor again"))
    return found


def _expiring_at(node: ClusterNode) -> list[ExpiringCredential] | None:
    try:
        return get(node.url, "/-/expiring").require("", ExpiringCredentials).get("credentials")
    except NodeSilent, CommandError:
        return None
