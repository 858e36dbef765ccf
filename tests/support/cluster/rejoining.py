"""Observes a real node while it rejoins its cluster."""

from pathlib import Path
from typing import Any

from node.cli.client.rest import NodeSilent, get
from tests.support.cluster.harness import Cluster
from tests.support.waiting import wait

REJOIN_S = 60.0


def data(cluster: Cluster, node: int) -> Path:
    return cluster.home / f"node-{node}" / "data"


def health(url: str) -> dict[str, Any]:
    try:
        answer = get(url, "/health", 15.0)
    except NodeSilent:
        return {"standing": "silent"}
    return dict(answer.body)


def standing(cluster: Cluster, node: int) -> str:
    return str(health(cluster.url(node))["standing"])


def incarnation(cluster: Cluster, node: int) -> int:
    def said() -> dict[str, Any] | None:
        found = health(cluster.url(node))
        return found if "incarnation" in found else None

    return int(wait(said, REJOIN_S, f"node-{node} answers")["incarnation"])


def whole(cluster: Cluster, name: str) -> None:
    wait(cluster.ready, REJOIN_S, "the cluster is ready again")
    cluster.agree(name, 1, 2, 3)
