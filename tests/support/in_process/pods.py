"""An in-process cluster whose nodes have the URLs of the Helm chart's pods, and whose DNS can be
out of date."""

from node.protocol.messages import Ping
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.runtime import A, B, C, InProcessCluster


def host(node):
    return f"{node}.git-nodes.dev.svc"


class Pods(InProcessCluster):
    def __init__(self, nodes=(A, B, C)):
        super().__init__(nodes, plaintext=True, access="tokens")
        self.members = tuple(
            each.model_copy(update={"url": f"http://{host(each.id)}:3001"}) for each in self.members
        )
        self.stale = set()
        """Pairs of a node and the peer whose former address it has.
        Its heartbeats are lost, unless it has a hint."""
        self.network.rule = self._delay_s

    def hints(self, node):
        return self[node].runtime.nodes.hints

    def is_ready(self, node):
        return self[node].runtime.readiness.passes_probe("read")

    async def replace(self, node, address=None):
        """Restarts a pod at an address that no peer's DNS has yet.
        A pod without an ``address`` gives no hint."""
        await self[node].crash()
        self.stale |= {(peer, node) for peer in self.nodes}
        await self.settle(1)
        await self[node].start()
        self[node].runtime.cluster.peers.pod_addresses.announce((address,) if address else ())

    def _delay_s(self, sender, to, message):
        is_lost = (
            isinstance(message, Ping)
            and (sender, to) in self.stale
            and host(to) not in self.hints(sender)
        )
        return None if is_lost else LATENCY_S
