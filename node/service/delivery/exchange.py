"""Exchanges the hooks' delivery progress with other nodes.

A node asks only for the cursors of events that it is waiting for, so idle hooks cause no traffic.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import structlog

from node.cluster.peers.fan_out import ask_each
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment
from node.common.ports.errors import TransportError
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors
from node.protocol.model.ids import NodeId
from node.service.delivery.backlogs import Backlogs
from node.service.delivery.cursors import Cursors
from node.service.delivery.pauses import Pauses

QUERY_TIMEOUT_S = 2.0

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Exchange:
    """Asks peers for cursors and pauses, answers their queries for cursors, and applies every
    cursor that advances."""

    env: Environment
    peers: Peers
    cursors: Cursors
    backlogs: Backlogs
    pauses: Pauses

    @property
    def known_peers(self) -> frozenset[NodeId]:
        """The peers that have answered a heartbeat since this node started."""
        return self.peers.others.intersection(self.peers.pongs)

    async def merge(self, cursors: Collection[HookCursor]) -> None:
        for cursor in await self.cursors.merge(cursors):
            self.backlogs.seen(cursor, self.env.clock.now())

    async def page(self, asked: HookCursors) -> HookCursorPage:
        """Returns the cursors that a peer has asked for."""
        cursors = await self.cursors.of(
            [(hook, repository) for hook, repository, _ in asked.events or ()]
        )
        known = tuple(each for each in cursors.values() if each.seen or each.progress)
        return HookCursorPage(known)

    async def ask(self, questions: Mapping[NodeId, HookCursors]) -> dict[NodeId, HookCursorPage]:
        """Merges the peers' answers, and returns them. A peer that does not answer is omitted."""
        replies = await ask_each(questions, lambda peer: self._ask(peer, questions[peer]))
        for page in replies.by_node.values():
            await self.merge(page.cursors)
            for pause in page.pauses:
                self.pauses.merge(pause)
        return replies.by_node

    async def ask_all(
        self, question: HookCursors, among: Collection[NodeId] | None = None
    ) -> Sequence[HookCursorPage]:
        """Asks all live peers the same question."""
        live = self.known_peers - self.peers.silent
        asked = live if among is None else live.intersection(among)
        pages = await self.ask(dict.fromkeys(asked, question))
        return list(pages.values())

    async def _ask(self, peer: NodeId, question: HookCursors) -> HookCursorPage | None:
        try:
            return await self.peers.request(peer, question, timeout_s=QUERY_TIMEOUT_S)
        except TransportError as error:
            log.debug("asked for hook marks again in the next round", peer=peer, error=str(error))
            return None
