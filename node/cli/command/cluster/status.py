"""The cluster's current state: every node's process and health, the broker, every repository's
version on every node.

Nodes are queried in parallel, each with its own timeout, so a hung node delays the result by at
most that timeout. The first node that answers lists the repositories, and collects their versions
(``GET …/replicas``). All reads are ``local``: the state of a cluster must be visible even without a
majority. If the cluster is down, that is reported as its state, not as an error.
"""

from contextlib import suppress
from dataclasses import asdict
from typing import Any, NotRequired, TypedDict

from rich.console import Group
from rich.table import Table
from rich.text import Text

from node.cli.client.errors import CommandError, Exit
from node.cli.client.nodes import PATH
from node.cli.client.outposts import survey
from node.cli.client.repositories import list_repos
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.command.options import PartialCluster
from node.cli.command.output import Output, table
from node.cli.command.repo import outposts
from node.cli.deploy.local import brokers, link
from node.cli.deploy.local.home import Cluster, Home
from node.cli.deploy.remote_home import RemoteHome
from node.cli.deploy.running.statuses import node_statuses
from node.common.answers.members import ListedNodes
from node.common.answers.nodes import Health
from node.common.answers.outposts import OutpostInfo
from node.common.answers.repositories import Listed, Replicas, ReplicaState
from node.common.text.wording import counted
from node.service.checks.check import NodeStatus
from node.service.checks.copies import Copies, copies_of
from node.service.checks.versions import summarize

LIST_TIMEOUT_S = 5.0
REPOSITORIES_MAX = 50
COLUMNS_MAX = 15
"""If the cluster has more nodes than this, the table does not show one column per node."""


class RepositoryStatus(Listed):
    replicas: list[ReplicaState]


class ClusterStatus(TypedDict):
    """The result of ``gitquorum status``."""

    cluster: str
    directory: str | None
    ready: bool
    level: int | None
    nodes: list[NodeStatus]
    few_copies: dict[str, Any] | None
    broker: dict[str, Any]
    repositories: list[RepositoryStatus]
    more_repositories: bool
    outposts: list[OutpostInfo]
    link: NotRequired[dict[str, Any]]


def status(home: PartialCluster, output: Output) -> ClusterStatus:
    """Show nodes, broker, and the version of each repository on each node."""
    cluster = home.load()
    nodes = node_statuses(home)
    remote = isinstance(home, RemoteHome)
    broker = broker_status(home, cluster)
    if remote:
        broker |= _reported_broker(nodes)
    serving = [node for node in nodes if node["serving"]]
    serving.sort(key=lambda node: not node["ready"])
    repositories, more = _repositories([node["url"] for node in serving])
    versions = summarize(node["health"] for node in nodes)
    copies = copies_at(serving[0]["url"], local=not remote and home.exists) if serving else None
    reports = {node["url"]: node["health"] or {} for node in nodes if node["serving"]}

    state: ClusterStatus = {
        "cluster": cluster.name,
        "directory": None if remote else str(home.folder),
        "ready": all(node["ready"] for node in nodes),
        "level": versions.level if versions else None,
        "nodes": nodes,
        "few_copies": asdict(copies) if copies else None,
        "broker": broker,
        "repositories": repositories,
        "more_repositories": more,
        "outposts": survey(reports, REPOSITORIES_MAX),
    }
    shown = link.status(home, cluster)
    if shown:
        state["link"] = shown
    output.result(state, None if output.as_json else _human(state))
    return state


def copies_at(url: str, *, local: bool = False) -> Copies | None:
    """Asks a node. Returns ``None`` if there are enough copies, or if the node does not show its
    list to the caller."""
    with suppress(NodeSilent, CommandError):
        answer = get(url, PATH, LIST_TIMEOUT_S)
        if answer.ok:
            return copies_of(answer.body_as(ListedNodes), local=local)
    return None


def broker_status(home: Home, cluster: Cluster) -> dict[str, Any]:
    """The broker's state as seen by this command.
    Each node's own view of the broker is in its health report."""
    choice = cluster.broker
    running = brokers.broker_of(home, cluster).running() if choice.kind != "direct" else None
    return {
        "kind": choice.kind,
        "title": choice.title,
        "running": running,
        "amqp_port": choice.amqp_port or None,
        "management_url": choice.management_url,
        "management_user": brokers.management_user() if choice.management_url else None,
        "passwords": str(home.passwords) if choice.management_url else None,
    }


def _reported_broker(nodes: list[NodeStatus]) -> dict[str, Any]:
    views = [view for node in nodes if (view := (node["health"] or {}).get("broker"))]
    if not views:
        return {"kind": "unknown", "title": "shown only to cluster admins"}
    if views[0]["name"] == "direct":
        return {}
    return {
        "kind": "url",
        "title": f"RabbitMQ ({views[0]['detail']})",
        "running": any(view["state"] == "up" for view in views),
    }


def _repositories(urls: list[str]) -> tuple[list[RepositoryStatus], bool]:
    """Returns the repositories with their version on each node, and whether the list was truncated.
    The list may be stale."""
    if not urls:
        return [], False
    try:
        found, more = list_repos(urls[0], REPOSITORIES_MAX)
        asked = at_once(
            lambda repo: get(urls[0], f"/repos/{repo['repo_id']}/replicas", local=True), found
        )
    except NodeSilent:
        return [], True
    except CommandError as error:
        if error.code is not Exit.UNAVAILABLE:
            raise
        return [], True  # the status table already shows why the node is unavailable

    repositories: list[RepositoryStatus] = []
    for repo, answer in zip(found, asked, strict=True):
        replicas = answer.body_as(Replicas).get("replicas", []) if answer.ok else []
        repositories.append({**repo, "replicas": replicas})
    return repositories, more


def _human(state: ClusterStatus) -> Group:
    nodes = [
        (node["id"], node["url"], node["pid"], _condition(node), node["reason"])
        for node in state["nodes"]
    ]
    parts: list[Any] = [table(("node", "url", "pid", "state", "reason"), nodes), ""]
    if copies := state["few_copies"]:
        parts += [Text(str(Copies(**copies))), ""]
    lacking = [node["id"] for node in state["nodes"] if node["ready"] and _lacks_history(node)]
    if lacking:
        warning = (
            f"not all past changes are downloaded yet on {', '.join(lacking)}: "
            "do not remove another disk until then"
        )
        parts += [warning, ""]

    regions = _regions(state["nodes"])
    if regions:
        parts += [*regions, ""]
    if state["outposts"]:
        parts += [outposts.table_of(state["outposts"]), ""]

    repairs = _reported(state["nodes"], "last_repair")
    if repairs:
        parts += ["damage found on disk and repaired:", *repairs, ""]
    maintenance = _reported(state["nodes"], "maintenance")
    if maintenance:
        parts += ["maintenance since each node started:", *maintenance, ""]

    versions = summarize(node["health"] for node in state["nodes"])
    if versions:
        line = f"{versions.detail}: {versions.fix}" if versions.fix else versions.detail
        parts.append(Text(line))
    parts += _broker_and_link(state)

    if state["repositories"]:
        listed = [
            replica["node_id"] for repo in state["repositories"] for replica in repo["replicas"]
        ]
        names = [node["id"] for node in state["nodes"]] if state["cluster"] else sorted(set(listed))
        parts += ["", _versions_table(state["repositories"], names)]
    if state["more_repositories"]:
        parts.append("… and more: gitquorum repo list")
    return Group(*parts)


def _reported(nodes: list[NodeStatus], field: str) -> list[str]:
    """One line for each node whose health report has a value in ``field``."""
    return [
        f"{node['id']}: {said}" for node in nodes if (said := (node["health"] or {}).get(field))
    ]


def _broker_and_link(state: ClusterStatus) -> list[str]:
    broker = state["broker"]
    down = "" if broker["running"] in (None, True) else "  NOT RUNNING"
    lost = [node["id"] for node in state["nodes"] if _has_lost_broker(node)]
    if lost and not down:
        down = f"  NOT WORKING for {', '.join(lost)}"

    lines = [f"broker: {broker['title']}{down}"]
    if "link" in state:
        lines.append(link.summary(state["link"]))
    if broker["management_url"]:
        lines.append(
            f"management: {broker['management_url']}  user {broker['management_user']}, "
            f"password in {broker['passwords']}"
        )
    return lines


def _regions(nodes: list[NodeStatus]) -> list[str]:
    """One line for each region, if there are several."""
    regions: dict[str, list[Health]] = {}
    for node in nodes:
        health = node["health"]
        if health and health.get("region"):
            regions.setdefault(health["region"], []).append(health)
    lines = []
    for region, members in regions.items():
        line = f"region {region}: {', '.join(each['node_id'] for each in members)}"
        count = sum(each["read_replicas"] for each in members)
        if count:
            behind_s = max(each["behind_s"] for each in members)
            lag = f"{behind_s:,.0f} s behind" if behind_s else "current"
            line += f"; {counted(count, 'read replica')}, {lag}"
        lines.append(line)
    return lines


def _has_lost_broker(node: NodeStatus) -> bool:
    broker = (node["health"] or {}).get("broker")
    return broker is not None and broker["state"] == "down"


def _lacks_history(node: NodeStatus) -> bool:
    return (node["health"] or {}).get("history_whole") is False


def _condition(node: NodeStatus) -> str:
    if node["ready"]:
        return "ready"
    if node["serving"]:
        return "not ready to write"
    return "silent" if node["running"] else "down"


def _versions_table(repositories: list[RepositoryStatus], names: list[str]) -> Table:
    if len(names) <= COLUMNS_MAX:
        return table(("repository", *names), [_replica_row(repo, names) for repo in repositories])
    rows = [(repo["repo_id"], _copies(repo)) for repo in repositories]
    return table(("repository", "copies"), rows)


def _copies(repo: RepositoryStatus) -> str:
    names = [replica["node_id"] for replica in repo["replicas"]]
    cells = _replica_row(repo, names)[1:]
    copies = [f"{name} {cell}" for name, cell in zip(names, cells, strict=True)]
    return ", ".join(copies) or "?"


def _replica_row(repo: RepositoryStatus, names: list[str]) -> list[str]:
    by_node = {replica["node_id"]: replica for replica in repo["replicas"]}
    cells = [repo["repo_id"]]
    for name in names:
        replica = by_node.get(name)
        if not replica:
            cells.append("" if by_node else "?")
            continue
        version = replica.get("version")
        state = replica.get("state", "")
        cells.append(f"v{version} {state}" if version is not None else state)
    return cells
