"""Runs the checks that apply.

The checks run in a thread, so that no wait of theirs can outlast ``LIMIT_S``.
"""

import os
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.cli.client.errors import CommandError
from node.cli.client.rest import NodeSilent
from node.cli.client.threads import ends_within
from node.cli.deploy.local.folders import is_lost, newest_list
from node.cli.deploy.local.home import FOLDER, Cluster, ClusterNode, Home
from node.cli.deploy.local.init import PORT
from node.cli.deploy.machine_node import MachineNode, system_path
from node.cli.deploy.machines import UNITS
from node.cli.deploy.observability import containers
from node.cli.deploy.remote_home import RemoteHome
from node.cli.deploy.running.availability import Availability
from node.cli.deploy.running.statuses import node_statuses
from node.cli.diagnose.doctor import (
    alerts,
    certificates,
    disks,
    dns,
    exemptions,
    expiries,
    founding,
    incomplete,
    leftovers,
    lfs,
    mirrors,
    network,
    outposts,
    rates,
    recovery,
    restoration,
    rotation,
    running,
    settings,
    ssh,
    webhooks,
)
from node.cli.diagnose.doctor.links import LinkTests
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.text.shell import quoted
from node.migrations.backup_timer import installed_timer
from node.migrations.journals_moved_aside import journals_moved_aside
from node.service.checks import backups, health, nodes, versions
from node.service.checks.check import Check, by_answer
lazy from node.cli.deploy import compose
lazy from node.cli.diagnose.doctor import machine

LIMIT_S = 25.0
RECHECK_S = 2.0
_CHECK_LOGIN = "check the URL and the network, and your login: gitquorum whoami"
_CLUSTER: tuple[Callable[[Home, Cluster], list[Check]], ...] = (
    disks.data_dirs,
    settings.configurations,
    running.stale_pids,
    running.region_link,
    running.node_ports,
    running.cluster_broker,
)
_NODES: tuple[Callable[[Statuses], list[Check]], ...] = (
    nodes.nodes_reachable,
    network.identities,
    network.peers_connected,
    health.of_health,
    ssh.ssh_works,
    settings.same_program,
    webhooks.same_hooks,
    partial(settings.same_targets, setting="mirror_targets"),
    outposts.outposts_reconciled,
)


def examine(home: Home, *, every: bool) -> list[Check]:
    """``every`` checks all repositories, without a time limit."""
    growing = list[Check]()
    has_ended = ends_within(None if every else LIMIT_S, lambda: _check(home, growing, every=every))
    findings = growing.copy()
    if not has_ended:
        detail = f"unknown: the checks that are not listed here did not end within {LIMIT_S:g} s"
        fix = "solve the other problems, or run without a time limit: gitquorum doctor --all"
        findings.append(Check("time limit", "problem", detail, fix))

    return [
        replace(each, commands=tuple(_for_folder(home, line) for line in each.commands))
        for each in findings
    ]


def _check(home: Home, findings: list[Check], *, every: bool) -> None:
    """Adds to ``findings`` check by check, so that the time limit loses no result."""
    remote = isinstance(home, RemoteHome)
    removed = list[ClusterNode]()
    if not remote:
        # These checks need Linux, and a client does not.
        findings += machine.environment() + machine.clock_set()
        # Only gitquorum up starts a broker on this machine.
        if not home.config.is_file():
            findings += machine.broker_available()

    cluster = None
    if remote:
        try:
            cluster = home.load()
        except (NodeSilent, CommandError) as error:
            findings.append(Check("nodes", "problem", str(error), _CHECK_LOGIN))
    elif home.exists:
        cluster, removed = _without_removed(home.load())
        present = replace(cluster, nodes=tuple(node for node in cluster.nodes if not is_lost(node)))
        findings += [finding for check in _CLUSTER for finding in check(home, present)]
    elif home.config.is_file():
        cluster = home.load()
        findings += [
            settings.node_configuration(node)
            for node in cluster.nodes
            if node.folder == home.folder
        ]
        findings += machine.installed_unit(home.folder) + machine.files_readable(home.folder)
    else:
        findings += _without_cluster(home)

    if cluster is not None:
        findings += dns.names_resolve_here(cluster)
        findings += _of_files(home, cluster)
        _check_nodes(home, cluster, findings, every=every)
    healthy = all(each.state != "problem" for each in findings)
    findings += [nodes.removed(node, healthy=healthy) for node in removed]


def _without_cluster(home: Home) -> list[Check]:
    """Checks a Compose project if there is one, or else whether a local cluster could start."""
    project = home.folder.with_name(compose.FOLDER)
    if project.is_dir():
        fix = "docker compose exec node-1 gitquorum doctor"
        alertmanager = project / containers.FOLDER / containers.ALERTMANAGER
        return [
            Check("nodes", "note", "they run in containers", fix),
            alerts.alert_receiver(alertmanager, "--compose --observability"),
        ]

    planned = [home.local_node(f"node-{number + 1}", PORT + number) for number in range(3)]
    fix = "gitquorum login URL, or for a local one: gitquorum up"
    return [
        *running.ports_free(planned),
        disks.writable(home.folder),
        Check("nodes", "note", "no cluster was checked", fix),
    ]


def _of_files(home: Home, cluster: Cluster) -> list[Check]:
    """Checks the cluster's settings, and looks for data that was set aside."""
    return [
        *settings.cached_rights(cluster),
        *settings.copies_of_messages(cluster),
        *alerts.alerts_delivered(home),
        *lfs.large_bodies(home, cluster),
        *journals_moved_aside(cluster),
        *founding.data_kept_aside(cluster),
    ]


def _without_removed(cluster: Cluster) -> tuple[Cluster, list[ClusterNode]]:
    """Separates the removed nodes from the others.
    A removed node cannot reach its peers, which looks like a network fault."""
    listed = newest_list(cluster.nodes)
    removed = [node for node in cluster.nodes if listed and node.id in listed.having("removed")]
    members = tuple(node for node in cluster.nodes if node not in removed)
    return replace(cluster, nodes=members), removed


def _check_nodes(home: Home, cluster: Cluster, found: list[Check], *, every: bool) -> None:
    """Runs the checks that query the nodes. The recovery advice depends on the earlier findings."""
    link_down = any(each.check == "link" for each in found)
    statuses = _statuses(home, cluster, link_down=link_down)
    identity = (
        versions.too_old(statuses)
        or network.key_accepted(home, statuses)
        or founding.one_cluster(statuses)
    )
    found += identity
    if any(each.state == "problem" for each in identity):
        return

    if not link_down:
        links = LinkTests.run(statuses)
        links.note_running_nodes()
        found += links.findings()
        found += rates.rates_suffice(statuses, links.measurable)

    for check in _NODES:
        found += [each for each in check(statuses) if not (link_down and each.check == "peers")]
    found += network.moved_back(home, statuses)
    found += incomplete.repositories_complete(statuses, every=every)

    problems = [each for each in found if each.state == "problem"]
    full = {
        node.id: state["reason"] or "" for node, state in statuses.items() if nodes.is_full(state)
    }
    available = Availability(statuses, every=every)
    blocked = any(
        each.commands or each.check == "peers" for each in problems if each.check != "outposts"
    )
    way_out = recovery.way_out(available, blocked=blocked or bool(full))
    found += way_out
    may_drain = len(full) == 1 and not (problems or way_out)
    for name, reason in full.items():
        found.append(recovery.full_disk(available, name, reason, may_drain=may_drain))

    local = not isinstance(home, RemoteHome) and home.exists
    found += nodes.enough_copies(available.survey, local=local)
    found += nodes.zones_known(available.survey)
    if available.is_sampled:
        detail = "all nodes work, so only the first repositories were checked for a majority"
        found.append(Check("repositories", "note", detail, "gitquorum doctor --all"))

    # These must not block recovery advice.
    found += certificates.same_authority(statuses)
    found += restoration.taken_over(statuses)
    found += lfs.never_uploaded(statuses, every=every)
    found += webhooks.hooks_run(statuses)
    found += mirrors.mirrors_run(statuses)
    found += backups.scheduled_backups(statuses, _timers(home, cluster))
    found += expiries.expiring_credentials(statuses, every=every)
    found += founding.rescued(statuses)
    found += exemptions.left_by_imports(statuses, every=every)
    found += leftovers.unfinished_renames(statuses)
    found += leftovers.left_behind(statuses, every=every)
    # This comes last, because it waits long for a silent node.
    if not isinstance(home, RemoteHome):
        found += rotation.shared_keys(home)


def _timers(home: Home, cluster: Cluster) -> dict[str, str]:
    """Maps this machine's node to the folder of its backup timer, if it has one."""
    timer = installed_timer(system_path(UNITS)) if isinstance(home, MachineNode) else None
    if timer is None:
        return {}
    return {node.id: timer.folder for node in cluster.nodes if node.folder == home.folder}


def _statuses(home: Home, cluster: Cluster, *, link_down: bool) -> Statuses:
    """Queries the nodes. Retries once if a peer or port is unreachable, as a newly started node
    needs a heartbeat or two."""

    def query() -> Statuses:
        found = {state["id"]: state for state in node_statuses(home)}
        return {node: found[node.id] for node in cluster.nodes}

    statuses = query()
    if versions.too_old(statuses):
        return statuses
    unreached = not link_down and any(
        each.state == "problem" for each in network.peers_connected(statuses)
    )
    if unreached or "closed" in by_answer(statuses, "ssh"):
        time.sleep(RECHECK_S)
        return query()
    return statuses


def _for_folder(home: Home, command: str) -> str:
    """Adds ``-C FOLDER`` to a command, unless the command would find that folder by itself."""
    if not command.startswith("gitquorum ") or command.startswith("gitquorum -C "):
        return command
    default = Path(os.environ.get("GITQUORUM_HOME") or FOLDER)
    if isinstance(home, RemoteHome) or home.folder == default.absolute():
        return command
    return command.replace("gitquorum ", f"gitquorum -C {quoted(home.folder)} ", 1)
