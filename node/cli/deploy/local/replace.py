"""In a local cluster, restarts a lost node under the same name, with a
new key and no data.

The command needs no majority, because the keys in the ``members`` setting override the keys in the
cluster's node list. It writes the new key to ``members`` on every node, and retires the old key.
The node then rejoins as if it had lost its disk.

The new ``node.toml`` is written last, so an interrupted run can be repeated.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy.local import brokers, grow, processes, regions, shared_keys
from node.cli.deploy.local.folders import is_lost, newest_list
from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.cli.deploy.local.settings_file import set_members, settings_toml
from node.cli.deploy.local.start import READY_TIMEOUT_S, check_ports, wait_ready
from node.common.crypto.keys import public_text, read_private, write_private
from node.common.text.files import read_text, read_toml
from node.storage.files import write_private_text

Member = dict[str, Any]

MADE_BY = "gitquorum node replace"


def replace_local(
    home: Home, names: Sequence[str], reporter: Reporter, confirm: Callable[[str], None]
) -> dict[str, list[str]]:
    confirm("The old keys stop working, and the other nodes restart. Continue?")
    with home.locked():
        cluster = home.load()
        lost = list(dict.fromkeys(map(cluster.node, names)))
        interrupted = not all((node.data / ".journal").exists() for node in lost)
        kept = [
            node.id
            for node in lost
            if not (is_lost(node) or (interrupted and _is_replacement(node)))
        ]
        if kept:
            raise CommandError(
                f"{kept[0]} still has its settings or data; start it with: "
                f"gitquorum start {kept[0]}",
                Exit.USAGE,
            )
        others = [node for node in cluster.nodes if node.config.exists() and node not in lost]
        if not others:
            raise CommandError(
                "cannot rejoin: no node with data is left; restore a backup into a new cluster "
                "(see: gitquorum manual run/recovery)"
            )
        check_ports([node for node in lost if not processes.running(node)])
        members = _members(cluster, others)
        for node in lost:
            members[node.id] = _with_new_key(
                node, members.get(node.id, {"id": node.id, "public_keys": []})
            )
        shared_keys.complete(node.folder for node in (*others, *lost))
        for node in others:
            set_members(node.config, [_seen_from(cluster, node, members[each.id]) for each in lost])
        running = [node for node in others if processes.running(node)]
        with reporter.waiting("restarting the other nodes with the new keys …"):
            for node in running:
                processes.stop([node], grow.STOP_S)
                _start(node)
        for node in lost:
            _configure(cluster, node, others, list(members.values()))
        brokers.configure(home, replace(cluster, nodes=tuple(lost)), cluster.broker)
        for node in lost:
            _start(node)
    reporter.progress(
        f"started {', '.join(node.id for node in lost)} without data; follow the rejoin with: "
        "gitquorum doctor"
    )
    return {"replaced": [node.id for node in lost], "restarted": [node.id for node in running]}


def _is_replacement(node: ClusterNode) -> bool:
    """Whether the node's settings were written by ``node replace``."""
    return node.config.exists() and MADE_BY in read_text(node.config).partition("\n")[0]


def _members(cluster: Cluster, others: Sequence[ClusterNode]) -> dict[str, Member]:
    """Merges the keys from all configuration files and the node list, because any of them may
    contain an outdated key."""
    listed = newest_list(others)
    entries = [each for node in others for each in read_toml(node.config)["members"]]
    entries += (
        {"id": name, "public_keys": each.public_keys, "retired_keys": each.retired_keys}
        for name, each in (listed.nodes if listed else {}).items()
    )
    members = {}
    for name in {each["id"] for each in entries}.intersection(node.id for node in cluster.nodes):
        own = [each for each in entries if each["id"] == name]
        retired = {key for each in own for key in each.get("retired_keys", ())}
        keys = {key for each in own for key in each["public_keys"]} - retired
        if keys:
            members[name] = {
                "id": name,
                "public_keys": sorted(keys),
                "retired_keys": sorted(retired),
            }
    return dict(sorted(members.items()))


def _with_new_key(node: ClusterNode, member: Member) -> Member:
    node.folder.mkdir(mode=0o700, exist_ok=True)
    node.data.mkdir(mode=0o700, exist_ok=True)
    key = public_text(read_private(node.key)) if node.key.exists() else write_private(node.key)
    retired = {*member["public_keys"], *member.get("retired_keys", ())} - {key}
    return {"id": node.id, "public_keys": [key], "retired_keys": sorted(retired)}


def _seen_from(cluster: Cluster, node: ClusterNode, member: Member) -> Member:
    return {
        "id": member["id"],
        "url": regions.url_from(cluster, node.region, cluster.node(member["id"])),
    } | member


def _configure(
    cluster: Cluster, node: ClusterNode, others: Sequence[ClusterNode], members: Sequence[Member]
) -> None:
    """Copies the settings from a surviving node, preferably one in the same region."""
    model = max(others, key=lambda each: each.region == node.region)
    settings = grow.settings_like(model, node)
    settings.pop("free_bytes_min", None)
    settings["members"] = [_seen_from(cluster, node, each) for each in members]
    write_private_text(node.config, settings_toml(settings, MADE_BY))


def _start(node: ClusterNode) -> None:
    processes.start(node)
    wait_ready((node,), READY_TIMEOUT_S, "/livez")
