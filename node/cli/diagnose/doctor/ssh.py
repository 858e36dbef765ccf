"""Checks SSH by performing a key exchange with each node at its advertised address."""

import asyncio
import os
from urllib.parse import urlsplit

lazy import asyncssh

from node.cli.client.connection.proxy import proxy_for
from node.cli.client.connection.urls import is_loopback
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.deploy.local.home import ClusterNode
from node.cli.diagnose.doctor.statuses import Statuses
from node.common.answers.nodes import Ssh
from node.service.checks.check import Check

TIMEOUT_S = 10.0


def ssh_works(statuses: Statuses) -> list[Check]:
    nodes = [
        node
        for node, state in statuses.items()
        if state["health"] and state["health"].get("ssh", "open") == "open"
    ]
    return [check for check in at_once(_probe, nodes) if check]


def _probe(node: ClusterNode) -> Check | None:
    try:
        announced = get(node.url, "/-/ssh").body_as(Ssh)
    except NodeSilent as error:
        return Check("ssh", "problem", str(error), "gitquorum status")
    url = announced.get("url")
    if not url:
        return None
    # e.g. a container port that is published only on loopback.
    is_private = is_loopback(url) and not is_loopback(node.url)
    if is_private or proxy_for(node.url):
        return Check("ssh", "note", f"{node.id}: {url} cannot be tested from here")
    problem = asyncio.run(_handshake(url, announced["known_hosts"]))
    if problem:
        return Check(
            "ssh",
            "problem",
            f"{node.id}: {url}: {problem}",
            "check its log, public_ssh, ssh_host and the firewall",
        )
    return Check("ssh", "ok", f"{node.id} accepts connections at {url}")


async def _handshake(url: str, known_hosts: list[str]) -> str:
    """Returns the problem, or an empty string if there is none.
    The user's SSH configuration and keys are not used."""
    # asyncssh insists on a local user name, which a container's user may lack.
    os.environ.setdefault("LOGNAME", "git")
    parts = urlsplit(url)
    options = asyncssh.SSHClientConnectionOptions(
        config=None, client_keys=None, known_hosts=None, username="git"
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            key = await asyncssh.get_server_host_key(
                parts.hostname or "", parts.port or 22, config=None, options=options
            )
    except (OSError, asyncssh.Error) as error:
        return f"the handshake failed: {str(error) or 'timed out'}"
    if key is None or not any(
        key.export_public_key().decode().split()[1] in line for line in known_hosts
    ):
        return "the server there does not have this cluster's host key"
    return ""
