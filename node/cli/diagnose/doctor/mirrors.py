"""Checks that the push mirrors work."""

from node.cli.client.errors import CommandError
from node.cli.client.hooks import listed_mirrors
from node.cli.client.rest import NodeSilent
from node.cli.diagnose.doctor.statuses import Statuses, ready_url
from node.service.checks.check import Check
from node.service.checks.mirrors import CHECK, LIST_COMMAND, of_mirrors


def mirrors_run(statuses: Statuses) -> list[Check]:
    """Asks a node for the state of all mirrors."""
    url = ready_url(statuses, reporting="has_mirrors")  # only a cluster admin gets this field
    if not url:
        return []
    try:
        mirrors = list(listed_mirrors(url))
    except (NodeSilent, CommandError) as error:
        return [Check(CHECK, "note", f"their state is unknown: {error}", f"run: {LIST_COMMAND}")]

    return of_mirrors(mirrors)
