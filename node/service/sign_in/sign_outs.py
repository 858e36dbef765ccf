"""Ends a browser's session on every node (``access/credentials/sign_outs.py``)."""

import asyncio

from node.common.pacing import Pacing
from node.common.ports.errors import Busy
from node.records.access.credentials import sign_outs
from node.records.access.records import SYSTEM
from node.records.access.state import AccessState
from node.records.catalog.repositories import cluster_tag
from node.records.catalog.repository_edits import Tags
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter

BURST = 50
INTERVAL_S = 10.0
"""After so many sign-outs at once, a holder gets one in each interval on a node.
Even a token that can only read causes a write of the access records in this way."""
WAIT_S_MAX = 10.0


class SignOuts:
    def __init__(self, access: Access, writer: RecordWriter) -> None:
        self._access = access
        self._writer = writer
        self._pacing = Pacing(share=1.0, credit_s=BURST * INTERVAL_S)

    async def end(self, cookie: str) -> bool:
        """Ends the cookie's session, if it has one. Returns false if a copy of the cookie stays
        valid, because the cluster's level has no sign-outs. Raises ``NodeError`` if the session may
        not have ended."""
        access = self._access
        if access.open or not cookie:
            return True
        # This node may not know yet the key that has signed the cookie.
        await access.refresh()
        by = access.named_by(cookie)
        if by is None:
            return True
        session = by.session
        if session is None:
            return access.has_sign_outs

        def edit(state: AccessState) -> Tags:
            records = sign_outs.ending(state.lists, session, access.origin, access.time.earliest_ms)
            return {cluster_tag(key): blob for key, blob in records.items()}

        if edit(access.stored):
            await self._wait_for_turn(session.holder)
            await self._writer.change(SYSTEM, edit, refreshed=True)
        return True

    async def _wait_for_turn(self, holder: str) -> None:
        wait_s = self._pacing.wait_s(holder)
        if wait_s > WAIT_S_MAX:
            raise Busy("this account has signed out too often: try again in a minute")
        self._pacing.charge(holder, INTERVAL_S)
        await asyncio.sleep(wait_s)
