"""Exchanges the hooks' delivery progress with other nodes. Skips nodes that are too old to support
the query.

A node asks only for the cursors of events that it is waiting for, so idle hooks cause no traffic.
Below the level of ``Feature.OWNED_HOOKS`` it reads its peers' logs instead (``cursor_log.py``).
"""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import structlog

from node.access.records import RecordRefused
from node.access.state import AccessState
from node.hooks.backlogs import Backlogs
from node.hooks.cursor_log import CursorLog
from node.hooks.cursors import Cursors
from node.hooks.pauses import Pauses
from node.peers.peers import Peers
from node.ports.errors import TransportError
from node.ports.journal import LevelStore
from node.protocol.features import Feature
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors
from node.protocol.model.ids import NodeId
from node.replica.parts import Environment

QUERY_TIMEOUT_S = 2.0

log = structlog.get_logger()


class Exchange:
    """Asks peers for cursors and pauses, answers their queries for cursors, and applies every
    cursor that advances."""

    def __init__(
        self,
        env: Environment,
        peers: Peers,
        levels: LevelStore,
        cursors: Cursors,
        backlogs: Backlogs,
        pauses: Pauses,
    ) -> None:
        self._env = env
        self._peers = peers
        self._levels = levels
        self._cursors = cursors
        self._backlogs = backlogs
        self._pauses = pauses
        self._log = CursorLog()
        self._logged: AccessState | None = None
        self._next: dict[NodeId, HookCursors] = {}

    @property
    def able(self) -> frozenset[NodeId]:
        """The peers that are known to support webhooks.
        Releases without webhooks report no version."""
        return (
            frozenset(peer for peer, pong in self._peers.pongs.items() if pong.version)
            & self._peers.others
        )

    @property
    def uses_log(self) -> bool:
        return not self._levels.current.allows(Feature.OWNED_HOOKS)

    def check_all_able(self) -> None:
        """Raises ``RecordRefused`` unless all nodes support webhooks.
        An older node would treat a hook's record as damaged. From level 2 on there is none, so a
        node that is down is no obstacle."""
        if self._levels.current.allows(Feature.HOOK_FORMATS):
            return
        missing = sorted(self._peers.others - self.able)
        if missing:
            raise RecordRefused(
                "all nodes must run a version that supports webhooks: "
                f"start or upgrade {', '.join(missing)}"
            )

    async def follow(self, access: AccessState) -> bool:
        """Keeps the log for as long as the cluster needs it.
        Returns whether the log is in use, and a hook has changed."""
        if not self.uses_log:
            if self._logged is not None:
                self._log = CursorLog()
                self._logged = None
            return False
        changed = False
        if access is not self._logged:
            changed = await self._log.follow(dict(access.hooks), self._cursors)
        self._logged = access
        return changed

    async def merge(self, cursors: Collection[HookCursor]) -> None:
        for cursor in await self._cursors.merge(cursors):
            self._backlogs.seen(cursor, self._env.clock.now())
            if self.uses_log:
                self._log.add([cursor])

    async def page(self, asked: HookCursors) -> HookCursorPage:
        """Returns the cursors that a peer has asked for."""
        if not asked.hook_ids:
            return self._log.page(asked)
        cursors = await self._cursors.of(
            [(hook, repository) for hook, repository, _ in asked.events or ()]
        )
        known = tuple(each for each in cursors.values() if each.seen or each.progress)
        return HookCursorPage("", 0, known, more=False, hooks="")

    async def ask(self, questions: Mapping[NodeId, HookCursors]) -> dict[NodeId, HookCursorPage]:
        """Merges the peers' answers, and returns those that count.
        A peer that is still loading its log is omitted."""
        pages = await asyncio.gather(*(self._ask(*each) for each in questions.items()))
        return {peer: page for peer, page in zip(questions, pages, strict=True) if page}

    async def ask_all(
        self, question: HookCursors, among: Collection[NodeId] | None = None
    ) -> Sequence[HookCursorPage]:
        """Asks all live peers the same question."""
        live = self.able - self._peers.silent
        asked = live if among is None else live.intersection(among)
        pages = await self.ask(dict.fromkeys(asked, question))
        return list(pages.values())

    async def _ask(self, peer: NodeId, question: HookCursors) -> HookCursorPage | None:
        uses_log = self.uses_log
        while True:
            if uses_log:
                question = replace(
                    self._next.get(peer, HookCursors()), with_waiting=question.with_waiting
                )
            try:
                page = await self._peers.request(peer, question, timeout_s=QUERY_TIMEOUT_S)
            except TransportError as error:
                log.debug(
                    "asked for hook marks again in the next round", peer=peer, error=str(error)
                )
                return None
            await self.merge(page.cursors)
            for pause in page.pauses:
                self._pauses.merge(pause)
            if not uses_log:
                return page
            self._next[peer] = HookCursors(page.run, page.reached)
            if not page.more:
                return page if page.hooks == self._log.digest else None
