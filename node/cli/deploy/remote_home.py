"""A cluster that is known only by the URL of one node."""

from functools import cached_property
from pathlib import Path
from urllib.parse import urlsplit

from node.cli.client.connection.urls import may_share_token
from node.cli.client.rest import get, not_a_node, refuse
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import BrokerChoice, Cluster, ClusterNode, Home
from node.common.answers.nodes import Health

NO_FOLDER = Path("/nonexistent")


class RemoteHome(Home):
    """Replaces the cluster's folder on a machine that has none.
    It fetches the member list from a node (admins only)."""

    def __init__(self, url: str, wallet: CredentialStore) -> None:
        super().__init__(NO_FOLDER)
        self.url = url
        self._wallet = wallet

    def load(self) -> Cluster:
        return self._cluster

    @property
    def complete(self) -> bool:
        """Whether all members are known."""
        return bool(self._cluster.name)

    @cached_property
    def _cluster(self) -> Cluster:
        answer = get(self.url, "/health")
        if answer.status in (401, 403, 429, 503):
            raise refuse(answer, self.url)
        health = answer.body_as(Health)
        if "write_ready" not in health:
            raise not_a_node(self.url, answer)
        if "node_id" not in health:
            who = get(self.url, "/whoami")
            if who.status == 401:
                raise refuse(who, self.url)

        urls = {peer["node_id"]: peer["url"] for peer in health.get("peers", ())}
        for url in urls.values():
            self._wallet.add_peer(url, self.url if may_share_token(self.url, url) else None)
        urls[health.get("node_id") or urlsplit(self.url).netloc] = self.url
        nodes = tuple(ClusterNode(name, 0, NO_FOLDER, url) for name, url in sorted(urls.items()))
        return Cluster(health.get("cluster", ""), nodes, BrokerChoice())
