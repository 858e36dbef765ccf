"""The rule by which clients share a pool: nobody holds all of it, and a client with nothing running
goes first.

A pool has a size and a *reserve* beyond that size. Any client may fill the size, so a build farm
loses nothing while it is alone. The reserve is only for clients that hold nothing, and each gets
one request into it. Whatever becomes free goes to the client that holds the least.

A short string identifies a client (``access.rules.client_of``). Unknown clients share the empty
string, and cannot use the reserve. An owner can create any number of repository tokens, so such a
token counts as holding nothing only while its owner and all of the owner's tokens hold nothing.

Running work is never stopped. Several clients together can therefore fill the reserve too.
"""

import math
from collections.abc import Iterable

RESERVE_SHARE = 1 / 4


class FairShares:
    """Counts what each client holds of one pool, in slots or bytes. The caller does the waiting."""

    __slots__ = (
        "_held",
        "_held_by_owner",
        "_in_reserve",
        "_released_last",
        "_reserve",
        "size",
        "used",
    )

    def __init__(self, size: int, holders: Iterable[str] = (), reserve: int | None = None) -> None:
        """``holders`` names the client of each slot that is already taken. ``reserve`` is a number
        of requests. A pool of one slot is a lock, and has no reserve."""
        if reserve is None:
            reserve = math.ceil(size * RESERVE_SHARE) if size > 1 else 0
        self.size = size
        self.used = 0
        self._reserve = reserve
        self._held: dict[str, int] = {}
        self._held_by_owner: dict[str, int] = {}
        self._in_reserve: list[str] = []
        self._released_last: str | None = None
        for client in holders:
            self.take(client)

    def held_by(self, client: str) -> int:
        return self._held.get(client, 0)

    def admits(self, client: str, amount: int = 1) -> bool:
        return self.used + amount <= self.size or self._has_reserve_for(client)

    def rank(self, client: str) -> float:
        """The client with the lowest rank goes next. One that has just had a turn loses a tie."""
        held = self.held_by(client)
        if not held and _owner_of(client) in self._held_by_owner:
            return 0.75  # after the owners that hold nothing, and before the clients that hold any
        return held + 0.5 if client == self._released_last else held

    def take(self, client: str, amount: int = 1) -> None:
        """Charges the client, whether or not the pool admits it."""
        self.used += amount
        if self.used > self.size and self._has_reserve_for(client):
            self._in_reserve.append(client)
        _add(self._held, client, amount)
        _add(self._held_by_owner, _owner_of(client), amount)

    def release(self, client: str, amount: int = 1) -> None:
        self.used -= amount
        self._released_last = client
        _add(self._held, client, -amount)
        _add(self._held_by_owner, _owner_of(client), -amount)
        if client not in self._held and client in self._in_reserve:
            self._in_reserve.remove(client)
        # Requests leave the reserve as soon as they fit into the size.
        excess = max(0, self.used - self.size)
        del self._in_reserve[excess:]

    def _has_reserve_for(self, client: str) -> bool:
        holds_nothing = bool(client) and _owner_of(client) not in self._held_by_owner
        return holds_nothing and len(self._in_reserve) < self._reserve


def _owner_of(client: str) -> str:
    """A repository token is named ``owner/repository/label``. Other clients own themselves."""
    return client.partition("/")[0] if client.count("/") == 2 else client


def _add(held: dict[str, int], name: str, amount: int) -> None:
    held[name] = held.get(name, 0) + amount
    if not held[name]:
        del held[name]
