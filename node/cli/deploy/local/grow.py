"""Adds nodes to a local cluster's folder, and removes them from it.

A new node is recorded in ``cluster.json`` before it starts. This lets ``down`` find the node's
process, and lets the next ``up`` finish adding the node after an interruption. If a killed run
leaves a partial node folder, the next run recreates it.
"""

import shutil
import stat
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from node.cli.client import nodes
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy.local import brokers, git_credentials, processes, regions, shared_keys
from node.cli.deploy.local.home import METRICS_ABOVE, SSH_ABOVE, Cluster, ClusterNode, Home
from node.cli.deploy.local.init import NODES_MAX, make_files, port_offset
from node.cli.deploy.local.settings_file import settings_toml
from node.cli.deploy.observability.programs import prometheus_text
from node.common.answers.members import ListedNode
from node.common.text.files import read_toml
from node.storage.files import write_private_text
from node.storage.node_list import load_nodes

STOP_S = 30.0
NODES_PER_TRY = 5
RETRY_S = 5.0
MADE_BY = "gitquorum up"


def new_nodes(home: Home, cluster: Cluster, total: int) -> list[ClusterNode]:
    """Picks IDs and ports for new nodes, skipping the names of removed ones.
    Raises ``CommandError`` (USAGE)."""
    listed = [
        name
        for node in cluster.nodes
        if (known := load_nodes(node.data, node.key))
        for name in known.nodes
    ]
    used = {*listed, *(node.id for node in cluster.nodes)}
    base_port = cluster.nodes[0].port - port_offset(int(cluster.nodes[0].id.removeprefix("node-")))
    ports = {
        f"node-{number}": base_port + port_offset(number) for number in range(1, 2 * SSH_ABOVE + 1)
    }
    places = [
        home.local_node(name, port)
        for name, port in ports.items()
        if port + METRICS_ABOVE <= 65_535
    ]
    unused = [place for place in places if place.id not in used and _is_unused(place)]
    free = unused[: NODES_MAX - len(cluster.nodes)]
    most = len(cluster.nodes) + len(free)
    if total > most:
        raise CommandError(
            f"this local cluster can grow to at most {most} nodes, not {total}", Exit.USAGE
        )
    return free[: total - len(cluster.nodes)]


def _is_unused(place: ClusterNode) -> bool:
    """Whether the node's folder is missing, or contains only the files written by ``prepare``."""
    made = {place.config.name, place.key.name, place.data.name, *shared_keys.FILES}
    if place.folder.is_symlink() or place.folder.is_mount():
        return False
    if any(path.name.removesuffix(".new") not in made for path in place.folder.rglob("*")):
        return False
    return not place.config.exists() or place.config.read_bytes().startswith(
        f"# Made by {MADE_BY}.".encode()
    )


def prepare(home: Home, cluster: Cluster, places: list[ClusterNode], image: str) -> Cluster:
    """Creates the folders of new nodes, copying the first node's settings.
    The cluster must be running."""
    first = cluster.nodes[0]
    members = [_member(each) for each in nodes.survey(first.url)["nodes"]]
    for place in places:
        if place.folder.exists():
            shutil.rmtree(place.folder)
        settings = settings_like(first, place)
        settings["port"] = place.port
        member = {"id": place.id, "url": place.url, "public_keys": [make_files(place)]}
        settings["members"] = [*members, member]
        write_private_text(place.config, settings_toml(settings, MADE_BY))
    grown = replace(cluster, nodes=(*cluster.nodes, *places))
    added = replace(cluster, nodes=tuple(places))
    shared_keys.complete(node.folder for node in grown.nodes)
    brokers.configure(home, added, cluster.broker)
    brokers.broker_of(home, grown, image).stop_for_new_users()
    token = git_credentials.secrets(home)[0]
    if token:
        git_credentials.store(home, added, token)
    _save(home, cluster, grown)
    return grown


def settings_like(model: ClusterNode, node: ClusterNode) -> dict[str, Any]:
    """Returns the settings of ``model``, adapted for another node that joins its cluster."""
    settings = read_toml(model.config)
    for name in ("public_url", "public_ssh", "fault_points"):
        settings.pop(name, None)
    for name in settings.keys() & {"pre_receive", "hook_key", "ssh_host_keys"}:
        settings[name] = str(model.folder / settings[name])
    ports = {
        "port": node.port,
        "ssh_port": node.port + SSH_ABOVE,
        "metrics_port": node.metrics_port,
    }
    settings |= {name: port for name, port in ports.items() if name in settings}
    return settings | {
        "node_id": node.id,
        "data_dir": node.data.name,
        "private_key": node.key.name,
        "existing_cluster": True,
    }


def is_new(node: ClusterNode) -> bool:
    """Whether the node may still have to join.
    A node list at version 0 is ignored, as 0.3.0 just copied ``members`` to it."""
    try:
        if not read_toml(node.config).get("existing_cluster"):
            return False
        known = load_nodes(node.data, node.key)
        return (
            known is None
            or not known.version
            or node.id not in known.having("active", "draining", "gone", "removed")
        )
    except OSError, ValueError:  # the node reports the error when it starts
        return False


def admit(
    home: Home, cluster: Cluster, new: list[ClusterNode], url: str, reporter: Reporter
) -> None:
    """Asks the node at ``url`` to add the running nodes to the cluster.
    If the cluster refuses, their folders are deleted."""
    known = {each["node_id"] for each in nodes.survey(url)["nodes"]}
    unlisted = [node for node in new if node.id not in known]
    if unlisted and cluster.regions:
        nodes.set_placement(url, {"home": cluster.regions[0]})
    for done, node in enumerate(unlisted):
        configured = read_toml(node.config)["members"]
        keys = next(each["public_keys"] for each in configured if each["id"] == node.id)
        body = {"node_id": node.id, "url": node.url, "public_key": keys[0]}
        # Nodes in the first region learn other regions' addresses only from the node list.
        if node.region:
            body |= {
                "url": regions.url_from(cluster, cluster.regions[0], node),
                "region": node.region,
                "new_region": True,
            }
        try:
            _retried(cluster, partial(nodes.add, url, body))
        except CommandError as error:
            if error.code is Exit.FAILED:
                refused = [each for each in unlisted[done:] if is_new(each)]
                _drop(home, cluster, refused)
                for each in refused:
                    shutil.rmtree(each.folder)
            raise
    _retried(cluster, partial(nodes.wait_active, url, [node.id for node in new], reporter))
    if unlisted and not cluster.regions:
        reporter.progress(
            "repositories move in the background; follow them with: gitquorum node list --watch"
        )


def _retried(cluster: Cluster, step: Callable[[], object]) -> None:
    """Runs an idempotent step, with retries if the cluster is large. All nodes share one machine,
    so a new node may be too slow to answer in time."""
    for _ in range(len(cluster.nodes) // NODES_PER_TRY - 1):
        with suppress(CommandError):
            step()
            return
        time.sleep(RETRY_S)
    step()


def forget(home: Home, name: str, reporter: Reporter) -> None:
    """Stops a node that was removed from the node list. The node's folder is kept."""
    with home.locked():
        cluster = home.load()
        removed = [node for node in cluster.nodes if node.id == name]
        if removed:
            _drop(home, cluster, removed)
            reporter.progress(f"stopped {name}; you may delete {removed[0].folder}")


def _member(listed: ListedNode) -> dict[str, Any]:
    return {"id": listed["node_id"], "url": listed["url"], "public_keys": listed["public_keys"]}


def _drop(home: Home, cluster: Cluster, dropped: list[ClusterNode]) -> None:
    processes.stop(dropped, STOP_S)
    _save(
        home,
        cluster,
        replace(cluster, nodes=tuple(node for node in cluster.nodes if node not in dropped)),
    )


def _save(home: Home, before: Cluster, after: Cluster) -> None:
    """Saves the cluster, and updates Prometheus's targets unless the user has edited them."""
    path = home.folder / "prometheus.yml"
    with suppress(OSError, CommandError):
        if path.read_text() == prometheus_text(home, before):
            write_private_text(
                path, prometheus_text(home, after), stat.S_IMODE(path.stat().st_mode)
            )
    home.save(after)
