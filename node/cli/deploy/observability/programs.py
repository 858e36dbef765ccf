"""Generates files for Prometheus, Alertmanager and Grafana when they are run without
``compose.yaml``.

They go in the folder of a local cluster, or in one node's folder if the cluster spans several
machines.
"""

from urllib.parse import urlsplit

from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.cli.deploy.observability.files import Folder
from node.cli.deploy.observability.receiver import Receiver
from node.cli.deploy.observability.scrape import prometheus_yml
from node.common.text.files import read_toml
from node.common.text.hosts import url_host

ALERTMANAGER = "alertmanager.yml"
NAMES = ("prometheus.yml", "rules.yml", ALERTMANAGER, "dashboard.json")


def init_observability(
    home: Home, receiver: Receiver | None, reporter: Reporter
) -> dict[str, list[str]]:
    """``gitquorum init --observability``: makes all files that are missing. Prints and returns
    their names.

    Raises:
        CommandError: FAILED if a node has no port for metrics.
    """
    cluster = home.load()
    silent = [node for node in cluster.nodes if not _metrics_port(home, node)]
    if silent:
        config = home.config if silent[0].address else silent[0].config
        host = ', and metrics_host = "::",' if silent[0].address else ""
        raise CommandError(
            f"{config} has no metrics_port; set it{host} on every node, restart the nodes, "
            "and try again"
        )
    folder = for_prometheus(home, cluster)
    folder.copy({"dashboard.json": "dashboard.json"})
    folder.add_alertmanager(ALERTMANAGER, receiver)
    made = [path.name for path in folder.made]
    if made:
        reporter.progress(f"made {', '.join(made)} in {home.folder}")
    else:
        reporter.progress("nothing is missing; nothing was changed")
    for note in folder.notes:
        reporter.progress(note)
    reporter.progress(
        "next: start Prometheus and Alertmanager with these files; "
        "see: gitquorum manual run/monitoring"
    )
    return {"made": made}


def for_prometheus(home: Home, cluster: Cluster) -> Folder:
    """Creates ``prometheus.yml`` and ``rules.yml`` if they are missing, provided that every node
    has a metrics port."""
    folder = Folder(home.folder)
    if all(_metrics_port(home, node) for node in cluster.nodes):
        folder.add("prometheus.yml", prometheus_text(home, cluster))
        folder.copy({"rules.yml": "rules.yml"})
    return folder


def prometheus_text(home: Home, cluster: Cluster) -> str:
    targets = {
        node.id: url_host(urlsplit(node.url).hostname or "", _metrics_port(home, node))
        for node in cluster.nodes
    }
    return prometheus_yml(cluster.name, targets, "127.0.0.1:9093")


def _metrics_port(home: Home, node: ClusterNode) -> int | None:
    """Returns a node's metrics port.
    Nodes on other machines are assumed to use the same port as this folder's node."""
    config = home.config if node.address else node.config
    try:
        port: int | None = read_toml(config).get("metrics_port")
    except (OSError, ValueError) as error:
        raise CommandError(f"{config} cannot be used: {error}; correct the file") from error
    return port
