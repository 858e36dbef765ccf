"""Runs the checks that apply, and prints the results."""

import time
from collections.abc import Callable
from dataclasses import asdict

from node.command.client import NodeSilent
from node.command.doctor import (
    alerts,
    broker,
    clocks,
    disks,
    journals,
    lfs,
    machine,
    migration,
    network,
    nodes,
    running,
    settings,
    ssh,
    versions,
    webhooks,
)
from node.command.doctor.check import Check, Statuses, by_answer
from node.command.local import compose
from node.command.local.home import Cluster, Home
from node.command.local.init import PORT
from node.command.observability import containers
from node.command.output import CommandError, Exit, Output, table
from node.command.remote.cluster import RemoteHome
from node.command.status import node_statuses

RECHECK_S = 2.0

_MACHINE: tuple[Callable[[], list[Check]], ...] = (
    machine.environment,
    machine.broker_available,
    machine.clock_set,
)
_CLUSTER: tuple[Callable[[Home, Cluster], list[Check]], ...] = (
    disks.data_dirs,
    settings.configurations,
    running.stale_pids,
    running.node_ports,
    running.cluster_broker,
)
_NODES: tuple[Callable[[Statuses], list[Check]], ...] = (
    nodes.nodes_reachable,
    network.identities,
    network.peers_connected,
    broker.broker_connections,
    migration.open_to_network,
    versions.cluster_level,
    ssh.ssh_works,
    disks.disks_encrypted,
    settings.same_program,
    webhooks.same_hooks,
    nodes.history,
    clocks.clocks_agree,
    lfs.large_files,
    lfs.bucket_works,
)


def doctor(home: Home, output: Output) -> list[Check]:
    """Runs all checks and prints the results.

    Raises:
        CommandError: FAILED if there is a problem (after printing all of them).
    """
    remote = isinstance(home, RemoteHome)
    findings = [] if remote else [finding for check in _MACHINE for finding in check()]
    if remote:
        try:
            cluster = home.load()
        except (NodeSilent, CommandError) as error:
            findings, cluster = [Check("nodes", "problem", str(error), "check the URL, the network and your login")], None
    elif home.exists:
        cluster = home.load()
        findings += [finding for look in _CLUSTER for finding in look(home, cluster)]
    elif home.config.is_file():
        cluster = home.load()
        findings += [settings.node_configuration(node) for node in cluster.nodes if node.folder == home.folder]
    elif (project := home.folder.with_name(compose.FOLDER)).is_dir():
        findings += [Check("nodes", "note", "they run in containers", "docker compose exec node-1 gitquorum doctor")]
        findings += [alerts.alert_receiver(project / containers.FOLDER / containers.ALERTMANAGER, "--compose --observability")]
        cluster = None
    else:
        findings += running.ports_free([home.place(f"node-{number + 1}", PORT + number) for number in range(3)])
        findings += [disks.writable(home.folder)]
        findings += [Check("nodes", "note", "no cluster was checked", "gitquorum login URL, or for a local one: gitquorum up")]
        cluster = None
    if cluster is not None:
        findings += settings.cached_rights(cluster)
        findings += settings.copies_of_messages(cluster) + alerts.alerts_heard(home) + lfs.large_bodies(home, cluster)
        findings += journals.journals_moved_aside(cluster)
        statuses = _statuses(home, cluster)
        findings += [finding for look in _NODES for finding in look(statuses)]
    rows = [(f.state.upper() if f.state == "problem" else f.state, f.check, f.detail, f.fix) for f in findings]
    output.result([asdict(finding) for finding in findings], table(("", "check", "found", "fix with"), rows))
    problems = sum(finding.state == "problem" for finding in findings)
    if problems:
        raise CommandError(f"{problems} problem{'s' if problems > 1 else ''} found", Exit.FAILED)
    return findings


def _statuses(home: Home, cluster: Cluster) -> Statuses:
    """Asks twice if a link or port is down: a node that has just started needs a heartbeat or two."""
    statuses = dict(zip(cluster.nodes, node_statuses(home), strict=True))
    if "closed" in by_answer(statuses, "ssh") or any(each.state == "problem" for each in network.peers_connected(statuses)):
        time.sleep(RECHECK_S)
        return dict(zip(cluster.nodes, node_statuses(home), strict=True))
    return statuses
