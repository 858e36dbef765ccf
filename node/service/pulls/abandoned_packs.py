"""Limits the packs that a proposer has had staged, and that no write has used.

An allowance charges a proposal once, however often a push to it fails. But a push can fail after
its packs were copied to the voters, which then keep them for two hours. Each node counts the pushes
that it has served, in memory.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from cachetools import LRUCache

from node.common.ports.errors import QuotaExceeded
from node.common.ports.system import Clock
from node.common.text.sizes import size_text
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.repack import size_of
from node.records.pulls import allowance

ACCOUNTS_MAX = 4096
KEPT_S = 2 * 3600.0
"""For so long a node keeps an unclaimed pack (``storage/git/packs/stage.py``)."""
ALLOWANCES_MAX = 2
"""The limit is a multiple of the allowance, so that the largest push can be tried again."""


class _Pack(NamedTuple):
    size_bytes: int
    expires_at: float


class AbandonedPacks:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._packs = LRUCache[str, dict[Digest, _Pack]](ACCOUNTS_MAX)

    def add(self, account: str, packs: Sequence[PackRef]) -> None:
        """Call this before the packs are staged. Raises ``QuotaExceeded``."""
        now = self._clock.now()
        known = self._packs.get(account, {})
        kept = {name: each for name, each in known.items() if each.expires_at > now}
        added = {
            each.sha256: _Pack(max(size_of(each), allowance.STEP_BYTES), now + KEPT_S)
            for each in packs
        }
        after = kept | added
        limit_bytes = ALLOWANCES_MAX * allowance.COMMIT_BYTES_MAX
        if kept and sum(each.size_bytes for each in after.values()) > limit_bytes:
            wait_s = max(each.expires_at for each in kept.values()) - now
            raise QuotaExceeded(
                f"an account's failed pushes to proposals can have {size_text(limit_bytes)}: "
                f"send less, or try again in {math.ceil(wait_s / 60)} min"
            )
        self._packs[account] = after

    def on_used(self, account: str, packs: Sequence[PackRef]) -> None:
        known = self._packs.get(account, {})
        for each in packs:
            known.pop(each.sha256, None)
