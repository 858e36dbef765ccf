"""Chooses the broker of a local cluster, and starts, kills and stops it.

The order of preference is the given URL, the machine's ``rabbitmq-server`` (run privately), a
Docker engine, and finally the direct transport, without a broker. ``--broker`` is remembered until
it is given again. ``auto`` chooses again at every ``up`` of a cluster that is down. If a broker
that was found automatically does not start, the next one is tried, with a warning. If a broker
requested by name does not start, the command fails. But if the cluster has used it before, the
nodes start without it.

With a URL, all nodes use that URL: RabbitMQ refuses a message whose ``user_id`` is not the
connection's user, so the nodes share the URL's user, and only the signature identifies a sender.
The user needs configure, write and read access to the vhost: each node declares the topology itself
when it connects. The vhost must not be used for anything else, nor by a second cluster.

``status`` imports this module. So the topology and the settings model, which load slowly, are
imported only where needed.
"""

import json
import secrets
import time
from collections.abc import Iterator, Mapping
from typing import Any, Protocol
from urllib.parse import quote, urlsplit

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, at_once, get
from node.cli.deploy.local import docker, regions, sockets
from node.cli.deploy.local.home import BrokerChoice, Cluster, ClusterNode, Home
from node.cli.deploy.local.rabbitmq import PrivateRabbitmq, RabbitmqRefused, server_script
from node.common.answers import nodes as answers
from node.common.text.files import read_json
from node.common.text.hosts import url_host
from node.protocol.model.ids import NodeId
from node.storage.files import write_private_text
lazy from broker.topology import OPERATOR, VHOST, definitions
lazy from node.cli.deploy.local.settings_file import set_transport
lazy from node.config import Config

_WAITING = {
    "local": "starting rabbitmq-server privately …",
    "docker": "starting RabbitMQ in Docker (the first time its image is pulled) …",
    "url": "connecting to the broker …",
    "direct": "using no broker …",
}
CONNECT_TIMEOUT_S = 10.0
"""How long ``up`` waits for the nodes to connect to a running broker."""
_MEANWHILE = "messages go over HTTP until the broker is back"
KINDS = ("auto", "local", "docker", "direct")


class ClusterBroker(Protocol):
    """The interface shared by all kinds of broker."""

    ours: bool
    """Whether this cluster started the broker, and may therefore kill it."""

    def running(self) -> bool: ...

    def start(self) -> BrokerChoice:
        """Starts the broker if it is not running, and waits until it serves.
        Raises ``CommandError``."""
        ...

    def stop(self) -> None: ...

    def kill(self) -> None: ...

    def stop_for_new_users(self) -> None:
        """Stops the broker so that the next ``start`` creates the new nodes' users.
        Running nodes use HTTP meanwhile."""
        ...


def check_wanted(wanted: str) -> str:
    """Validates the value of ``--broker``.

    Raises:
        CommandError: USAGE.
    """
    if wanted not in KINDS and not all(map(_usable, _urls(wanted))):
        raise CommandError(
            f"--broker must be one of {', '.join(KINDS)} or amqp://user:password@host:port/vhost",
            Exit.USAGE,
        )
    return wanted


def _urls(wanted: str) -> list[str]:
    """Splits a comma-separated list of URLs, one for each broker of a RabbitMQ cluster."""
    return [url.strip() for url in wanted.split(",")]


def _usable(url: str) -> bool:
    parts = urlsplit(url)
    try:
        return (
            parts.scheme in ("amqp", "amqps") and bool(parts.hostname) and (parts.port or 5672) > 0
        )
    except ValueError:
        return False


def broker_of(home: Home, cluster: Cluster, image: str = docker.IMAGE) -> ClusterBroker:
    """The broker that ``cluster`` was configured for."""
    return _make(cluster.broker.kind, home, cluster, cluster.broker.wanted, image)


def choose(
    home: Home, cluster: Cluster, wanted: str, reporter: Reporter, image: str = docker.IMAGE
) -> Cluster:
    """Finds a broker, starts it, and points every node's configuration at it. No node may be
    running.

    Raises:
        CommandError: the broker that was requested by name is new to this cluster, and not
            available.
    """
    for kind in _candidates(wanted):
        try:
            with reporter.waiting(_WAITING[kind]):
                choice = _make(kind, home, cluster, wanted, image).start()
        except CommandError as error:
            if wanted == cluster.broker.wanted != "auto":
                reporter.warning(f"{error}; {_MEANWHILE}")
                return cluster
            if wanted != "auto":
                raise
            reporter.warning(f"{error}; looking for another broker")
            continue
        configure(home, cluster, choice)
        return home.save_broker(cluster, choice)
    raise CommandError("no broker could be started")


def restart(broker: ClusterBroker, reporter: Reporter) -> bool:
    """Restarts the broker while the nodes are running, and returns whether it is up.
    The nodes also work without it."""
    try:
        with reporter.waiting("starting the broker again …"):
            broker.start()
    except CommandError as error:
        reporter.warning(f"{error}; {_MEANWHILE}")
        return False
    return True


def stop_unrecorded(home: Home, cluster: Cluster) -> None:
    """Stops a broker that was never recorded.
    This happens if ``up`` is killed just after it starts the broker."""
    if cluster.broker.kind in ("local", "docker") or not home.broker_folder.is_dir():
        return
    if any(home.broker_folder.iterdir()):
        PrivateRabbitmq(home.broker_folder).stop()
    elif docker.engine():  # the folder is empty if the broker runs in a container
        docker.Container(home.broker_folder).remove()


def wait_connected(cluster: Cluster, reporter: Reporter) -> None:
    """Waits for the nodes to connect to the broker.
    Readiness alone would not reveal a wrong password or vhost."""
    give_up_at = time.monotonic() + CONNECT_TIMEOUT_S
    while True:
        seen = at_once(_broker_health, cluster.nodes)
        if time.monotonic() >= give_up_at or not any(
            each["state"] == "down" or each.get("fallback") for each in seen if each
        ):
            break
        time.sleep(0.1)
    for node, each in zip(cluster.nodes, seen, strict=True):
        if each and each["state"] == "down":
            reporter.warning(f"{node.id} cannot use RabbitMQ: {each['detail']}; {_MEANWHILE}")


def _broker_health(node: ClusterNode) -> answers.Broker | None:
    try:
        return get(node.url, "/health", timeout_s=3.0).body_as(answers.Health).get("broker")
    except NodeSilent:
        return None


def _candidates(wanted: str) -> Iterator[str]:
    """Yields the kinds of broker to try, in order.
    Each kind is probed only after the previous kinds have failed."""
    if wanted != "auto":
        yield wanted if wanted in KINDS else "url"
        return
    if server_script() is not None:
        yield "local"
    if docker.engine():
        yield "docker"
    yield "direct"


def configure(home: Home, cluster: Cluster, choice: BrokerChoice) -> None:
    """Writes the broker's address into each node's configuration."""
    if choice.kind == "url" and urlsplit(choice.wanted).username in {
        node.id for node in cluster.nodes
    }:
        # If the broker user has a node's name, that node requires user_id to match the sender, and
        # rejects its peers' messages.
        raise CommandError(
            "the user in the broker URL must not have the name of a node, "
            "because all nodes share that user",
            Exit.USAGE,
        )
    words = passwords(home, cluster) if choice.kind in ("local", "docker") else {}
    for node in cluster.nodes:
        url: str | None = None
        if choice.kind == "url":
            url = choice.wanted
        elif words:
            login = f"{quote(node.id, safe='')}:{words[node.id]}"
            url = f"amqp://{login}@127.0.0.1:{choice.amqp_port}/{quote(VHOST, safe='')}"
        if url and node.region in cluster.regions[1:]:
            url = _through_link(url, *regions.broker_address(cluster, node.region))
        set_transport(node.config, url)


def check_linkable(wanted: str) -> None:
    """Raises ``CommandError`` (USAGE) unless the broker is a single AMQP URL without TLS. The link
    supports nothing else."""
    if wanted not in KINDS and (len(_urls(wanted)) > 1 or urlsplit(wanted).scheme != "amqp"):
        raise CommandError(
            "in a cluster with regions, --broker must be a single amqp:// URL without TLS",
            Exit.USAGE,
        )


def _through_link(url: str, host: str, port: int) -> str:
    parts = urlsplit(url)
    user, at, _ = parts.netloc.rpartition("@")
    return parts._replace(netloc=f"{user}{at}{host}:{port}").geturl()


def management_user() -> str:
    return OPERATOR


def passwords(home: Home, cluster: Cluster) -> dict[str, str]:
    """Returns the password of each broker user (one per node, and the operator), generating any
    that are missing."""
    file = home.passwords
    try:
        known: dict[str, str] = read_json(file)
    except FileNotFoundError:
        known = {}
    missing = [
        name
        for name in (*(node.id for node in cluster.nodes), management_user())
        if name not in known
    ]
    if missing:
        known |= {name: secrets.token_urlsafe(24) for name in missing}
        write_private_text(file, json.dumps(known, indent=2) + "\n")
    return known


def _definitions(home: Home, cluster: Cluster) -> Mapping[str, Any]:
    words = passwords(home, cluster)
    members = [NodeId(node.id) for node in cluster.nodes]
    config = Config.from_file(cluster.nodes[0].config)
    return definitions(members, words, config.inspect_length, queue_type=config.queue_type)


def _make(kind: str, home: Home, cluster: Cluster, wanted: str, image: str) -> ClusterBroker:
    match kind:
        case "local":
            return _Local(home, cluster, wanted)
        case "docker":
            return _Docker(home, cluster, wanted, image)
        case "url":
            return _Given(wanted)
        case _:
            return _Direct(wanted)


class _Local:
    """The machine's own rabbitmq-server, run from ``.gitquorum/broker``."""

    ours = True

    def __init__(self, home: Home, cluster: Cluster, wanted: str) -> None:
        self._home = home
        self._cluster = cluster
        self._wanted = wanted
        self._server = PrivateRabbitmq(home.broker_folder)

    def running(self) -> bool:
        return self._server.endpoints() is not None

    def start(self) -> BrokerChoice:
        try:
            at = self._server.start(_definitions(self._home, self._cluster))
        except RabbitmqRefused as error:
            raise CommandError(str(error)) from error
        return BrokerChoice("local", self._wanted, at.amqp_port, at.management_port)

    def stop(self) -> None:
        self._server.stop()

    def kill(self) -> None:
        self._server.kill()

    def stop_for_new_users(self) -> None:
        self._server.stop()


class _Docker:
    """A broker in a Docker container.
    The ports are chosen when the container is created, and never change."""

    ours = True

    def __init__(self, home: Home, cluster: Cluster, wanted: str, image: str) -> None:
        self._home = home
        self._cluster = cluster
        self._wanted = wanted
        self._container = docker.Container(home.broker_folder, image)

    def running(self) -> bool:
        return self._container.running()

    def start(self) -> BrokerChoice:
        known = self._cluster.broker
        if known.kind == "docker" and self._container.exists():
            self._container.start()
            self._container.wait(known.amqp_port)
            return known
        if not docker.engine():
            raise CommandError(
                "no Docker engine answers; start it, or use --broker local or --broker direct"
            )
        amqp, management = sockets.free_ports(2)
        self._container.create(_definitions(self._home, self._cluster), amqp, management)
        try:
            self._container.wait(amqp)
        except BaseException:
            # cluster.json does not list the container yet, so no later command could remove it.
            self._container.remove()
            raise
        return BrokerChoice(
            "docker", self._wanted, amqp, management, container=self._container.name
        )

    def stop(self) -> None:
        self._container.remove()

    def kill(self) -> None:
        self._container.kill()

    def stop_for_new_users(self) -> None:
        self._container.redefine(_definitions(self._home, self._cluster))


class _NotOurs:
    """Common to the kinds for which this cluster runs no broker."""

    ours = False

    def stop(self) -> None:
        """There is nothing to stop."""

    def kill(self) -> None:
        """There is nothing to kill."""

    def stop_for_new_users(self) -> None:
        """The nodes share one user, or need none."""


class _Given(_NotOurs):
    """An externally managed broker or RabbitMQ cluster. It is never started or stopped.
    One responding broker is enough."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._addresses = [_address(each) for each in _urls(url)]

    def running(self) -> bool:
        return any(_answers(*place) for place in self._addresses)

    def start(self) -> BrokerChoice:
        if not self.running():
            where = " or ".join(url_host(host, port) for host, port, _ in self._addresses)
            raise CommandError(
                f"no AMQP broker answers at {where}; start it, or use --broker auto",
                Exit.UNAVAILABLE,
            )
        host, port, _ = self._addresses[0]
        return BrokerChoice("url", self._url, port, host=host)


class _Direct(_NotOurs):
    """The direct transport, which has no broker to run."""

    def __init__(self, wanted: str) -> None:
        self._wanted = wanted

    def running(self) -> bool:
        return True

    def start(self) -> BrokerChoice:
        return BrokerChoice("direct", self._wanted)


def _address(url: str) -> tuple[str, int, bool]:
    """Host, port, and whether it uses TLS."""
    parts = urlsplit(url)
    tls = parts.scheme == "amqps"
    return parts.hostname or "", parts.port or (5671 if tls else 5672), tls


def _answers(host: str, port: int, tls: bool) -> bool:
    return sockets.connects(host, port) if tls else sockets.speaks_amqp(host, port, 3.0)
