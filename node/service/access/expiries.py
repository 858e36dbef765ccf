"""Finds the tokens and keys that are in use on this node and expire soon, for ``doctor`` and the
metrics. It reads this node's record of last uses, so it asks no peer and scans no accounts."""

import asyncio
from dataclasses import dataclass
from datetime import date, timedelta

from node.common.jobs import Periodic, ignore
from node.records.access.credentials.expiry import (
    WARNING_DAYS,
    by_end,
    expires_soon,
    is_replaced,
    last_admin_token,
)
from node.records.access.credentials.last_use import credential_of
from node.records.access.rules import Who, identify
from node.records.catalog.repository_edits import DAY_MS
from node.service.access.authorizer import Access
from node.service.access.last_uses import LastUses

IN_USE_DAYS = 35
"""A credential is in use for this long after a request. That covers a monthly job."""
EXAMINED_MAX = 10_000
"""Only this many credentials are examined, beginning with those that end first."""
REFRESH_S = 300.0


@dataclass(frozen=True, slots=True)
class Expiring:
    credentials: list[Who]
    """They are in the order of their ends."""
    last_admin: Who | None
    """The one among them that is the last token of all cluster admins."""


class Expiries:
    def __init__(self, access: Access, last_uses: LastUses) -> None:
        self._access = access
        self._last_uses = last_uses
        self.latest = Expiring([], None)
        """The result of the latest search."""
        self.job = Periodic(
            "token_expiries", self._refresh, first_s=0, every_s=REFRESH_S, on_error=ignore
        )

    @property
    def first_end(self) -> date | None:
        return self.latest.credentials[0].ends if self.latest.credentials else None

    async def find(self) -> Expiring:
        """Raises ``StorageError`` and ``ListUnreadable``."""
        access = self._access
        now = access.now
        since = access.time.best_ms // DAY_MS - IN_USE_DAYS
        before = now.date() + timedelta(days=WARNING_DAYS)
        found = set[Who]()
        for identity, day in await self._last_uses.ending(now.date(), before, EXAMINED_MAX):
            if day < since:
                continue
            # It may have been revoked, renewed or renamed since its use.
            who = identify(access.state, credential_of(identity), now)
            if expires_soon(who, now) and not is_replaced(who):
                found.add(who)
            await asyncio.sleep(0)
        last_admin = last_admin_token(access.state, now)
        if last_admin:
            found.add(last_admin)
        self.latest = Expiring(sorted(found, key=by_end), last_admin)
        return self.latest

    async def _refresh(self) -> None:
        await self.find()
