"""Starts the parts of a local cluster that are down, and waits until every node can write.

The broker starts first, so that the nodes' first connection succeeds. The ports of *all* missing
nodes are checked before any node starts, so that a port conflict cannot leave the cluster half
started. The link between the regions starts after the broker, and is restored if it was cut.
"""

import time

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.deploy.local import brokers, grow, link, processes, shared_keys, sockets
from node.cli.deploy.local.home import SSH_ABOVE, Cluster, ClusterNode, Home
from node.cli.deploy.running.waiting import WRITE_PROBE, why_not_ready
from node.common.answers.members import ListedNodes
from node.common.text.files import read_toml
from node.common.text.wording import counted

READY_TIMEOUT_S = 60.0
TIMEOUTS_MAX = 5
"""While the nodes make progress, as they do on slow disks, a wait may last this many timeouts."""
POLL_S = 0.1
NODES_AT_ONCE = 6
"""Above this number of nodes, the timeout and the polling interval are scaled up, because all nodes
share one machine."""


def is_all_up(home: Home, cluster: Cluster, wanted: str | None, image: str) -> bool:
    """Whether everything is running and ready.

    Raises:
        CommandError: USAGE if the cluster is running with a broker other than the one requested.
    """
    running = [processes.running(node) is not None for node in cluster.nodes]
    if any(running) and wanted not in (None, "auto", cluster.broker.wanted, cluster.broker.kind):
        raise CommandError(
            f"the cluster runs with {cluster.broker.title}; to change its broker: gitquorum down, "
            f"then gitquorum up --broker {wanted}",
            Exit.USAGE,
        )
    return (
        all(running)
        and not any(map(grow.is_new, cluster.nodes))
        and brokers.broker_of(home, cluster, image).running()
        and link.is_up(home, cluster)
        and all(reason is None for reason in at_once(why_not_ready, cluster.nodes))
    )


def start_missing(
    home: Home,
    cluster: Cluster,
    wanted: str | None,
    image: str,
    reporter: Reporter,
    ready_timeout_s: float,
) -> tuple[Cluster, list[str]]:
    """Starts the missing parts. Returns the updated cluster and the parts that were started."""
    started = []
    ready_timeout_s *= _slowdown(cluster.nodes)
    missing = [node for node in cluster.nodes if processes.running(node) is None]
    check_ports(missing)
    # A cluster from an older version may lack some keys.
    shared_keys.complete(node.folder for node in cluster.nodes)

    broker = brokers.broker_of(home, cluster, image)
    if len(missing) < len(cluster.nodes):
        if not broker.running() and brokers.restart(broker, reporter):
            started.append("broker")
    else:
        before = cluster.broker
        cluster = brokers.choose(home, cluster, wanted or cluster.broker.wanted, reporter, image)
        if broker.ours and before.kind != cluster.broker.kind:
            broker.stop()
        broker = brokers.broker_of(home, cluster, image)
        if broker.ours and broker.running():
            started.append("broker")
    reporter.progress(f"broker: {cluster.broker.title}")
    if link.start(home, cluster):
        started.append("link")

    founding = not any((node.data / ".journal").exists() for node in cluster.nodes)
    new = [node for node in cluster.nodes if grow.is_new(node)]
    for node in missing:
        processes.start(node)
        started.append(node.id)

    began = time.monotonic()
    old = tuple(node for node in cluster.nodes if node not in new)
    if new and old:
        with reporter.waiting(f"adding {', '.join(node.id for node in new)} …"):
            wait_ready(old, ready_timeout_s)
            wait_ready(tuple(new), ready_timeout_s, "/livez")
            if founding:
                _wait_listed(old, ready_timeout_s)
        grow.admit(home, cluster, new, old[0].url, reporter)

    starting = ", ".join(node.id for node in missing) or "nothing"
    with reporter.waiting(f"starting {starting}, waiting for a write quorum …"):
        wait_ready(cluster.nodes, ready_timeout_s)
        if founding and "replicas" in read_toml(cluster.nodes[0].config):
            _wait_listed(cluster.nodes, ready_timeout_s)
        if cluster.broker.kind != "direct" and broker.running():
            brokers.wait_connected(cluster, reporter)
    waited_s = time.monotonic() - began
    reporter.progress(
        f"{counted(len(cluster.nodes), 'node')} ready to write after {waited_s:.1f} s"
    )
    return cluster, started


def _slowdown(nodes: tuple[ClusterNode, ...]) -> float:
    return max(1.0, len(nodes) / NODES_AT_ONCE)


def _wait_listed(nodes: tuple[ClusterNode, ...], timeout_s: float) -> None:
    """Waits until a new cluster has written its node list and its repository list.
    Writing them requires all nodes."""
    node = nodes[0]
    began_at = time.monotonic()
    while _is_founding(node):
        waited_s = time.monotonic() - began_at
        at_limit = waited_s >= TIMEOUTS_MAX * timeout_s
        if waited_s >= timeout_s and (at_limit or not all(map(processes.running, nodes))):
            raise CommandError(
                f"the nodes have not finished founding the cluster; see {node.log}",
                Exit.UNAVAILABLE,
            )
        time.sleep(POLL_S * _slowdown(nodes))


def _is_founding(node: ClusterNode) -> bool:
    """Whether the new cluster is still writing its node and repository lists.
    Also true if the node is too busy to answer."""
    try:
        listed = get(node.url, "/-/nodes").body_as(ListedNodes)
    except NodeSilent:
        if processes.running(node) is None:
            raise
        return True
    return listed.get("version") == 0 or listed.get("settled") is False


def check_ports(nodes: list[ClusterNode], or_else: str = "") -> None:
    """Raises ``CommandError`` if a port is in use. The error names the process. Call this before
    creating files or processes.

    ``or_else`` tells the user how to choose other ports. Omit it if the cluster has repositories,
    as its ports are then fixed.
    """
    for node in nodes:
        for port in _ports(node):
            if not sockets.is_free(port):
                way_out = f"; or use other ports: {or_else}" if or_else else ""
                raise CommandError(f"{node.id} cannot start: {sockets.who_holds(port)}{way_out}")


def _ports(node: ClusterNode) -> list[int]:
    """Returns a node's ports, including any custom metrics and SSH ports.
    An invalid configuration is reported at startup."""
    try:
        settings = read_toml(node.config)
        others = [settings.get("metrics_port"), settings.get("ssh_port")]
    except OSError, ValueError:
        others = [node.metrics_port, node.port + SSH_ABOVE]
    return [node.port, *(port for port in others if isinstance(port, int) and 0 < port < 65_536)]


def wait_ready(nodes: tuple[ClusterNode, ...], timeout_s: float, probe: str = WRITE_PROBE) -> None:
    """Waits until all of ``nodes`` pass the probe. The timeout starts again when a node passes, or
    gives a new reason.

    Raises:
        CommandError: FAILED with the last log line of a node that exited; UNAVAILABLE if it takes
            too long.
    """
    began_at = news_at = time.monotonic()
    waiting = {node.id: node for node in nodes}
    seen = set[tuple[str, str | None]]()
    reasons: dict[str, str] = {}
    while waiting:
        asked = list(waiting.values())
        answers = at_once(lambda node: why_not_ready(node, probe), asked)
        for node, reason in zip(asked, answers, strict=True):
            if (node.id, reason) not in seen:
                seen.add((node.id, reason))
                news_at = time.monotonic()
            if reason is None:
                del waiting[node.id]
                continue
            reasons[node.id] = reason
            if processes.running(node) is None:
                raise CommandError(f"{node.id} exited: {_log_tail(node)} (log: {node.log})")
        if not waiting:
            return

        now = time.monotonic()
        deadline_at = min(news_at + timeout_s, began_at + TIMEOUTS_MAX * timeout_s)
        if now >= deadline_at:
            told = "; ".join(f"{name}: {reasons[name]}" for name in waiting)
            raise CommandError(
                f"not ready after {now - began_at:.0f} s: {told}; see: gitquorum status",
                Exit.UNAVAILABLE,
            )
        time.sleep(POLL_S * _slowdown(nodes))


def _log_tail(node: ClusterNode) -> str:
    lines = [line.strip() for line in processes.last_lines(node.log) if line.strip()]
    return lines[-1][:600] if lines else "no output"
