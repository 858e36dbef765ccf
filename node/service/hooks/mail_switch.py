"""Keeps the record of ``catalog/mail.py`` in line with the nodes' settings.

Any node with the settings turns mail on. A node without them turns it off, once most nodes have
answered and none has them. A restore turns it off until the takeover, so that nothing about a
rehearsal waits to be sent. While the record and this node's settings agree, nothing runs.
"""

import asyncio
from functools import partial

import structlog

from node.cluster.replica.parts import ClusterView
from node.common.jobs import Periodic
from node.protocol.messages import HookCursors
from node.records.access.records import SYSTEM
from node.records.catalog.mail import mail_since_ms, turned_off, turned_on
from node.records.catalog.restoration import awaits_takeover
from node.service.access.authorizer import Access
from node.service.delivery.mail.hook import MAIL
from node.service.delivery.sender import Sender
from node.service.records.writer import RecordWriter

RETRY_S = 0.5
DISAGREEMENT_S = 60.0
"""How often a node without the settings asks whether another still has them."""
DELAY_MS_MAX = 30_000
"""Mail begins when this node was ready to turn it on, but no longer ago than this."""

log = structlog.get_logger()


class MailSwitch:
    def __init__(
        self,
        cluster: ClusterView,
        access: Access,
        writer: RecordWriter,
        sender: Sender,
    ) -> None:
        self._peers = cluster.peers
        self._access = access
        self._writer = writer
        self._sender = sender
        self._ready_at: float | None = None
        self.job = Periodic(
            "mail_switch",
            self._round,
            first_s=0,
            only_if=lambda: not access.open,
            on_error=lambda error: log.debug(
                "mail is turned on or off in the next round", error=str(error)
            ),
            retry_s=RETRY_S,
        )

    def on_lists_changed(self) -> None:
        self.job.wake()

    async def _round(self) -> None:
        if pause_s := await self._settle():
            await asyncio.sleep(pause_s)  # a change of the records must not shorten it
            self.job.wake()

    async def _settle(self) -> float | None:
        """Returns when to look again, or ``None`` to wait for a change of the records."""
        lists = self._access.state.lists
        since_ms = mail_since_ms(lists)
        mailer = self._sender.mailer
        if since_ms:
            self._ready_at = None
            if awaits_takeover(lists):
                await self._writer.update(SYSTEM, partial(turned_off, since_ms=since_ms))
                return RETRY_S
            return None if mailer.is_configured else await self._turn_off(since_ms)
        return None if mailer.obstacle() else await self._turn_on()

    async def _turn_on(self) -> float | None:
        clock = self._peers.clock
        if self._ready_at is None:
            self._ready_at = clock.now()
        if not self._access.state.lists.complete:
            return RETRY_S
        await self._access.refresh()
        if self._sender.mailer.obstacle():
            self._ready_at = None
            return None
        waited_ms = min(DELAY_MS_MAX, int(1000 * (clock.now() - self._ready_at)))
        await self._writer.update(SYSTEM, partial(turned_on, since_ms=clock.wall_ms() - waited_ms))
        return RETRY_S

    async def _turn_off(self, since_ms: int) -> float | None:
        question = HookCursors(hook_ids=(f"{MAIL}@{since_ms}",))
        pages = await self._sender.exchange.ask_all(question)
        if any(page.sends_mail for page in pages):
            return DISAGREEMENT_S
        if 2 * (len(pages) + 1) > len(self._peers.others) + 1:
            await self._writer.update(SYSTEM, partial(turned_off, since_ms=since_ms))
        return RETRY_S
