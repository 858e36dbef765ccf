"""Runs tests on an external broker at a given URL, and restores the broker's original state
afterwards.

``GivenBroker`` creates the vhost ``gitquorum`` and the nodes' users, and removes them afterwards.
It refuses to run if they exist and were not created by a test. ``GivenVhost`` hosts a whole
cluster, whose nodes all log in as the user in the URL.
"""

from contextlib import closing
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlsplit

import pika
from pika.exceptions import ChannelClosedByBroker

from broker.topology import EXCHANGE, INSPECT_QUEUE, OPERATOR, VHOST, for_cluster
from node.protocol.model.ids import NodeId
from tests.support.cluster.brokers import ADMIN, MEMBERS, Broker, broker_definitions
from tests.support.cluster.management import Management, word
from tests.support.cluster.sources import Source, SourceRefused

MADE_BY_TESTS = "made by the tests of gitquorum; may be deleted"


class GivenBroker(Broker):
    """Creates a vhost and users on an external broker.
    The user in the broker's URL must be an administrator."""

    def __init__(self, source: Source) -> None:
        assert source.management is not None
        self._master = source.management
        parts = urlsplit(source.url)
        super().__init__(parts.hostname or "", parts.port or 5672, source.management.url)
        if not is_ours(self._master, VHOST):
            names = (*map(str, MEMBERS), OPERATOR, ADMIN)
            foreign = [name for name in names if self._master.exists(f"users/{word(name)}")]
            if foreign:
                raise SourceRefused(
                    f"{self._master.url} has users {foreign} that no test made: "
                    "it is no broker for tests"
                )
        make_vhost(self._master, VHOST)
        self.load(broker_definitions())

    def load(self, data: dict[str, Any]) -> None:
        # The vhost already exists. Keep its description, which marks it as created by a test.
        self._master.api(
            "definitions", "POST", {name: value for name, value in data.items() if name != "vhosts"}
        )

    def close(self) -> None:
        for name in (*map(str, MEMBERS), OPERATOR, ADMIN):
            self._master.api(f"users/{word(name)}", "DELETE")
        drop_vhost(self._master, VHOST)


class GivenVhost:
    """The vhost for a whole cluster on an external broker. A new vhost is created if the URL's user
    has permission. Otherwise the vhost in the URL is used. That vhost must have no gitquorum
    queues, and is cleaned up afterwards."""

    NAME = "gitquorum-test-cluster"

    def __init__(self, source: Source) -> None:
        self.url = source.url
        self._master = source.management
        if self._master is not None:
            make_vhost(self._master, self.NAME)
            self.url = source.url.removesuffix(urlsplit(source.url).path) + f"/{self.NAME}"
        elif self._ours():
            raise SourceRefused(
                f"{source.title} has queues named gitquorum already: it is no broker for tests"
            )

    def close(self) -> None:
        if self._master is not None:
            drop_vhost(self._master, self.NAME)
            return
        members = [NodeId(f"node-{number}") for number in (1, 2, 3)]
        topology = for_cluster(members, 1)
        with closing(pika.BlockingConnection(pika.URLParameters(self.url))) as connection:
            channel = connection.channel()
            for queue in (*(queue.name for queue in topology.queues), INSPECT_QUEUE):
                channel.queue_delete(queue)
            for exchange in topology.exchanges:
                channel.exchange_delete(exchange.name)

    def _ours(self) -> bool:
        """Whether a cluster uses or has used this vhost."""
        with closing(pika.BlockingConnection(pika.URLParameters(self.url))) as connection:
            try:
                connection.channel().exchange_declare(EXCHANGE, passive=True)
            except ChannelClosedByBroker as closed:
                if closed.reply_code != 404:
                    raise
                return False
        return True


def make_vhost(master: Management, name: str) -> None:
    """Creates an empty vhost. If an earlier run left a vhost with this name, deletes that vhost
    first.

    Raises:
        SourceRefused: the vhost exists, and was not created by a test.
    """
    if is_ours(master, name):
        drop_vhost(master, name)
    elif master.exists(f"vhosts/{word(name)}"):
        raise SourceRefused(
            f"{master.url} has a vhost {name!r} that no test made: it is no broker for tests"
        )
    master.api(
        f"vhosts/{word(name)}", "PUT", {"description": MADE_BY_TESTS, "tags": "gitquorum-tests"}
    )
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    master.api(f"permissions/{word(name)}/{word(master.user)}", "PUT", everything)


def is_ours(master: Management, name: str) -> bool:
    """Whether a vhost of this name exists and was created by a test run."""
    path = f"vhosts/{word(name)}"
    return master.exists(path) and master.api(path).get("description") == MADE_BY_TESTS


def drop_vhost(master: Management, name: str) -> None:
    try:
        master.api(f"vhosts/{word(name)}", "DELETE")
    except HTTPError as error:
        if error.code != 404:
            raise
