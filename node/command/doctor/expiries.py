"""Reports the tokens and keys that are in use and expire soon.
Each node knows only the uses that it has served, so all are asked."""

from node.answers.expiries import ExpiringCredential, ExpiringCredentials
from node.checks.check import Check, listed
from node.client.errors import CommandError, Exit
from node.client.rest import NodeSilent, at_once, get
from node.command.doctor.statuses import NODES_AT_ONCE, Statuses
from node.command.local.home import ClusterNode

CHECK = "expiry"
SHOWN = 10


def expiring_credentials(statuses: Statuses, *, every: bool) -> list[Check]:
    # Only cluster admins see a node's ID in its report.
    nodes = [
        node
        for node, status in statuses.items()
        if status["ready"] and "node_id" in (status["health"] or {})
    ]
    answers = dict(zip(nodes, at_once(_expiring_at, nodes, NODES_AT_ONCE), strict=True))
    by_name = {each["name"]: each for answer in answers.values() for each in answer or ()}
    expiring = sorted(by_name.values(), key=_urgency)
    found = [_check(each) for each in expiring[: None if every else SHOWN]]
    more = len(expiring) - len(found)
    if more:
        detail = f"{len(expiring):,} tokens and keys expire soon, and only {SHOWN} are shown"
        found.append(Check(CHECK, "note", detail, "gitquorum doctor --all"))
    silent = [node.id for node, answer in answers.items() if answer is None]
    if silent:
        detail = f"{listed(silent)} could not tell which tokens and keys expire soon"
        found.append(Check(CHECK, "note", detail, "run gitquorum doctor again"))
    return found


def _expiring_at(node: ClusterNode) -> list[ExpiringCredential] | None:
    try:
        return get(node.url, "/-/expiring").require("", ExpiringCredentials)["credentials"]
    except NodeSilent:
        return None
    except CommandError as error:
        return [] if error.code is Exit.NOT_FOUND else None  # nodes before 0.8.0 lack the route


def _urgency(credential: ExpiringCredential) -> tuple[bool, str, str]:
    return not credential["last_admin"], credential["ends"], credential["name"]


def _check(credential: ExpiringCredential) -> Check:
    """The finding has no ``commands``, because somebody must receive the new secret."""
    detail = f"the {credential['kind']} {credential['name']} ends on {credential['ends']}, and "
    if credential["last_admin"]:
        detail += "no cluster admin has one that lasts longer"
    else:
        detail += "is in use"
    if credential["kind"] == "key":
        fix = "get its public key, and extend it"
    else:
        fix = "replace it, and give its users the new one within a day"
    return Check(CHECK, "note", detail, f"{fix}: {credential['renewal']}")
