"""Passes the protocol's messages from peers to the replicas that they concern."""

from dataclasses import dataclass

import structlog

from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.peers.fencing import UNRESTORED, Fence
from node.cluster.peers.outbox import Outbox
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.messages import Commit, Prepare, TransportReply, TransportRequest
from node.protocol.model.ids import NodeId
from node.service.health.disk import Disk

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class PeerMessages:
    """Implements ``MessageHandler`` of ``peers/outbox.py``."""

    outbox: Outbox
    fence: Fence
    disk: Disk
    replicas: Replicas
    read_replicas: ReadReplicas
    tasks: Tasks

    def on_request(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        """Handle a claim, prepare, abort or commit.
        A task is spawned only if the repository must be loaded first."""
        replica = self.replicas.at_hand(message.repository)
        if replica is not None:
            self._pass_on(replica, sender, number, message)
        elif self.fence.unrestored(message.repository):
            self.fence.hasten(message.repository)
            self.outbox.refuse(sender, number, message, UNRESTORED)
        else:
            self.tasks.spawn(self._load_for(sender, number, message))

    async def _load_for(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        try:
            replica = await self.replicas.get(message.repository)
        except Exception as error:
            ours = not isinstance(error, NodeError)
            log.error(
                "request failed",
                sender=sender,
                kind=type(message).__name__,
                error=str(error),
                exc_info=ours,
            )
            self.outbox.refuse(sender, number, message, str(error) or type(error).__name__)
        else:
            self._pass_on(replica, sender, number, message)

    def _pass_on(
        self, replica: ReplicaHost, sender: NodeId, number: str, message: TransportRequest
    ) -> None:
        """Pass a request to its replica.
        Only the commit of version 1 starts a read replica; later copying is rate-limited."""
        if not (
            type(message) is Commit
            and message.position.version > 1
            and self.read_replicas.defers(replica)
        ):
            replica.request(sender, number, message, self._obstacle(message))

    def on_reply(self, sender: NodeId, message: TransportReply) -> None:
        """Pass a reply to the replica that sent the request.
        A replica stays in memory while it is waiting for replies."""
        if (replica := self.replicas.peek(message.repository)) is not None:
            replica.reply(sender, message)

    def _obstacle(self, message: TransportRequest) -> str:
        """Return why the disk state forbids this request, or "". The text is brief, because it is
        shown to clients."""
        refuses = isinstance(message, Prepare) and self.disk.refuses(
            message.repository, message.change.kind
        )
        return self.disk.failed or ("disk full" if refuses else "")
