"""Checks that all nodes belong to the same cluster, and that their data directories are in
place."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from node.cli.deploy.local.folders import data_dir_of
from node.cli.deploy.local.home import Cluster, ClusterNode
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.answers.nodes import Health
from node.common.platform.operator_files import unsaved
from node.common.text.wording import counted
from node.protocol.model.reasons import Reason, received
from node.service.checks.check import Check
from node.service.checks.nodes import RESCUE, rescued_repositories
from node.storage.reset import former_data

_Reports = dict[str, Health]
"""The health report of each node that returned one."""


def one_cluster(statuses: Statuses) -> list[Check]:
    """Compares cluster IDs. A mismatch explains why nodes cannot connect or rejoin, so it is
    reported before other advice."""
    reports = {
        node.id: health
        for node, state in statuses.items()
        if "cluster_id" in (health := state["health"] or {})
    }
    ids = {
        peer: other
        for report in reports.values()
        for peer, other in report["other_clusters"].items()
    }
    ids |= {node: report["cluster_id"] for node, report in reports.items() if report["cluster_id"]}
    clusters = {
        each: sorted(node for node in ids if ids[node] == each)
        for each in sorted(set(ids.values()))
    }
    if len(clusters) > 1:
        return [_conflict(clusters, reports, {node.id: node for node in statuses})]
    if len(reports) == len(statuses) and all(map(_is_empty, reports.values())):
        return [_all_empty(list(statuses), reports)]
    if len(reports) == len(statuses) > 1 and all(
        report["standing"] == "rejoining" for report in reports.values()
    ):
        fix = (
            "put back the newest data of any node; if that is gone, restore a backup "
            "(see: gitquorum manual run/recovery#all-data-is-lost)"
        )
        return [
            Check(
                "cluster",
                "problem",
                "all nodes have lost data or were rolled back, so none of them can rejoin",
                fix,
            )
        ]
    return [Check("cluster", "ok", f"its ID is {each}") for each in clusters]


def data_kept_aside(cluster: Cluster) -> list[Check]:
    """Reports data that a node set aside because it belongs to the wrong cluster or history.
    Only an operator deletes it."""
    fix = (
        "fetch what you need, and then delete it "
        "(see: gitquorum manual run/recovery#data-that-was-kept-aside)"
    )
    return [
        Check(
            "kept aside",
            "note",
            f"{folder} holds repositories that {node.id} no longer serves",
            fix,
        )
        for node in cluster.nodes
        for folder in (
            *former_data(node.data),
            *{each.parent for each in node.data.glob(".rescued/*.git-*")},
        )
    ]


def rescued(statuses: Statuses) -> list[Check]:
    """Reports rescued repositories until they are saved or deleted, because they may have
    acknowledged pushes."""
    found = []
    for node, state in statuses.items():
        if node.config.is_file():
            count = len(unsaved(data_dir_of(node)))
        else:
            count = (state["health"] or {}).get("rescued") or 0
        if count:
            found.append(_with_files(rescued_repositories(node.id, count), node, RESCUE))
    return found


def _with_files(check: Check, node: ClusterNode, command: str) -> Check:
    """Adds a command that needs the node's files."""
    if node.config.is_file():
        return replace(check, commands=(*check.commands, command))
    return check.at(node, node.installation.run(command))


def _conflict(
    clusters: Mapping[str, list[str]], reports: _Reports, places: Mapping[str, ClusterNode]
) -> Check:
    def rank(cluster: str) -> tuple[int, float]:
        """Ranks clusters by size, then by age.
        An accidentally created cluster is small and recent, so it ranks low."""
        known = [reports[node] for node in clusters[cluster] if node in reports]
        size = max((1 + report["peer_count"] for report in known), default=len(clusters[cluster]))
        since = [
            report["standing_since"]
            for report in known
            if report["standing"] == "member" and report["standing_since"]
        ]
        return size, -min(
            (datetime.fromisoformat(each).timestamp() for each in since), default=math.inf
        )

    def described(node: str) -> str:
        count = reports.get(node, {}).get("repositories")
        return node if count is None else f"{node} ({counted(count, 'repository', 'repositories')})"

    ids = {node: each for each, nodes in clusters.items() for node in nodes}
    kept = max(clusters, key=rank)
    found = "; ".join(
        f"{each} on {', '.join(map(described, nodes))}" for each, nodes in clusters.items()
    )
    others = [node for node in ids if ids[node] != kept]
    detail = f"the nodes belong to different clusters: {found}"
    fix = (
        "if a node runs on the wrong volume, mount the right one and restart it "
        "(see: gitquorum manual run/recovery#two-clusters-were-founded)."
    )
    if any(
        rank(ids[node])[0] == rank(kept)[0] and _is_in_use(reports.get(node, {})) for node in others
    ):
        resets = {
            each: _resets((node for node in ids if ids[node] != each), f"--join {each}")
            for each in clusters
        }
        choices = "; ".join(
            f"to keep {each}: {' && '.join(commands)}" for each, commands in resets.items()
        )
        return Check(
            "cluster",
            "problem",
            detail,
            f"{fix} Otherwise choose, because the newer cluster is in use: {choices}",
        )
    fix += (
        f" Otherwise keep cluster {kept}, and reset {', '.join(others)}, "
        "which keeps the other data aside"
    )
    check = Check("cluster", "problem", detail, fix)
    for node in (places[name] for name in others if name in places):
        check = _with_files(check, node, *_resets([node.id], f"--join {kept}"))
        if node.installation.prefix:  # a command in a container cannot restart it
            check = check.at(node, *node.installation.restart)
    return check


def _is_in_use(report: Health) -> bool:
    """Whether the node accepts pushes and stores any repository besides ``gitquorum/access``."""
    return bool(report.get("write_ready")) and report.get("repositories") not in (0, 1)


def _all_empty(nodes: Sequence[ClusterNode], reports: _Reports) -> Check:
    is_recorded = any(_reason(each) is Reason.EMPTIED for each in reports.values())
    had = "had" if is_recorded else "may have had"
    fix = (
        "mount or put back their data, and restart them. If all of it is lost or unwanted, found "
        "a new cluster, and restore a backup if you need one "
        "(see: gitquorum manual run/recovery#all-data-is-lost)"
    )
    check = Check(
        "cluster",
        "problem",
        f"the data directories of all nodes are empty, but they {had} a cluster",
        fix,
    )
    kind = nodes[0].installation.kind
    if kind == "local":
        names = " ".join(node.id for node in nodes)
        return replace(
            check, commands=(f"gitquorum node reset {names} --found --yes", "gitquorum up")
        )
    if kind == "systemd" and is_recorded:
        return replace(
            check, fix=f"{fix}; on one machine: gitquorum setup --restore BACKUP --force"
        )
    for node in nodes:
        check = _with_files(check, node, *_resets([node.id], "--found"))
    if kind == "compose":
        # A node that still runs would tell a restarted one the former cluster's ID.
        return check.at(nodes[0], "docker compose stop", "docker compose up -d")
    if kind == "kubernetes":
        for node in nodes:
            check = check.at(node, *node.installation.restart)
        return check
    return replace(check, fix=f"{check.fix}. After the resets, stop all nodes, and start them")


def _is_empty(report: Health) -> bool:
    if report["standing"] not in ("new", "rejoining"):
        return False
    return _reason(report) in (Reason.EMPTIED, Reason.RESET)


def _reason(report: Health) -> Reason | None:
    return received(report.get("standing_code"), report["standing_reason"])


def _resets(nodes: Iterable[str], option: str) -> tuple[str, ...]:
    return tuple(f"gitquorum node reset {node} {option} --yes" for node in nodes)
