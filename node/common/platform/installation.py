"""Tells how a node is installed, and which commands start it, stop it, edit its settings and show
its log there.

All advice takes these commands from here, so that it works where it is printed. A node's URL
reveals its installation, because Compose and the Helm chart choose the host names.
"""

import re
import shlex
from dataclasses import dataclass
from typing import Literal
from urllib.parse import urlsplit

from node.common.text.hosts import is_loopback_host

SERVICE = "gitquorum"
NODE_FOLDER = "/srv/gitquorum"
"""The path of a node's folder on its machine."""

_POD = re.compile(r"([^.]+)\.([a-z0-9-]+)-nodes\.([a-z0-9-]+)\.svc")


@dataclass(frozen=True, slots=True)
class Installation:
    """The commands for one node. Each can be pasted into a shell at ``place``."""

    kind: Literal["local", "systemd", "compose", "kubernetes"]
    place: str
    """Where the commands are run, such as ``on git2.example.org``.
    It is empty for a local cluster."""
    start: tuple[str, ...]
    stop: tuple[str, ...]
    restart: tuple[str, ...]
    logs: str
    edit: str
    prefix: str = ""
    """What precedes a ``gitquorum`` command that needs the node's files."""
    zone: str = ""
    """A command that prints the zone of the node's machine, if the installation knows it."""

    def run(self, command: str) -> str:
        return f"{self.prefix}{command}"

    def advice(self, *commands: str) -> str:
        """Formats commands for a sentence."""
        return " && ".join(commands) + (f" ({self.place})" if self.place else "")


def installation_of(node: str, url: str) -> Installation:
    parts = urlsplit(url)
    host = parts.hostname or ""
    if found := _POD.fullmatch(host):
        return _kubernetes(*found.groups())
    if parts.scheme == "http" and host == node:
        return _compose(node)
    return local(node) if parts.scheme == "http" and is_loopback_host(host) else systemd(host)


def local(node: str) -> Installation:
    start = f"gitquorum start {node}"
    kill = f"gitquorum kill {node}"
    edit = _editor(f".gitquorum/{node}/node.toml")
    return Installation(
        kind="local",
        place="",
        start=(start,),
        stop=(kill,),
        restart=(kill, start),
        logs=f"gitquorum logs --node {node}",
        edit=edit,
    )


def systemd(host: str = "") -> Installation:
    """Without a ``host``, the node runs on this machine."""
    return Installation(
        kind="systemd",
        place=host and f"on {host}",
        start=(f"systemctl start {SERVICE}",),
        stop=(f"systemctl stop {SERVICE}",),
        restart=(f"systemctl restart {SERVICE}",),
        logs=f"journalctl -u {SERVICE} -n 20",
        edit=_editor(f"{NODE_FOLDER}/node.toml"),
    )


def _compose(node: str) -> Installation:
    return Installation(
        kind="compose",
        place="beside compose.yaml",
        start=(f"docker compose up -d {node}",),
        stop=(f"docker compose stop {node}",),
        restart=(f"docker compose restart {node}",),
        logs=f"docker compose logs {node}",
        edit=_editor(f".gitquorum-compose/{node}/node.toml"),
        prefix=f"docker compose exec {node} ",
    )


def _kubernetes(pod: str, release: str, namespace: str) -> Installation:
    """The StatefulSet replaces a deleted pod.
    A single pod cannot be stopped, so ``stop`` stops all of them."""
    kubectl = f"kubectl -n {namespace}"
    replace = (f"{kubectl} delete --ignore-not-found pod/{pod}",)
    stop = (f"{kubectl} scale statefulset/{release} --replicas 0",)
    edit = (
        f"helm -n {namespace} upgrade {release} ./chart --reuse-values --set-file extraConfig=FILE"
    )
    logs = f"{kubectl} logs {pod}"
    prefix = f"{kubectl} exec {pod} -- "
    machine = f"{kubectl} get pod {pod} -o jsonpath='{{.spec.nodeName}}'"
    label = r".metadata.labels.topology\.kubernetes\.io/zone"
    zone = f"kubectl get node $({machine}) -o jsonpath='{{{label}}}'"
    return Installation(
        kind="kubernetes",
        place="with access to Kubernetes",
        start=replace,
        stop=stop,
        restart=replace,
        logs=logs,
        edit=edit,
        prefix=prefix,
        zone=zone,
    )


def _editor(path: str) -> str:
    return f"${{EDITOR:-vi}} {shlex.quote(path)}"


def helm_release(host: str) -> str:
    """Returns NAMESPACE/RELEASE, as ``init --helm`` takes it, or an empty string if the host is no
    pod of the chart."""
    found = _POD.fullmatch(host)
    return f"{found[3]}/{found[2]}" if found else ""
