"""Removes the memberships and grants of removed names in the background, and takes those names out
of rules.

The node that accepts a removal starts at once. A daily pass by one node finds whatever a crash or
an outage has left, and what a repository has brought back from the trash.
"""

import asyncio
from contextlib import suppress
from itertools import islice

import structlog

from node.cluster.peers.peers import Peers
from node.common.backoff import Backoff
from node.common.ports.errors import ListUnreadable, NodeError
from node.protocol.model.ids import NodeId
from node.records.access.offboarding.removed import cleanups, is_removed, removed_names
from node.records.access.records import RecordRefused
from node.records.access.rules import Credential
from node.service.access.authorizer import Access
from node.service.offboarding.patches import STEP_RECORDS_MAX, write_in_steps
from node.service.records.access_edits import AccessEdits

FIRST_PASS_S = 300.0
PASS_EVERY_S = 86_400.0
RETRY = Backoff(5.0, PASS_EVERY_S)
"""After a failed write, the node that made it runs a pass of its own this soon."""
WAITING_MAX = 10_000
"""Further names are left to the daily pass."""

_ACTOR = Credential(operator=NodeId("cleanup"))

log = structlog.get_logger()


class Cleanup:
    def __init__(self, access: Access, edits: AccessEdits, peers: Peers) -> None:
        self._access = access
        self._edits = edits
        self._peers = peers
        self._waiting = asyncio.Queue[str](WAITING_MAX)
        self._unfinished = False

    def on_removal(self, name: str) -> None:
        with suppress(asyncio.QueueFull):
            self._waiting.put_nowait(name)

    async def run(self) -> None:
        """Runs until it is cancelled."""
        clock = self._peers.clock
        peers = self._peers
        pass_at = clock.now() + FIRST_PASS_S
        pause_s = RETRY.first_s
        while not self._access.open:
            try:
                async with asyncio.timeout(pass_at - clock.now()):
                    name = await self._waiting.get()
            except TimeoutError:
                pass_at = clock.now() + PASS_EVERY_S
                me = peers.nodes.me
                reachable = {me, *(peers.others - peers.silent)}
                if self._unfinished or me == min(reachable):
                    await self._clean_all()
            else:
                await self._access.try_refresh()
                await self._clean(name)
            if self._unfinished:
                pass_at = min(pass_at, clock.now() + pause_s)
                pause_s = RETRY.after(pause_s)
            else:
                pause_s = RETRY.first_s

    async def _clean_all(self) -> None:
        name = ""
        self._unfinished = False
        with suppress(ListUnreadable):
            while self._access.known:
                name = next(removed_names(self._access.state, name), "")
                if not name:
                    break
                await self._clean(name)
                await asyncio.sleep(0)
        self._unfinished |= not self._access.known

    async def _clean(self, removed: str) -> None:
        with suppress(ListUnreadable):  # the damage is reported where it is found
            for name in self._access.state.names_of(removed):
                await self._clean_name(name)

    async def _clean_name(self, name: str) -> None:
        after = ""
        while True:
            state = self._access.state
            page = []
            try:
                if is_removed(state, name):
                    page = list(islice(cleanups(state, name, after), STEP_RECORDS_MAX))
                await write_in_steps(
                    self._edits,
                    _ACTOR,
                    {record: fields for record, fields in page if fields},
                    state,
                )
            except (NodeError, RecordRefused) as error:
                log.info("removed name not cleaned up", name=name, reason=str(error))
                self._unfinished |= isinstance(error, NodeError)
            if len(page) < STEP_RECORDS_MAX or not self._access.known:
                return
            after = page[-1][0]
            await asyncio.sleep(0)
