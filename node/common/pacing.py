"""Limits the share of a node's time that one client gets for some kind of work.

Taking turns is not enough. A push needs the event loop dozens of times, and would wait for a client
that never pauses each time. So a client that has used up its credit must leave the node idle.
"""

import asyncio

from cachetools import LRUCache

CLIENTS_MAX = 4096


class Pacing:
    def __init__(self, share: float, credit_s: float) -> None:
        """``credit_s`` is how much time a client may use beyond its share."""
        self._share = share
        self._credit_s = credit_s
        self._paid_at = LRUCache[str, float](CLIENTS_MAX)
        """When each client's share will have paid for the work so far."""

    def charge(self, client: str, used_s: float) -> None:
        """Records work that has just been done."""
        began_at = asyncio.get_running_loop().time() - used_s
        paid_at = max(self._paid_at.get(client, began_at), began_at)
        self._paid_at[client] = paid_at + used_s / self._share

    def wait_s(self, client: str) -> float:
        """Returns how long the client must wait before its next work."""
        now = asyncio.get_running_loop().time()
        return max(0.0, self._paid_at.get(client, now) - now - self._credit_s / self._share)
