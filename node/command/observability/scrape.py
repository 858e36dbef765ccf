"""Generates ``prometheus.yml``, which points Prometheus at the nodes, the rules and Alertmanager.

Every node gets the labels ``cluster`` and ``node``. The rules need both. Without ``cluster``, a healthy cluster would hide a
dead one. Without ``node``, the metric ``up`` could not be joined on the label ``peer``.
"""

import json
from collections.abc import Mapping, Sequence


def prometheus_yml(cluster: str, nodes: Mapping[str, str], alertmanager: str, brokers: Sequence[str] = ()) -> str:
    """``nodes`` maps ids to addresses. All addresses are ``HOST:PORT``. Values are written as JSON, which is valid YAML."""
    lines = [
        "# Made by gitquorum, which makes it again if it is removed. Yours to edit; see docs/monitoring.md.",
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
    return [f"      - targets: {json.dumps(list(addresses))}", f"        labels: {json.dumps(labels)}"]
