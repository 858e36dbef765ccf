"""``gitquorum doctor``: finds problems of a cluster on this machine, and prints the command that fixes each one.

Every check is a small function that returns findings and changes nothing. Without a cluster only the machine is checked; with
one, also its folder, processes and ports, and what each of its nodes says, on whatever machine it runs.
"""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from node.command.client import at_once, connection_to
from node.command.local import brokers, compose, docker, processes, sockets
from node.command.local.home import Cluster, Home, NodePlace
from node.command.local.init import PORT
from node.command.local.rabbitmq import server_script
from node.command.observability import containers, programs
from node.command.observability.files import NOBODY
from node.command.observability.receiver import names_a_receiver
from node.command.output import CommandError, Exit, Output, table
from node.command.status import node_status
from node.config import Config, plain
from node.host_keys import read_host_keys
from node.keys import KeyRefused, read_hook_key, read_private
from node.ports.packing import GIT_VERSION_MIN
from node.storage.git.process import VERSION_MIN, version_of
from node.tls import ServerCertificate

FREE_BYTES_MIN = 1024**3

Said = Mapping[NodePlace, Mapping[str, Any]]
"""What ``node_status`` found for each node."""


@dataclass(frozen=True, slots=True)
class Check:
    """The result of one check."""

    check: str
    state: str
    """``ok``, ``note`` (works, but…) or ``problem``."""
    detail: str
    fix: str = ""
    """The command that fixes it."""


def doctor(home: Home, output: Output) -> list[Check]:
    """Runs all checks and prints the results.

    Raises:
        CommandError: FAILED if there is a problem (after printing all of them).
    """
    findings = [finding for check in _MACHINE for finding in check()]
    if home.exists:
        cluster = home.load()
        findings += [finding for look in _CLUSTER for finding in look(home, cluster)]
    elif home.config.is_file():
        cluster = home.load()
        findings += [_configuration(node) for node in cluster.nodes if node.folder == home.folder]
    elif (project := home.folder.with_name(compose.FOLDER)).is_dir():
        findings += [Check("nodes", "note", "they run in containers", "docker compose exec node-1 gitquorum doctor")]
        findings += [_receiver(project / containers.FOLDER / containers.ALERTMANAGER, "--compose --observability")]
        cluster = None
    else:
        findings += ports_free([home.place(f"node-{number + 1}", PORT + number) for number in range(3)])
        findings += [writable(home.folder)]
        cluster = None
    if cluster is not None:
        findings += copies_of_messages(cluster) + alerts_heard(home)
        said = dict(zip(cluster.nodes, at_once(node_status, cluster.nodes), strict=True))
        findings += [finding for look in _NODES for finding in look(said)]
    rows = [(f.state.upper() if f.state == "problem" else f.state, f.check, f.detail, f.fix) for f in findings]
    output.result([asdict(finding) for finding in findings], table(("", "check", "found", "fix with"), rows))
    problems = sum(finding.state == "problem" for finding in findings)
    if problems:
        raise CommandError(f"{problems} problem{'s' if problems > 1 else ''} found", Exit.FAILED)
    return findings


# ---------------------------------------------------------------- the machine


def python_version() -> list[Check]:
    """Never a problem: the package does not install on a Python older than 3.11. But the version is useful to know."""
    version = ".".join(str(part) for part in sys.version_info[:3])
    return [Check("python", "ok", f"{version} ({sys.executable})")]


def git_version() -> list[Check]:
    install = "apt-get install git"
    try:
        said = subprocess.run(["git", "--version"], capture_output=True, text=True, timeout=10, check=True).stdout
    except FileNotFoundError:
        return [Check("git", "problem", "not installed", install)]
    except (subprocess.SubprocessError, OSError) as error:
        return [Check("git", "problem", f"does not run: {error}", install)]
    return [judge_git(said)]


def judge_git(said: str) -> Check:
    """Parses the output of ``git --version``."""
    version = version_of(said)
    if version is None:
        return Check("git", "problem", f"unknown version: {said.strip()}", "apt-get install git")
    if version < VERSION_MIN:
        wanted = ".".join(map(str, VERSION_MIN))
        return Check("git", "problem", f"{said.strip()} is older than {wanted}, which a node needs", "apt-get install git")
    if version < GIT_VERSION_MIN:
        wanted = ".".join(map(str, GIT_VERSION_MIN))
        return Check("git", "note", f"{said.strip()} is older than {wanted}: packs are not joined", "apt-get install git")
    return Check("git", "ok", said.strip())


def broker_available() -> list[Check]:
    script = server_script()
    if script is not None:
        return [Check("broker", "ok", f"rabbitmq-server: {script}")]
    if docker.engine():
        return [Check("broker", "ok", "no rabbitmq-server, but a Docker engine")]
    return [
        Check(
            "broker",
            "note",
            "no rabbitmq-server, no Docker engine: the direct transport is used",
            "apt-get install rabbitmq-server",
        )
    ]


def clock_set() -> list[Check]:
    """The protocol does not need clocks. But a wrong date makes histories confusing for people."""
    if time.time() < 1_700_000_000:
        return [Check("clock", "problem", time.strftime("it is set to %Y-%m-%d"), "timedatectl set-ntp true")]
    return [Check("clock", "ok", time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime()))]


# ---------------------------------------------------------------- the cluster's folder


def writable(folder: Path) -> Check:
    """Whether this user may write there, and how much space is left."""
    there = folder
    while not there.exists():
        there = there.parent
    name = str(folder)
    if not os.access(there, os.W_OK | os.X_OK):
        return Check("disk", "problem", f"{name} cannot be written", f"sudo chown -R $USER {there}")
    free = shutil.disk_usage(there).free
    if free < FREE_BYTES_MIN:
        return Check("disk", "problem", f"{name}: only {free // 1024**2} MiB free", f"df -h {there}")
    return Check("disk", "ok", f"{name}: {free // 1024**3} GiB free")


def data_dirs(home: Home, cluster: Cluster) -> list[Check]:
    return [writable(node.data) if node.data.is_dir() else _gone(node) for node in cluster.nodes]


def _gone(node: NodePlace) -> Check:
    """There is no command for this: whether the node may start empty depends on the others, and ``down --purge`` would remove
    their data too."""
    return Check("disk", "problem", f"{node.data} is missing", "docs/operations.md, Restore: one node lost its data")


def configurations(home: Home, cluster: Cluster) -> list[Check]:
    return [_configuration(node) for node in cluster.nodes]


def _configuration(node: NodePlace) -> Check:
    try:
        config = Config.from_file(node.config)
        read_private(config.private_key)
        certificate = ServerCertificate.of(config)
    except KeyRefused as error:
        return Check("configuration", "problem", str(error), f"chmod 600 {node.key}")
    except (ValueError, OSError) as error:
        return Check("configuration", "problem", f"{node.config}: {plain(error)}", f"${{EDITOR:-vi}} {node.config}")
    try:
        if config.hook_targets:
            read_hook_key(config.hook_key)
    except KeyRefused as error:
        return Check("configuration", "problem", str(error), "docs/webhooks.md, For operators")
    try:
        if config.ssh_url:
            read_host_keys(config.ssh_host_keys)
    except KeyRefused as error:
        return Check("configuration", "problem", str(error), "docs/ssh.md, Host keys")
    if certificate is not None and certificate.problem:
        return Check("configuration", "problem" if certificate.expired else "note", certificate.problem)
    return Check("configuration", "ok", str(node.config))


def stale_pids(home: Home, cluster: Cluster) -> list[Check]:
    """A recorded process is gone, or its pid belongs to another program: the node crashed or the machine restarted."""
    stale = [node for node in cluster.nodes if node.process.exists() and processes.running(node) is None]
    if stale:
        return [Check("processes", "problem", f"{n.id} is gone (log: {n.log})", f"gitquorum start {n.id}") for n in stale]
    running = sum(processes.running(node) is not None for node in cluster.nodes)
    return [Check("processes", "ok", f"{running} of {len(cluster.nodes)} nodes running")]


def node_ports(home: Home, cluster: Cluster) -> list[Check]:
    return ports_free([node for node in cluster.nodes if processes.running(node) is None])


def ports_free(nodes: list[NodePlace]) -> list[Check]:
    """Checks the ports of nodes that are not running."""
    taken = []
    for node in nodes:
        if not sockets.is_free(node.port):
            holder = sockets.holder(node.port)
            fix = f"kill {holder.pid}" if holder else f"sudo ss -ltnp 'sport = :{node.port}'"
            taken.append(Check("ports", "problem", sockets.who_holds(node.port).split("; ")[0], fix))
    if taken or not nodes:
        return taken
    return [Check("ports", "ok", f"free: {', '.join(str(node.port) for node in nodes)}")]


def cluster_broker(home: Home, cluster: Cluster) -> list[Check]:
    choice = cluster.broker
    if choice.kind == "direct" or brokers.broker_of(home, cluster).running():
        return [Check("broker in use", "ok", choice.title)]
    up = any(processes.running(node) for node in cluster.nodes)
    fix = "gitquorum broker start" if choice.kind != "url" else "gitquorum down && gitquorum up --broker auto"
    return [Check("broker in use", "problem" if up else "note", f"{choice.title} does not run", fix if up else "gitquorum up")]


def copies_of_messages(cluster: Cluster) -> list[Check]:
    """The broker keeps the last messages for its management UI, and small pushes are in them."""
    for node in cluster.nodes:
        with suppress(ValueError, OSError):  # said already, or on another machine
            config = Config.from_file(node.config)
            if not config.amqp_url or not config.inspect_length:
                return []
            kept = f"the broker keeps copies of the last {config.inspect_length} messages, with code in them"
            return [Check("copies", "note", kept, "for private code: inspect_length = 0 in each node.toml")]
    return []


def alerts_heard(home: Home) -> list[Check]:
    """One node's folder usually has no ``alertmanager.yml``. Doctor then knows only whether anything can read the metrics."""
    path = home.folder / programs.ALERTMANAGER
    if home.exists or path.exists():
        return [_receiver(path, "--observability")]
    with suppress(ValueError, OSError):  # said already
        if not Config.from_file(home.config).metrics_port:
            return [Check("alerts", "note", f"{NOBODY}: this node has no metrics_port", "docs/alerts.md, On three machines")]
    return []


def _receiver(path: Path, options: str) -> Check:
    try:
        if names_a_receiver(path.read_text()):
            return Check("alerts", "ok", f"{path} names a receiver")
    except PermissionError:
        return Check("alerts", "note", f"{path} cannot be read", "run doctor as its owner")
    except FileNotFoundError:
        pass
    return Check("alerts", "note", NOBODY, f"gitquorum init {options} --alert-to URL")


# ---------------------------------------------------------------- what the nodes say


def nodes_reachable(said: Said) -> list[Check]:
    """Nodes of this machine that do not run are reported already."""
    found = []
    for node, state in said.items():
        if not state["running"] and not node.address:
            continue
        if not state["serving"]:
            fix = f"gitquorum kill {node.id} && gitquorum start {node.id}"
            expired = "certificate has expired" in state["reason"]
            elsewhere = "put a new TLS certificate there" if expired else "start it on its machine"
            found.append(Check("nodes", "problem", state["reason"], elsewhere if node.address else fix))
        elif not state["ready"]:
            found.append(Check("nodes", "problem", f"{node.id} cannot write: {state['reason']}", _fix(node, state["reason"])))
        elif state["reason"]:
            found.append(Check("nodes", "note", f"{node.id} is ready to write, but: {state['reason']}"))
        else:
            found.append(Check("nodes", "ok", f"{node.id} is ready to write"))
    return found


def disks_encrypted(said: Said) -> list[Check]:
    found = _by_answer(said, "encrypted")
    checks = []
    if nodes := found.get(True):
        checks.append(Check("encryption", "ok", f"encrypted disk: {nodes}"))
    if nodes := found.get(False):
        checks.append(Check("encryption", "note", f"no encrypted disk: {nodes}", "docs/operations.md, Encrypted disks"))
    if nodes := found.get(None):
        checks.append(Check("encryption", "note", f"nobody can tell whether the disk is encrypted: {nodes}"))
    return checks


def same_program(said: Said) -> list[Check]:
    """A push may reach any node, so ``pre_receive`` has to be the same everywhere."""
    found = _by_answer(said, "pre_receive")
    if len(found) < 2:
        return [Check("pre_receive", "ok", f"the same on {nodes}") for program, nodes in found.items() if program]
    differing = "; ".join(f"{nodes}: {program or 'none'}" for program, nodes in found.items())
    return [Check("pre_receive", "problem", differing, "install the same program on each node, and name it in node.toml")]


def same_hooks(said: Said) -> list[Check]:
    """Any node may send an event, so all need the same targets and the same key."""
    targets, keys = _by_answer(said, "hook_targets"), _by_answer(said, "hook_key")
    if len(targets) > 1:
        differing = "; ".join(f"{nodes}: {' '.join(listed) or 'none'}" for listed, nodes in targets.items())
        return [Check("hook_targets", "problem", differing, "list the same in each node.toml, and restart the nodes")]
    if len(keys) > 1:
        differing = "; ".join(f"{nodes}: fingerprint {key}" for key, nodes in keys.items())
        return [Check("hook_key", "problem", differing, "copy one node's hook.key to the others, and restart them")]
    return [Check("webhooks", "ok", f"the same targets and key on {nodes}") for key, nodes in keys.items() if key]


def history(said: Said) -> list[Check]:
    """K10: a node is ready before it has downloaded the history that it has skipped."""
    members = {node: state for node, state in said.items() if (state["health"] or {}).get("standing") == "member"}
    if not (nodes := _by_answer(members, "history_whole").get(False)):
        return []
    wait = "take no other disk away meanwhile; if it stays so, see docs/operations.md, 'History is missing'"
    return [Check("history", "problem", f"not all past changes are downloaded yet on {nodes}", wait)]


def large_files(said: Said) -> list[Check]:
    """L6: a node that lacks files is no copy of them."""
    checks, wait = [], "take no disk away meanwhile; if it stays so, gitquorum verify names the files"
    for count, nodes in _by_answer(said, "lfs_missing").items():
        if count is None:
            checks.append(Check("large files", "note", f"not counted yet on {nodes}"))
        elif count:
            checks.append(Check("large files", "problem", f"{count:,} lacking on {nodes}", wait))
    stores = _by_answer(said, "lfs_store")
    if len(stores) > 1:
        differing = "; ".join(f"{nodes}: {store or 'none'}" for store, nodes in stores.items())
        checks.append(Check("lfs_store", "problem", differing, "name the same in each node.toml, and restart the nodes"))
    elif store := next(iter(stores), ""):
        checks.append(Check("lfs_store", "note", f"new large files are as durable as {store}; no node has a copy"))
    return checks


def large_bodies(home: Home, cluster: Cluster) -> list[Check]:
    """A proxy may refuse large requests by itself: nginx does from 1 MB. The node refuses this one in its own words."""
    urls = set()
    for node in cluster.nodes:
        with suppress(ValueError, OSError):  # ``configurations`` reports that
            urls.add(Config.from_file(node.config).public_url)
    fix = "raise the proxy's limit: docs/lfs.md, Behind a proxy"
    return [
        Check("proxy", "problem", f"{url} refuses an upload of 2 MiB", fix) for url in sorted(filter(None, urls)) if _cuts(url)
    ]


def _cuts(url: str) -> bool:
    with closing(connection_to(url, 3.0)) as connection, suppress(OSError, HTTPException):
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request("PUT", f"{urlsplit(url).path}/doctor/doctor.git/info/lfs/probe", bytes(2 * 1024**2))
        return connection.getresponse().status == 413
    return False


def _by_answer(said: Said, field: str) -> dict[Any, str]:
    """Which nodes say the same. A node says this only to admins of the cluster."""
    found: dict[Any, list[str]] = {}
    for node, state in said.items():
        if field in (state["health"] or {}):
            answer = state["health"][field]
            found.setdefault(tuple(answer) if isinstance(answer, list) else answer, []).append(node.id)
    return {answer: ", ".join(nodes) for answer, nodes in found.items()}


def _fix(node: NodePlace, reason: str) -> str:
    """The fix for a node that serves but accepts no writes."""
    said = reason.lower()
    if "disk failed" in said:
        return f"dmesg | tail; if the disk is good again: gitquorum kill {node.id} && gitquorum start {node.id}"
    if "is rejoining" in said:
        return (
            "start the missing nodes; if they are gone for good: "
            f"gitquorum rejoin --node {node.id} --from node-1,… --accept-loss (a dry run)"
        )
    if "another process uses the identity" in said:
        return f"stop the other process of {node.id}, then: gitquorum kill {node.id} && gitquorum start {node.id}"
    if "disk full" in said:
        return f"df -h {node.data}; it goes on by itself when there is room"
    return "gitquorum up"


_MACHINE: tuple[Callable[[], list[Check]], ...] = (python_version, git_version, broker_available, clock_set)
_CLUSTER: tuple[Callable[[Home, Cluster], list[Check]], ...] = (
    data_dirs,
    configurations,
    stale_pids,
    node_ports,
    cluster_broker,
    large_bodies,
)
_NODES: tuple[Callable[[Said], list[Check]], ...] = (
    nodes_reachable,
    disks_encrypted,
    same_program,
    same_hooks,
    history,
    large_files,
)
