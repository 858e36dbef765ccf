"""The ``.gitquorum/`` folder: all files of a local cluster. This module starts and ends no process.

    .gitquorum/                 mode 0700: it holds private keys and broker passwords
      .gitignore                keeps these files out of a surrounding Git repository
      cluster.json              nodes, ports, the broker that was chosen, and the first account
      cluster.json.unfinished   replaces it while the cluster is created or deleted, and marks the
                                nodes' folders as invalid
      passwords.json            passwords of the broker's users: one per node, and
                                gitquorum-operator for the management UI
      git-credentials           this user's token, as git stores it
      open.html                 redirects a browser to the web UI; written by gitquorum open
      lock                      ensures that only one command changes the cluster at a time
      prometheus.yml rules.yml  for a Prometheus that the user starts
                                (``node.cli.deploy.observability.programs``)
      broker/                   the private RabbitMQ's own folder
      link/                     with regions: the proxy between them, its settings and its log
      node-1/
        node.toml               its configuration (``node.config``)
        key.pem                 its private key
        hook.key  ssh.key       the webhook key and the SSH host keys, the same on all nodes
        data/                   repositories and journal
        log  log.1              its latest output, and the previous 16 MiB
        process.json            pid and start time of its last process

``cluster.json`` is replaced by rename, so a reader without the lock (``status``) sees the old one
or the new one.

The folder may also be a single node's (``/etc/gitquorum`` in a container). It then holds
``key.pem`` and ``node.toml``, which names the other nodes. Commands that query nodes work there,
but commands that start or stop processes refuse to run.
"""

import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from node.cli.client.connection.urls import node_url
from node.cli.client.errors import CommandError, Exit
from node.common.platform.installation import Installation, installation_of, local
from node.common.platform.locks import try_lock
from node.common.text.files import InvalidFile, read_json, read_toml
from node.common.text.hosts import url_host
from node.common.text.shell import quoted
from node.storage import gitignore
from node.storage.files import write_private_text
lazy from node.storage.node_list import load_nodes

FOLDER = ".gitquorum"
LOCK_WAIT_S = 120.0
"""Must exceed the longest run of ``up``, so that a second ``up`` can wait for the first one."""

METRICS_ABOVE = 1000
"""The offset of a node's metrics port from its main port."""
SSH_ABOVE = 20
"""The offset of a node's SSH port from its main port."""

IGNORED = (
    "/.gitignore",
    "/cluster.json*",
    "/passwords.json*",
    "/git-credentials*",
    "/open.html*",
    "/lock",
    "/drill.lock",
    "/prometheus.yml*",
    "/rules.yml*",
    "/alertmanager.yml*",
    "/dashboard.json*",
    "/observability/",
    "/broker/",
    "/link/",
    "/link.removed/",
    "/node-[0-9]*",
)
"""The cluster's files are named one by one, because ``--directory`` may be a folder that also holds
the user's own."""

_FORMAT = 1


@dataclass(frozen=True, slots=True)
class ClusterNode:
    """One node of the cluster: its port and its files."""

    id: str
    port: int
    folder: Path
    address: str = ""
    """The node's URL. It is set only if the cluster is not local, in which case this command does
    not manage the process."""
    region: str = ""
    """The node's region. Set only in a cluster created with ``up --regions``."""

    @property
    def url(self) -> str:
        return self.address or f"http://127.0.0.1:{self.port}"

    @property
    def installation(self) -> Installation:
        return installation_of(self.id, self.address) if self.address else local(self.id)

    @property
    def is_here(self) -> bool:
        """Whether this shell can start and stop the node."""
        return not self.address or (self.installation.kind == "systemd" and self.config.is_file())

    @property
    def metrics_port(self) -> int:
        return self.port + METRICS_ABOVE

    @property
    def config(self) -> Path:
        return self.folder / "node.toml"

    @property
    def key(self) -> Path:
        return self.folder / "key.pem"

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def log(self) -> Path:
        return self.folder / "log"

    @property
    def process(self) -> Path:
        return self.folder / "process.json"


@dataclass(frozen=True, slots=True)
class BrokerChoice:
    """The broker that the nodes are configured for."""

    kind: str = "direct"
    """``local``, ``docker``, ``url`` or ``direct``."""
    wanted: str = "auto"
    """The value of ``--broker``.
    With ``auto``, the broker is chosen again whenever a stopped cluster is started."""
    amqp_port: int = 0
    management_port: int = 0
    host: str = "127.0.0.1"
    container: str = ""
    """The name of the Docker container, if there is one."""

    @property
    def title(self) -> str:
        where = {
            "local": f"RabbitMQ (private rabbitmq-server, 127.0.0.1:{self.amqp_port})",
            "docker": f"RabbitMQ (Docker container {self.container}, 127.0.0.1:{self.amqp_port})",
            "url": f"RabbitMQ at {url_host(self.host, self.amqp_port)} (the URL given)",
        }
        return where.get(self.kind, "no broker: direct transport (HTTP between the nodes)")

    @property
    def management_url(self) -> str | None:
        return f"http://127.0.0.1:{self.management_port}/" if self.management_port else None


@dataclass(frozen=True, slots=True)
class Cluster:
    """The content of ``cluster.json``."""

    name: str
    nodes: tuple[ClusterNode, ...]
    broker: BrokerChoice
    account: str = ""
    """The account created by ``up`` for the current user. Empty if there is no account yet."""
    regions: tuple[str, ...] = ()
    """The regions connected by the link.
    The first region founded the cluster, and hosts the broker."""

    def node(self, name: str) -> ClusterNode:
        """Finds a node by its id, or by its number alone.

        Raises:
            CommandError: NOT_FOUND.
        """
        for node in self.nodes:
            if name in (node.id, node.id.removeprefix("node-")):
                return node
        raise CommandError(
            f"no node {name!r}; the nodes are: {', '.join(node.id for node in self.nodes)}",
            Exit.NOT_FOUND,
        )


class NoCluster(CommandError):
    """The folder holds neither a cluster nor a node."""

    def __init__(
        self,
        folder: Path,
        advice: str = "this command needs a node's files, so run it on a node's machine",
    ) -> None:
        super().__init__(
            f"no cluster in {folder}; {advice}. To use another folder, add --directory. "
            "For a local cluster, start one with: gitquorum up",
            Exit.NOT_FOUND,
        )


def how_to_run(installation: Installation) -> str:
    start = " && ".join(installation.start)
    stop = " && ".join(installation.stop)
    return (
        f"To stop the node, run: {installation.advice(stop)}. To start it: {start}. "
        f"To read its log: {installation.logs}"
    )


class Home:
    """The folder of a local cluster, or of a single node."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.absolute()

    def __repr__(self) -> str:
        return f"<Home {self.folder}>"

    @property
    def file(self) -> Path:
        return self.folder / "cluster.json"

    @property
    def unfinished(self) -> Path:
        return self.folder / "cluster.json.unfinished"

    @property
    def broker_folder(self) -> Path:
        return self.folder / "broker"

    @property
    def passwords(self) -> Path:
        return self.folder / "passwords.json"

    @property
    def credentials(self) -> Path:
        return self.folder / "git-credentials"

    @property
    def config(self) -> Path:
        """The path of ``node.toml``, which exists only in the folder of a single node."""
        return self.folder / "node.toml"

    @property
    def exists(self) -> bool:
        return self.file.is_file()

    @property
    def node_folders(self) -> list[Path]:
        """The nodes' folders.
        They are found by name, so folders left by an interrupted ``init`` are included."""
        return sorted(
            each
            for each in self.folder.glob("node-*")
            if each.name[5:].isdecimal() and each.is_dir()
        )

    def has_node(self, url: str) -> bool:
        try:
            return node_url(url) in (node_url(node.url) for node in self.load().nodes)
        except CommandError:
            return False

    def check_found(self) -> None:
        """Checks that an automatically discovered folder has private permissions. A cloned
        repository could contain a malicious folder that steals tokens or starts programs, but git
        cannot check out a folder with private permissions.

        Raises:
            CommandError: the folder may not belong to the current user.
        """
        # ``isdir`` is also false if the current directory is inaccessible, as after sudo -u.
        if not os.path.isdir(self.folder):
            return
        if sys.platform == "win32":  # no folder has private permissions there
            raise CommandError(
                f"{self.folder} may come from a git clone; run this command in another folder"
            )
        if self.folder.stat().st_mode & 0o077:
            raise CommandError(
                f"{self.folder} is not private and may come from a git clone; if you trust it, "
                f"run: chmod 700 {quoted(self.folder)}"
            )
        if self.config.is_file() and not self.exists:
            raise CommandError(
                f"{self.folder} is the folder of one node; if you trust it, select it with: "
                f"-C {quoted(self.folder)}",
                Exit.USAGE,
            )

    def make(self) -> None:
        """Creates the folder, with only its ``.gitignore``.
        An existing folder keeps its mode, as each secret file is private anyway."""
        self.folder.parent.mkdir(parents=True, exist_ok=True)
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self.keep_out_of_git()

    def keep_out_of_git(self) -> None:
        """Raises ``OSError``."""
        if self.config.is_file() and not self.exists:
            gitignore.ignore_folder(self.folder)
        else:
            gitignore.ignore(self.folder, *IGNORED)

    def local_node(self, node_id: str, port: int, region: str = "") -> ClusterNode:
        return ClusterNode(node_id, port, self.folder / node_id, region=region)

    def load(self) -> Cluster:
        """Raises ``CommandError`` if there is no cluster here, or its file is damaged."""
        try:
            return self._parse(read_json(self.file))
        except FileNotFoundError:
            if self.config.is_file():
                return self._of_one_node()
            raise NoCluster(self.folder) from None
        except (ValueError, KeyError, TypeError) as error:
            raise CommandError(
                f"{self.file} is damaged ({error}); correct it or restore a copy. The repositories "
                "are not affected, and each node still starts with: "
                f"gitquorum serve --config {quoted(self.folder)}/NODE/node.toml"
            ) from error

    def _parse(self, data: dict[str, Any]) -> Cluster:
        if data["format"] != _FORMAT:
            raise ValueError(f"format {data['format']} is not supported by this version")
        nodes = tuple(
            self.local_node(node["id"], int(node["port"]), node.get("region", ""))
            for node in data["nodes"]
        )
        regions = tuple(data.get("regions", ()))
        return Cluster(
            name=data["name"],
            nodes=nodes,
            broker=BrokerChoice(**data["broker"]),
            account=data.get("account", ""),
            regions=regions,
        )

    def _of_one_node(self) -> Cluster:
        try:
            settings = read_toml(self.config)
            me = settings["node_id"]
            url = settings.get("amqp_url", "")
            nodes = tuple(
                ClusterNode(node, 0, self.folder if node == me else self.folder / node, address)
                for node, address in self._addresses(settings).items()
            )
        except InvalidFile as error:
            raise CommandError(str(error)) from error
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise CommandError(
                f"{self.config} cannot be used: {error!r}; correct the file"
            ) from error

        broker = urlsplit(url.partition(",")[0])
        port = broker.port or (5671 if broker.scheme == "amqps" else 5672)
        choice = (
            BrokerChoice("url", url, port, host=broker.hostname or "") if url else BrokerChoice()
        )
        return Cluster(settings.get("cluster", "gitquorum"), nodes, choice)

    def _addresses(self, settings: dict[str, Any]) -> dict[str, str]:
        """Returns the members' addresses as last recorded by this folder's node.
        That node's own address is as configured."""
        configured = {each["id"]: each["url"].rstrip("/") for each in settings["members"]}
        listed = load_nodes(self.folder / settings.get("data_dir", "data"), self.folder / "key.pem")
        if listed is None:
            return configured

        found: dict[str, str] = {}
        for node, each in listed.nodes.items():
            if each.state != "removed":
                url = each.address(configured.get(node))
                found[node] = configured.get(node, url) if node == settings["node_id"] else url
        return found

    def save(self, cluster: Cluster) -> None:
        self.make()
        data = {
            "format": _FORMAT,
            "name": cluster.name,
            "nodes": [_saved_node(node) for node in cluster.nodes],
            "broker": asdict(cluster.broker),
            "account": cluster.account,
        }
        if cluster.regions:
            data["regions"] = cluster.regions

        text = json.dumps(data, indent=2) + "\n"
        if self.unfinished.exists():
            write_private_text(self.unfinished, text)
            self.unfinished.replace(self.file)
        else:
            write_private_text(self.file, text)

    def mark_unfinished(self) -> None:
        """Atomically marks the node folders as invalid until the next ``save``. The mark prevents a
        partial cluster from starting after a command was killed while creating or deleting the
        folders."""
        if self.exists:
            self.file.replace(self.unfinished)
        else:
            self.unfinished.touch(0o600)

    def save_broker(self, cluster: Cluster, broker: BrokerChoice) -> Cluster:
        changed = replace(cluster, broker=broker)
        if changed != cluster:
            self.save(changed)
        return changed

    @contextmanager
    def locked(self, wait_s: float = LOCK_WAIT_S, *, make: bool = False) -> Iterator[None]:
        """Locks the cluster against changes by other commands, until exit. If ``make`` is set,
        creates the folder first.

        Raises:
            CommandError: NOT_FOUND if there is no folder; USAGE for a node's folder; UNAVAILABLE if
                another command does not finish in ``wait_s``.
        """
        if self.config.is_file() and not self.exists:
            own = next((node for node in self.load().nodes if node.folder == self.folder), None)
            advice = f". {how_to_run(own.installation)}" if own else ""
            raise CommandError(
                f"{self.folder} is the folder of one node, not of a local cluster: "
                f"specify another folder with --directory{advice}",
                Exit.USAGE,
            )
        if make:
            self.make()
        elif not self.folder.is_dir():
            self.load()  # raises ``NoCluster``

        give_up_at = time.monotonic() + wait_s
        with open(self.folder / "lock", "w") as file:
            while not try_lock(file.fileno()):
                if time.monotonic() >= give_up_at:
                    raise CommandError(
                        f"another gitquorum command is running in {self.folder}; try again",
                        Exit.UNAVAILABLE,
                    )
                time.sleep(0.1)
            yield


def _saved_node(node: ClusterNode) -> dict[str, object]:
    saved: dict[str, object] = {"id": node.id, "port": node.port}
    if node.region:
        saved["region"] = node.region
    return saved
