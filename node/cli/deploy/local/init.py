"""Creates a local cluster's folder, with a key and a data directory per node. Every configuration
lists all public keys.

Existing files are overwritten only if ``force`` is set. That option deletes the cluster's old keys
and data, including all repositories.
"""

import re
import shutil
from collections.abc import Mapping
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.home import (
    METRICS_ABOVE,
    SSH_ABOVE,
    BrokerChoice,
    Cluster,
    ClusterNode,
    Home,
)
from node.cli.deploy.local.regions import ACCESS_MAX_AGE_S, url_from
from node.cli.deploy.local.settings_file import NEW_CLUSTER, settings_toml
from node.common.crypto.keys import write_private
from node.storage.files import write_private_text

NODES_MAX = 30
"""The most nodes that ``up`` or ``init`` creates.
In a local cluster, each node is a process on this machine."""

PORT = 3001

OTHER_REGION = {"existing_cluster": True, "access_max_age_s": ACCESS_MAX_AGE_S}
"""The settings of a node outside the home region."""
COMMENTS = {
    "access_max_age_s": "while this region is cut off, the node keeps its permissions for a day",
    "transport": "set by gitquorum up, according to the broker that was chosen",
}


def init(
    home: Home,
    *,
    nodes: int = 3,
    base_port: int = PORT,
    name: str = "gitquorum",
    force: bool = False,
    access: str = "tokens",
    regions: Mapping[str, int] | None = None,
) -> Cluster:
    """Creates the folder of a cluster with ``nodes`` nodes. Ports start at ``base_port``. The
    caller holds the folder's lock.

    ``regions`` divides the nodes into regions. The first region founds the cluster, and ``up`` adds
    the other nodes to it.

    Raises:
        CommandError: USAGE if the node count or a port is out of range; FAILED if the files already
            exist.
    """
    check_numbers(nodes, base_port)
    check_name(name)
    located = [region for region, count in (regions or {"": nodes}).items() for _ in range(count)]
    places = tuple(
        home.local_node(f"node-{n}", base_port + port_offset(n), region)
        for n, region in enumerate(located, 1)
    )
    cluster = Cluster(name, places, BrokerChoice(), regions=tuple(regions or ()))
    home.make()
    _make_room(home, force)
    keys = {place.id: make_files(place) for place in places}
    shared_keys.complete(place.folder for place in places)
    for place in places:
        write_private_text(place.config, node_toml(place, cluster, keys, access))
    home.save(cluster)
    return cluster


def check_numbers(nodes: int, base_port: int) -> None:
    """Raises ``CommandError`` (USAGE) if the number of nodes, or one of their ports, is out of
    range."""
    if not 1 <= nodes <= NODES_MAX:
        raise CommandError(
            f"a local cluster must have 1 to {NODES_MAX} nodes, not {nodes}", Exit.USAGE
        )
    if not 1024 <= base_port <= 65_534 - METRICS_ABOVE - port_offset(nodes):
        raise CommandError(
            f"--base-port {base_port} is out of range: all ports, "
            f"including metrics (+{METRICS_ABOVE}), must be 1024 to 65535",
            Exit.USAGE,
        )


def port_offset(number: int) -> int:
    """Returns the offset of ``node-NUMBER``'s port from node-1's port.
    Ports reserved for SSH are skipped."""
    block, index = divmod(number - 1, SSH_ABOVE)
    return 2 * SSH_ABOVE * block + index


def check_name(name: str) -> None:
    """Raises ``CommandError`` if ``name`` is not a valid cluster name."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", name):
        raise CommandError(
            "a cluster's name must be 1 to 64 letters, digits, '.', '_' or '-'", Exit.USAGE
        )


def _make_room(home: Home, force: bool) -> None:
    old = home.node_folders
    if not force and (home.exists or (old and not home.unfinished.exists())):
        raise CommandError(
            f"{home.folder} already has a cluster; start it with: gitquorum up, "
            "or choose another folder with --directory"
        )
    replaces = home.exists or old or home.unfinished.exists()
    home.mark_unfinished()
    for folder in old:
        shutil.rmtree(folder)
    if replaces:
        # This file still lists the old cluster's nodes.
        (home.folder / "prometheus.yml").unlink(missing_ok=True)


def make_files(place: ClusterNode) -> str:
    """Makes the folders and the private key of one node; returns the public key."""
    place.folder.mkdir(mode=0o700)
    place.data.mkdir(mode=0o700)
    return write_private(place.key)


def node_toml(place: ClusterNode, cluster: Cluster, keys: dict[str, str], access: str) -> str:
    """The configuration of one node; paths are relative to the file's folder."""
    joins = place.region != cluster.nodes[0].region
    settings: dict[str, Any] = {
        "node_id": place.id,
        "cluster": cluster.name,
        "host": "127.0.0.1",
        "port": place.port,
        **({"ssh_port": place.port + SSH_ABOVE} if access != "open" else {}),
        "metrics_port": place.metrics_port,
        "data_dir": place.data.name,
        "private_key": place.key.name,
        "access": access,
        **NEW_CLUSTER,
        **(OTHER_REGION if joins else {}),
        "transport": "direct",
    }
    settings["members"] = [
        {
            "id": peer.id,
            "url": url_from(cluster, place.region, peer),
            "public_keys": [keys[peer.id]],
        }
        for peer in cluster.nodes
        if joins or peer.region == place.region
    ]
    remark = "The environment (GITQUORUM_PREPARE_TIMEOUT_S=5 …) overrides this file."
    return settings_toml(settings, "gitquorum init", COMMENTS, remark)
