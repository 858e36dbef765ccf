"""Generates one folder per program. The profiles ``observability`` and ``elk`` of ``compose.yaml``
mount these folders.

.gitquorum-compose/observability/
  prometheus/     prometheus.yml, rules.yml
  alertmanager/   alertmanager.yml, with the receiver and its password
  grafana/        admin-password, the dashboard, and the provisioning files for it and for
                  Prometheus
  filebeat/       filebeat.yml, retention.json
"""

import secrets
from collections.abc import Sequence
from pathlib import Path

from node.cli.deploy.observability.files import Folder
from node.cli.deploy.observability.receiver import Receiver
from node.cli.deploy.observability.scrape import prometheus_yml

FOLDER = "observability"
PROFILE = "observability"
ALERTMANAGER = "alertmanager/alertmanager.yml"
METRICS_PORT = 3101
"""The metrics port of every node, on the containers' own network."""
BROKER_METRICS_PORT = 15692
PORTS = {
    "GITQUORUM_GRAFANA_PORT": "3000",
    "GITQUORUM_PROMETHEUS_PORT": "9090",
    "GITQUORUM_ALERTMANAGER_PORT": "9093",
}
"""The port settings for ``.env``."""

_COPIES = {
    "prometheus/rules.yml": "rules.yml",
    "grafana/dashboards/gitquorum.json": "dashboard.json",
    "grafana/provisioning/dashboards/gitquorum.yml": "grafana-dashboards.yml",
    "grafana/provisioning/datasources/prometheus.yml": "grafana-datasource.yml",
    "filebeat/filebeat.yml": "filebeat.yml",
    "filebeat/retention.json": "retention.json",
}


def complete(
    parent: Path,
    cluster: str,
    nodes: Sequence[str],
    brokers: Sequence[str],
    receiver: Receiver | None,
) -> Folder:
    """Creates the missing files. ``nodes`` and ``brokers`` are host names."""
    folder = Folder(parent / FOLDER, shared=True)
    targets = {node: f"{node}:{METRICS_PORT}" for node in nodes}
    of_brokers = [f"{broker}:{BROKER_METRICS_PORT}" for broker in brokers]
    folder.add(
        "prometheus/prometheus.yml",
        prometheus_yml(cluster, targets, "alertmanager:9093", of_brokers),
    )
    folder.add("grafana/admin-password", secrets.token_hex(16))
    folder.copy(_COPIES)
    folder.add_alertmanager(ALERTMANAGER, receiver)
    return folder
