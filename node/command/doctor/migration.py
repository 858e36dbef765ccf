"""Checks for clusters that were upgraded from a release without accounts."""

from node.command.doctor.check import Check, Statuses, by_answer


def open_to_network(statuses: Statuses) -> list[Check]:
    fix = 'set access = "tokens" in each node.toml, restart the nodes, and run: gitquorum user add NAME --admin'
    return [
        Check("access", "note", f"anyone who can reach {nodes} can read, change and delete every repository", fix)
        for is_open, nodes in by_answer(statuses, "open_to_network").items()
        if is_open
    ]
