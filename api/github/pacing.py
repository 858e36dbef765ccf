"""Limits the share of a node's time that one client's GraphQL queries get.

A query runs on the event loop, which also votes. Yielding often is not enough, because a push needs
the loop dozens of times, and would wait for the query each time. So a client that has used up its
credit must leave the loop idle between its slices of work.
"""

import asyncio

from cachetools import LRUCache

SHARE = 0.25
CREDIT_S = 0.25
"""How much CPU time a client may use beyond its share. Usual queries need less."""
CLIENTS_MAX = 4096


class Pacing:
    def __init__(self) -> None:
        self._paid_at = LRUCache[str, float](CLIENTS_MAX)
        """When each client's share will have paid for the work so far."""

    def charge(self, client: str, cpu_s: float) -> float:
        """Records work that has just been done, and returns how long the client must now wait."""
        now = asyncio.get_running_loop().time()
        began_at = now - cpu_s
        paid_at = max(self._paid_at.get(client, began_at), began_at) + cpu_s / SHARE
        self._paid_at[client] = paid_at
        return max(0.0, paid_at - now - CREDIT_S / SHARE)
