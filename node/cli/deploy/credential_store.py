"""Chooses the credential to send to each address, so that a node can identify the caller.

- **An operator's secret**, if this user can read a node's private key. It is sent only to the known
  addresses of that cluster's nodes, so that ``--node http://elsewhere`` cannot capture it.
- Otherwise, in this order: ``GITQUORUM_TOKEN``, the token from ``gitquorum login``, or git's stored
  password for the address.

No secret is passed on a command line, where ``ps`` would show it.
"""

import os
import threading
import time
from collections.abc import Mapping
from urllib.parse import urlsplit

from node.cli.client import git, store
from node.cli.client.connection.urls import origin_of
from node.cli.client.errors import CommandError
from node.cli.client.git import settings_environment
from node.cli.client.store import clean_token
from node.cli.deploy.local import git_credentials, regions
from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.cli.deploy.local.link_files import LinkFiles
from node.common.text.files import read_toml
lazy from node.cli.deploy.local import processes
lazy from node.cli.deploy.local.folders import newest_list
lazy from node.common.crypto.keys import KeyRefused, read_private
lazy from node.protocol.model.ids import NodeId
lazy from node.records.access.credentials import operators

TOKEN_VARIABLE = "GITQUORUM_TOKEN"
RENEWED_AFTER_S = 240.0
"""An operator's secret is valid for ten minutes.
Renewing it earlier leaves a margin for clock skew."""


class CredentialStore:
    """Finds the current user's credentials. The search includes the ``home`` folder. This class is
    thread-safe.

    With ``prefers_token``, ``GITQUORUM_TOKEN`` takes precedence over a node's key.
    """

    def __init__(self, home: Home, *, prefers_token: bool = False) -> None:
        self._home = home
        self._prefers_token = prefers_token
        self._lock = threading.Lock()
        self._signed: dict[str, tuple[float, str]] = {}
        """Caches a pair (signing time, operator's secret) for each node."""
        self._own: dict[str, str] = {}
        self._peers: dict[str, str | None] = {}

    def add_peer(self, url: str, entry: str | None) -> None:
        """Registers a node that was discovered through the node at ``entry``.
        The token for ``entry``, if any, is reused."""
        self._peers[url] = entry

    def secret(self, url: str) -> str:
        """Returns the secret for the node at ``url``, or an empty string if no secret is available
        or needed."""
        if url in self._peers:
            entry = self._peers[url]
            return self.own(entry) if entry else ""
        cluster = self._cluster()
        node = self._node_at(cluster, url) if cluster else None
        if (
            cluster is None
            or node is None
            or (self._prefers_token and os.environ.get(TOKEN_VARIABLE))
        ):
            return self.own(url)
        if self._home.exists and not _is_running(node):
            return ""  # the node is down, so anything listening on its port is another process
        # An open cluster needs no token, but exempts a restore only if it is an operator's.
        return self.operator(node.id) or ("" if _is_open(cluster) else self.own(url))

    def sign_in_code(self, url: str) -> str:
        """Returns the code that signs an operator in to the web UI at ``url``, or an empty string
        for other users."""
        cluster = self._cluster()
        if cluster and _is_open(cluster):
            return ""
        signed = self.secret(url) in [secret for _, secret in self._signed.values() if secret]
        return self._sign(operators.PAGE) if signed else ""

    def own(self, url: str) -> str:
        """Returns the user's own token, even if an operator's secret is available.
        Used for requests about the user."""
        given = clean_token(os.environ.get(TOKEN_VARIABLE, ""), TOKEN_VARIABLE)
        if given:
            return given
        with self._lock:
            if url not in self._own:
                login = None if self._home.has_node(url) else store.find(url)
                self._own[url] = login.token if login else self._from_git(url).get("password", "")
            return self._own[url]

    def replace_own(self, url: str, new: str) -> bool:
        """Saves a new token wherever the user's own one is saved. Returns whether later commands
        will use it. Raises ``CommandError`` and ``OSError``."""
        old = self.own(url)
        store.replace_token(old, new)
        cluster = self._cluster()
        if cluster and cluster.account and old in git_credentials.secrets(self._home):
            git_credentials.store(self._home, cluster, new)
        saved = self._from_git(url)
        if saved.get("password") == old:
            self._git_credential("approve", saved | {"password": new})
        with self._lock:
            self._own.clear()
        return self.own(url) == new

    def operator(self, to: str = "") -> str:
        """Signs an operator's secret with the first readable node key, if any.
        If ``to`` is set, only that node accepts it."""
        with self._lock:
            made_at, secret = self._signed.get(to, (float("-inf"), ""))
            if time.monotonic() - made_at > RENEWED_AFTER_S:
                secret = self._sign(to)
                self._signed[to] = time.monotonic(), secret
            return secret

    def _sign(self, to: str) -> str:
        cluster = self._cluster()
        if cluster is None:
            return ""
        listed = newest_list(cluster.nodes)
        # The cluster refuses the keys of removed nodes.
        removed = listed.having("removed") if listed else ()
        for node in sorted(cluster.nodes, key=lambda each: each.id in removed):
            if not node.key.resolve().is_relative_to(self._home.folder.resolve()):
                continue  # an untrusted folder may contain a symlink to another cluster's key
            try:
                key = read_private(node.key)
            except KeyRefused:
                continue
            return operators.secret(cluster.name, NodeId(node.id), int(time.time()), key.sign, to)
        return ""

    def _node_at(self, cluster: Cluster, url: str) -> ClusterNode | None:
        """Finds the node at ``url``.
        In a local cluster with regions, ``url`` may also be the node's inter-region address."""
        if cluster.regions and _is_running(LinkFiles.within(self._home.folder)):
            linked = cluster.regions
        else:
            linked = ()
        # After a swap, two nodes match.
        for node in sorted(cluster.nodes, key=lambda each: each.folder != self._home.folder):
            known = (node.url, *(regions.url_from(cluster, each, node) for each in linked))
            if origin_of(url) in map(origin_of, known):
                return node
        return None

    def _cluster(self) -> Cluster | None:
        try:
            return self._home.load()
        except CommandError:
            return None

    def _from_git(self, url: str) -> dict[str, str]:
        """Returns the fields of the credential that git would send."""
        protocol, host = origin_of(url)
        path = urlsplit(url).path.strip("/")
        return self._git_credential("fill", {"protocol": protocol, "host": host, "path": path})

    def _git_credential(self, action: str, fields: Mapping[str, str]) -> dict[str, str]:
        """Git may query its helpers, but does not prompt the user."""
        settings = git_credentials.settings(self._home) if self._cluster() else []
        quiet = {"GIT_TERMINAL_PROMPT": "0", "GIT_ASKPASS": "", "GCM_INTERACTIVE": "never"}
        lines = [f"{name}={value}\n" for name, value in fields.items() if value]
        try:
            done = git.run(
                "credential",
                action,
                given="".join(lines) + "\n",
                environment={**os.environ, **settings_environment(settings, os.environ), **quiet},
            )
        except CommandError:
            return {}
        found = dict(line.partition("=")[::2] for line in done.stdout.splitlines())
        return found if done.returncode == 0 else {}


def _is_running(place: ClusterNode) -> bool:
    return processes.running(place) is not None


def _is_open(cluster: Cluster) -> bool:
    """Whether the cluster's nodes are configured without access control."""
    for node in cluster.nodes:
        try:
            return read_toml(node.config).get("access") == "open"
        except OSError, ValueError:
            continue
    return False
