"""Creates a local cluster's folder, with a key and a data directory per node. Every configuration
lists all public keys.

Existing files are overwritten only if ``force`` is set. That option deletes the cluster's old keys
and data, including all repositories. ``set_transport`` changes only the two broker lines of a
``node.toml``, so it preserves the user's own settings.
"""

import json
import re
import shutil
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from node.client.errors import CommandError, Exit
from node.common.text.files import read_text, read_toml
from node.crypto.keys import write_private
from node.deploy.local import shared_keys
from node.deploy.local.home import (
    METRICS_ABOVE,
    SSH_ABOVE,
    BrokerChoice,
    Cluster,
    ClusterNode,
    Home,
)
from node.deploy.local.regions import ACCESS_MAX_AGE_S, url_from
from node.storage.files import write_private_text

NODES_MAX = 30
"""The most nodes that ``up`` or ``init`` creates.
In a local cluster, each node is a process on this machine."""

PORT = 3001

NEW_CLUSTER = (
    (
        "# Initial values. Change them later with gitquorum node replicas and gitquorum "
        "repo trash --days."
    ),
    "replicas = 3",
    "trash_days = 7",
)
"""Settings for a new cluster's ``node.toml``.
Making them defaults would change the behavior of upgraded clusters."""

OTHER_REGION = (
    "",
    (
        "# This node is outside the home region. While it is cut off, "
        "it keeps using the permissions that it has, for a day."
    ),
    "existing_cluster = true",
    f"access_max_age_s = {ACCESS_MAX_AGE_S}",
)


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
    head = [
        (
            "# Made by gitquorum init. Every setting is described in: gitquorum manual "
            "reference/settings;"
        ),
        "# the environment (GITQUORUM_PREPARE_TIMEOUT_S=5 …) overrides this file.",
        f"node_id = {toml_string(place.id)}",
        f"cluster = {toml_string(cluster.name)}",
        'host = "127.0.0.1"',
        f"port = {place.port}",
        *([f"ssh_port = {place.port + SSH_ABOVE}"] if access != "open" else []),
        f"metrics_port = {place.metrics_port}",
        f"data_dir = {toml_string(place.data.name)}",
        f"private_key = {toml_string(place.key.name)}",
        f"access = {toml_string(access)}",
        *NEW_CLUSTER,
        *(OTHER_REGION if joins else ()),
        "",
        "# Set by gitquorum up: it follows the broker that was chosen.",
        'transport = "direct"',
    ]
    members = [
        [
            "",
            "[[members]]",
            f"id = {toml_string(peer.id)}",
            f"url = {toml_string(url_from(cluster, place.region, peer))}",
            f"public_keys = [{toml_string(keys[peer.id])}]",
        ]
        for peer in cluster.nodes
        if joins or peer.region == place.region
    ]
    return "\n".join([*head, *(line for member in members for line in member)]) + "\n"


def set_transport(path: Path, amqp_url: str | None) -> None:
    """Points one ``node.toml`` at a broker, or at the direct transport if ``amqp_url`` is ``None``.
    Keeps all other lines."""
    read_toml(path)  # checks the syntax; an error names the file
    lines = [line for line in read_text(path).splitlines() if not re.match(r"amqp_url\s*=", line)]
    if amqp_url is None:
        wanted = ['transport = "direct"']
    else:
        wanted = ['transport = "amqp"', f"amqp_url = {toml_string(amqp_url)}"]
    at = next(
        (number for number, line in enumerate(lines) if re.match(r"transport\s*=", line)), None
    )
    if at is None:
        at = next((number for number, line in enumerate(lines) if line.startswith("[")), len(lines))
        lines.insert(at, "")
    lines[at : at + 1] = wanted
    text = "\n".join(lines) + "\n"
    parsed = tomllib.loads(text)
    if (
        parsed.get("transport") != ("direct" if amqp_url is None else "amqp")
        or parsed.get("amqp_url") != amqp_url
    ):
        raise CommandError(
            f"{path} could not be changed; set transport and amqp_url in it manually, "
            "then try again"
        )
    if text != read_text(path):
        write_private_text(path, text)


def settings_toml(settings: Mapping[str, Any], made_by: str) -> str:
    """Renders a ``node.toml``. Settings may be scalars, lists of scalars, or lists of tables."""
    tables = {
        name: rows
        for name, rows in settings.items()
        if isinstance(rows, list) and rows and isinstance(rows[0], dict)
    }
    return (
        f"# Made by {made_by}. Every setting is described in: gitquorum manual "
        "reference/settings\n"
        + _toml_pairs({name: value for name, value in settings.items() if name not in tables})
        + "".join(_toml_tables(name, rows) for name, rows in tables.items())
    )


def _toml_tables(name: str, rows: Sequence[Mapping[str, Any]]) -> str:
    return "".join(f"\n[[{name}]]\n{_toml_pairs(row)}" for row in rows)


def _toml_pairs(values: Mapping[str, Any]) -> str:
    return "".join(f"{name} = {_toml_value(value)}\n" for name, value in values.items())


def _toml_value(value: object) -> str:
    if isinstance(value, dict):
        return (
            "{"
            + ", ".join(f"{toml_string(key)} = {_toml_value(each)}" for key, each in value.items())
            + "}"
        )
    return json.dumps(value, ensure_ascii=False)


def toml_string(text: str) -> str:
    """Quotes a TOML basic string.
    For the values used here (no lone surrogates, no U+007F), JSON's syntax is the same."""
    return json.dumps(text, ensure_ascii=False)
