"""The operator's view of a local cluster's broker."""

import json
from base64 import b64encode
from typing import Any

from broker.topology import OPERATOR
from node.cli.deploy.local.home import Home
from tests.support.cluster.harness import Cluster
from tests.support.wire import Reply, call_json

VHOST = "gitquorum"
QUEUE = f"/api/queues/{VHOST}/gitquorum.inspect"


class Management:
    """A client of RabbitMQ's management API, signed in as the operator."""

    def __init__(self, cluster: Cluster) -> None:
        home = Home(cluster.home)
        password = json.loads(home.passwords.read_text())[OPERATOR]
        self._url = str(home.load().broker.management_url).rstrip("/")
        self._login = "Basic " + b64encode(f"{OPERATOR}:{password}".encode()).decode()

    def ask(self, method: str, path: str, body: object = None) -> Reply:
        return call_json(self._url, method, path, body, Authorization=self._login)

    def messages(self) -> list[dict[str, Any]]:
        """Returns all messages in the queue and requeues them, as the button in the management UI
        does."""
        asked = {"count": 1000, "ackmode": "ack_requeue_true", "encoding": "auto"}
        answer = self.ask("POST", f"{QUEUE}/get", asked)
        assert answer.status == 200, answer
        found: list[dict[str, Any]] = answer.json
        return found
