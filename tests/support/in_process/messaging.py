"""Injects a peer's request into a node, and captures the reply."""

import asyncio
from itertools import count

from node.common.ports.transport import TaggedMessage
from node.protocol.messages import TransportReply, TransportRequest
from node.protocol.model.ids import NodeId
from node.runtime.runtime import Runtime

_numbers = count(1)


async def reply_to(runtime: Runtime, sender: NodeId, message: TransportRequest) -> TransportReply:
    """Delivers ``message`` and returns the node's reply to ``sender``. There is no timeout."""
    outbox = runtime.cluster.peers.outbox
    number = f"by-hand-{next(_numbers)}"
    posted: asyncio.Future[TransportReply] = asyncio.get_running_loop().create_future()
    post = outbox.reply

    def reply(to: NodeId, answered: str, answer: TransportReply) -> None:
        if answered == number and not posted.done():
            posted.set_result(answer)
        post(to, answered, answer)

    outbox.reply = reply  # type: ignore[method-assign]
    try:
        outbox.deliver(sender, [TaggedMessage(number, message)])
        return await posted
    finally:
        outbox.reply = post  # type: ignore[method-assign]
