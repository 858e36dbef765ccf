"""Limits connections fairly.
When the limit is reached, the client with the most connections loses its oldest connection."""

from math import inf
from time import monotonic
from typing import Protocol


class Evictable(Protocol):
    def evict(self) -> None: ...


class ConnectionLimiter[Who: Evictable]:
    """A connection is evicted only if it is ``sure_s`` old, or its client has ``lead`` more
    connections than the new client."""

    def __init__(self, count: int, *, lead: int, sure_s: float = inf) -> None:
        self._sure_s = sure_s
        self.refused = 0
        self._count = count
        self._lead = lead
        self._clients: dict[Who, tuple[str, float]] = {}
        """Each connection's client and start time."""
        self._by_client: dict[str, list[Who]] = {}
        """Each client's connections, oldest first."""

    def __len__(self) -> int:
        return len(self._clients)

    def make_room(self, client: str) -> bool:
        """Returns whether a slot is free for this client.
        Evicts another connection if necessary and allowed."""
        if len(self) < self._count:
            return True
        self.refused += 1
        most = max(self._by_client.values(), key=len)
        oldest = most[0]
        leads = len(most) >= len(self._by_client.get(client, ())) + self._lead
        if not leads and monotonic() - self._clients[oldest][1] < self._sure_s:
            return False
        self.leave(oldest)
        oldest.evict()
        return True

    def add(self, who: Who, client: str) -> None:
        self._clients[who] = client, monotonic()
        self._by_client.setdefault(client, []).append(who)

    def leave(self, who: Who) -> None:
        """Releases a connection's slot. It is idempotent."""
        if who in self._clients:
            client, _ = self._clients.pop(who)
            self._by_client[client].remove(who)
            if not self._by_client[client]:
                del self._by_client[client]
