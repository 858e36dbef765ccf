"""Removes job tokens long after they have expired. One responsive node does this.

A new token removes its holder's expired ones (``access/credentials/new_tokens.py``), so this finds
only what a holder's last jobs have left. Tokens with a lifetime in days stay, so that people can
rotate them.
"""

import asyncio
from datetime import datetime, timedelta
from functools import partial
from itertools import islice

import structlog

from node.cluster.peers.choice import is_chosen
from node.cluster.replica.parts import ClusterView, Environment
from node.common.jobs import Periodic
from node.records.access import parts
from node.records.access.credentials.new_tokens import PURGED_MAX
from node.records.access.records import SYSTEM, tokens_of, with_fields
from node.records.access.state import AccessState
from node.records.access.terms import Term
from node.records.catalog.repository_edits import Tags, touched
from node.service.access.authorizer import Access
from node.service.records.part_removal import PAUSE_S
from node.service.records.writer import RecordWriter

IDLE_S = 3600.0
KEPT = timedelta(days=7)
"""For this long, a client is told that its token has expired, and not that it is unknown."""

log = structlog.get_logger()


class TokenRemoval:
    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        access: Access,
        writer: RecordWriter,
    ) -> None:
        self._env = env
        self._access = access
        self._writer = writer
        self.job = Periodic(
            "token_removal",
            self.round,
            every_s=IDLE_S,
            only_if=partial(is_chosen, cluster.peers),
            on_error=lambda error: log.info("expired tokens not removed yet", reason=str(error)),
        )

    async def round(self) -> None:
        """Raises ``NodeError``, also if no majority of the clocks agrees."""
        holder = self._holder_after("")
        if not holder:
            return
        now = await self._env.clock.confirmed()
        while holder:
            removal = partial(_next_removal, holder, now.earliest - KEPT)
            while removal(self._access.stored):
                await self._writer.change(SYSTEM, removal)
                await asyncio.sleep(PAUSE_S)
            await asyncio.sleep(0)
            holder = self._holder_after(holder)

    def _holder_after(self, name: str) -> str:
        return next(self._access.stored.names(Term.JOB_TOKENS, after=name), "")


def _next_removal(holder: str, before: datetime, access: AccessState) -> Tags:
    record = access.record(holder)
    expired = dict.fromkeys(islice(access.expired_tokens(holder, before), PURGED_MAX))
    if record is None or not expired:
        return {}
    record = with_fields(record, {"tokens": parts.changed(tokens_of(record), expired)})
    return parts.tags_of({holder: record}) | touched(access.lists, holder)
