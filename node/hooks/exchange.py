"""Fetches the hooks' delivery progress from other nodes. Skips nodes that are too old to support the query."""

import asyncio
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace

import structlog

from node.access.records import RecordRefused
from node.peers.peers import Peers
from node.ports.errors import TransportError
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors, HookPause
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.unset import UNSET

QUERY_TIMEOUT_S = 2.0

log = structlog.get_logger()


class Exchange:
    """Fetches new delivery cursors from each peer, resuming where the previous fetch ended."""

    def __init__(self, peers: Peers, merge: Callable[[Iterable[HookCursor]], None], pause: Callable[[HookPause], None]) -> None:
        self.troubles: dict[NodeId, dict[str, str]] = {}
        """Maps each peer that answered the last query to its failing hooks and their error messages."""
        self._peers = peers
        self._merge = merge
        self._pause = pause
        self._next: dict[NodeId, HookCursors] = {}

    @property
    def able(self) -> frozenset[NodeId]:
        """The peers that are known to support webhooks. Releases without webhooks report no version."""
        return frozenset(peer for peer, pong in self._peers.pongs.items() if pong.version) & self._peers.others

    def check_all_able(self) -> None:
        """Raises ``RecordRefused`` unless all nodes support webhooks. An older node would treat a hook's record as damaged."""
        if missing := sorted(self._peers.others - self.able):
            raise RecordRefused(f"all nodes must run a version that supports webhooks: start or upgrade {', '.join(missing)}")

    def begin_again(self) -> None:
        """Rereads all cursors from the start. Needed after adding a hook, because cursors of unknown hooks are discarded."""
        self._next.clear()

    async def fetch_cursors(self, peers: Collection[NodeId], hooks: str) -> set[NodeId]:
        """Fetches cursors, and returns the peers that answered with the same hooks. A peer that is still loading is omitted."""
        self.troubles = {peer: troubles for peer, troubles in self.troubles.items() if peer in peers}
        pages = await asyncio.gather(*map(self._fetch, peers))
        return {peer for peer, page in zip(peers, pages, strict=True) if page and page.hooks == hooks}

    async def waiting(self) -> list[tuple[str, RepoId, float]]:
        """Asks all live peers for their undelivered events. Requires cluster level 2."""
        pages = await asyncio.gather(*(self._fetch(peer, with_waiting=True) for peer in self.able - self._peers.silent))
        return [each for page in pages if page for each in page.waiting or ()]

    async def _fetch(self, peer: NodeId, *, with_waiting: bool = False) -> HookCursorPage | None:
        while True:
            question = replace(self._next.get(peer, HookCursors()), with_waiting=with_waiting or UNSET)
            try:
                page = await self._peers.request(peer, question, timeout_s=QUERY_TIMEOUT_S)
            except TransportError as error:
                log.debug("asked for hook marks again in the next round", peer=peer, error=str(error))
                return None
            self._merge(page.cursors)
            for pause in page.pauses:
                self._pause(pause)
            self._next[peer], self.troubles[peer] = HookCursors(page.run, page.reached), dict(page.troubles)
            if not page.more:
                return page
