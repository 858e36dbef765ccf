"""Generates ``prometheus.yml``, which points Prometheus at the nodes, the rules and Alertmanager.

The rules need the labels ``cluster`` and ``node`` on every node. The ``cluster`` label stops a
healthy cluster from hiding a dead cluster. The ``node`` label lets the rules join the ``up`` metric
with metrics that have a ``peer`` label.
"""

import json
from collections.abc import Mapping, Sequence


def prometheus_yml(
    cluster: str, nodes: Mapping[str, str], alertmanager: str, brokers: Sequence[str] = ()
) -> str:
    """``nodes`` maps node IDs to addresses. All addresses are ``HOST:PORT``.
    Values are quoted as JSON, which is valid YAML."""
    lines = [
        (
            "# Made by gitquorum, which makes it again if it is removed. Yours to edit; "
            "see: gitquorum manual run/monitoring"
        ),
        "global:",
        "  scrape_interval: 15s",
        "rule_files: [rules.yml]",
        "alerting:",
        "  alertmanagers:",
        "    - static_configs:",
        f"        - targets: {json.dumps([alertmanager])}",
        "scrape_configs:",
        *_job("gitquorum"),
    ]
    for node, address in nodes.items():
        lines += _targets([address], cluster=cluster, node=node)
    if brokers:
        lines += [*_job("rabbitmq"), *_targets(brokers, cluster=cluster)]
    return "\n".join(lines) + "\n"


def _job(name: str) -> list[str]:
    return [f"  - job_name: {name}", "    static_configs:"]


def _targets(addresses: Sequence[str], **labels: str) -> list[str]:
    return [
        f"      - targets: {json.dumps(list(addresses))}",
        f"        labels: {json.dumps(labels)}",
    ]
