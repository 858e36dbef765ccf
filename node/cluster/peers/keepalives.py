"""Sends this node's keepalives (C14). One request carries those of all repositories, so their
number does not add traffic.

They use direct HTTP, like heartbeats, so a slow voter does not look silent while the broker is
failing. A lost keepalive is not repeated, because the next one follows soon.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice

from node.common.ports.errors import TransportError
from node.common.ports.transport import Direct
from node.common.tasks import Tasks
from node.protocol.messages import KEEPALIVES_MAX, Keepalives
from node.protocol.model.ids import Ballot, NodeId, RepoId

GATHER_S = 0.05
"""How long a keepalive waits for others to the same peer."""
TIMEOUT_S = 2.0
IN_FLIGHT_MAX = 8
"""The limit on unanswered requests to one peer. Further keepalives are dropped."""


class KeepaliveSender:
    def __init__(self, direct: Direct) -> None:
        self._direct = direct
        self._waiting: dict[NodeId, dict[tuple[RepoId, Ballot], None]] = {}
        self._in_flight = Counter[NodeId]()
        self._tasks = Tasks()

    def send(self, peers: Iterable[NodeId], repository: RepoId, ballot: Ballot) -> None:
        for peer in peers:
            if peer not in self._waiting:
                self._waiting[peer] = {}
                self._tasks.spawn(self._send(peer))
            self._waiting[peer][repository, ballot] = None

    async def stop(self) -> None:
        await self._tasks.end()

    async def _send(self, peer: NodeId) -> None:
        await asyncio.sleep(GATHER_S)
        waiting = self._waiting.pop(peer)
        message = Keepalives(tuple(islice(waiting, KEEPALIVES_MAX)))
        if self._in_flight[peer] < IN_FLIGHT_MAX:
            self._in_flight[peer] += 1
            try:
                with suppress(TransportError):
                    await self._direct.request(peer, message, timeout_s=TIMEOUT_S)
            finally:
                self._in_flight[peer] -= 1
