"""Checks the nodes' broker connections. Even a running broker may be frozen, be blocked by an alarm, or refuse a password."""

from node.command.doctor.check import Check, Statuses


def broker_connections(statuses: Statuses) -> list[Check]:
    found = []
    for node, state in statuses.items():
        broker = (state["health"] or {}).get("broker") or {}
        if broker.get("state") == "down":
            effect = "; pushes continue over HTTP" if state["ready"] else ""
            said = f"{node.id} cannot use RabbitMQ: {broker['detail']}{effect}"
            found.append(Check("broker connection", "problem", said, "docs/run/troubleshooting.md, The broker is down"))
    return found
