"""Lets a client's request wait through a short outage, as TCP would with a single server.

A step of a request that finds no majority calls ``Retry.wait``, and tries again if that returns
true. Reads, writes, transfers, forwarding and the confirmation of rights all do. Once the majority
has been missing for ``outage_wait_s``, nothing waits, so refusals are quick again.

A read or a write waits without a slot, so it delays no request for another repository. It then
starts over, which checks the client's rights again. Only code that runs inside a ``Patience``
waits. Background jobs have retries of their own.
"""

import asyncio
import math
from collections.abc import Callable, Collection
from contextlib import suppress
from contextvars import ContextVar
from typing import Self

from cachetools import FIFOCache

from node.common.backoff import Backoff
from node.common.ports.errors import NoMajority
from node.common.ports.system import Clock
from node.common.waiters import Waiters
from node.config import Config
from node.protocol.model.ids import NodeId

PAUSES = Backoff(0.05, 1.0)
"""The pauses between the attempts of a step that fails although no voter is suspected yet."""
POLL_S = 0.25
"""How often a waiting request checks whether it has an alternative."""
NOTICE_S = 1.0
"""The client is told of a wait that has lasted this long."""
GIVEN_UP_MAX = 256
"""The number of voter sets whose long outage is remembered."""


def no_alternative() -> bool:
    return False


class Patience:
    """How long one request has waited. The steps inside its ``with`` block may wait."""

    def __init__(self, notify: Callable[[str], None] = lambda awaited: None) -> None:
        """``notify`` is called once, with ``awaited``, if the request has to wait."""
        self.awaited = ""
        """What the request is waiting for now, as in "node-2 or node-3, for a majority"."""
        self.has_alternative: Callable[[], bool] = no_alternative
        """Whether other voters would serve the request if it started over."""
        self.waited_s = 0.0
        self.exhausted = False
        """Whether the request waits no more, because it has ended or one step has given up."""
        self._notify: Callable[[str], None] | None = notify

    def notify(self) -> None:
        if self._notify is not None:
            self._notify(self.awaited)
            self._notify = None

    def __enter__(self) -> Self:
        self._token = _current.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        self.exhausted = True  # tasks that outlive the request still have it in their context
        self._notify = None  # it would keep the client's connection alive
        _current.reset(self._token)


_current = ContextVar[Patience | None]("patience", default=None)


def current_patience() -> Patience | None:
    return _current.get()


class Outages:
    """Knows since when each peer has been missing, and counts the requests that wait."""

    def __init__(self, config: Config, clock: Clock, peers: Collection[NodeId]) -> None:
        """All ``peers`` count as missing until they have answered."""
        self.waiting = 0
        self.fit_to(config.connections_max)
        self._me = config.me
        self._wait_s = config.outage_wait_s
        self._limit_s = max(config.timing.limit_s, config.outage_wait_s)
        self._clock = clock
        self._peers = frozenset(peers)
        self._missing_since = dict.fromkeys(peers, clock.now())
        self._waiters = Waiters()
        self._given_up_at = FIFOCache[frozenset[NodeId], float](GIVEN_UP_MAX)
        """When a request last gave up on these voters. They may answer only heartbeats."""

    def fit_to(self, connections_max: int) -> None:
        """Waiting requests keep their connections, and must leave some for other requests."""
        self.waiting_max = connections_max // 2

    def update(self, peers: frozenset[NodeId], suspected: frozenset[NodeId]) -> None:
        now = self._clock.now()
        self._peers = peers
        self._missing_since = {node: self._missing_since.get(node, now) for node in suspected}
        self._waiters.wake()

    def on_majority(self, voters: Collection[NodeId]) -> None:
        """Records that a majority of the voters has answered a query, which ends their outage."""
        for given_up in [each for each in self._given_up_at if each.issubset(voters)]:
            del self._given_up_at[given_up]

    def retry(self, outages_max: int = 1) -> Retry:
        """Returns the state for the attempts of one step. A long transfer may meet several
        outages, but must also end if its bytes never arrive."""
        return Retry(self, self._clock, self._wait_s, outages_max)

    def lacks(self, voters: Collection[NodeId], needed: int) -> bool:
        """Whether fewer than ``needed`` of the voters are reachable. This node is reachable."""
        return self._lacking_since(voters, needed) < math.inf

    async def until_lacking(self, voters: Collection[NodeId], needed: int) -> None:
        await self._waiters.until(lambda: self.lacks(voters, needed))

    async def outlast(self, voters: Collection[NodeId], needed: int) -> bool:
        """Waits if too few voters are reachable. Returns whether it did, and they have returned."""
        return self.lacks(voters, needed) and await self.retry().wait(voters, needed)

    def _lacking_since(self, voters: Collection[NodeId], needed: int) -> float:
        """Returns when the last of ``needed`` voters was lost, or infinity if none was."""
        members = (node for node in voters if node == self._me or node in self._peers)
        lost_at = sorted(self._missing_since.get(node, math.inf) for node in members)
        if needed > len(lost_at):
            return -math.inf
        return lost_at[-needed]

    async def wait(
        self, voters: Collection[NodeId], needed: int, failing_since: float, pause_s: float
    ) -> bool:
        """Implements ``Retry.wait``."""
        patience = current_patience()
        if patience is None or patience.exhausted:
            return False
        began_at = self._clock.now()
        outage_began_at = min(failing_since, self._lacking_since(voters, needed))
        give_up_at = min(
            outage_began_at + self._wait_s, began_at + self._limit_s - patience.waited_s
        )
        is_known = began_at < self._given_up_at.get(frozenset(voters), -math.inf) + self._wait_s
        if is_known or began_at >= give_up_at:
            return self._give_up(patience, voters)
        if self.waiting >= self.waiting_max:
            patience.exhausted = True
            return False

        self.waiting += 1
        try:
            async with asyncio.timeout(give_up_at - began_at):
                if not self.lacks(voters, needed) or patience.has_alternative():
                    await asyncio.sleep(pause_s)
                await self._until_reachable(patience, voters, needed, failing_since)
        except TimeoutError:
            return self._give_up(patience, voters)
        finally:
            self.waiting -= 1
            patience.awaited = ""
            patience.waited_s += self._clock.now() - began_at
        return not patience.exhausted

    def _give_up(self, patience: Patience, voters: Collection[NodeId]) -> bool:
        patience.exhausted = True
        self._given_up_at[frozenset(voters)] = self._clock.now()
        return False

    async def _until_reachable(
        self, patience: Patience, voters: Collection[NodeId], needed: int, failing_since: float
    ) -> None:
        while self.lacks(voters, needed) and not patience.has_alternative():
            missing = sorted(self._missing_since.keys() & voters)
            patience.awaited = f"{' or '.join(missing)}, without which there is no quorum"
            if self._clock.now() >= failing_since + NOTICE_S:
                patience.notify()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._waiters.until(lambda: not self.lacks(voters, needed))


class Retry:
    """The attempts of one step of a request."""

    def __init__(self, outages: Outages, clock: Clock, wait_s: float, outages_max: int) -> None:
        self._outages = outages
        self._outages_left = outages_max
        self._clock = clock
        self._wait_s = wait_s
        self._failing_since = -math.inf
        self._attempted_at = -math.inf
        self._pause_s = 0.0

    async def after(self, failure: Exception | None) -> bool:
        """Like ``wait``, for a read. Returns false at once unless it has lacked a majority."""
        return isinstance(failure, NoMajority) and await self.wait(failure.voters, failure.needed)

    async def wait(self, voters: Collection[NodeId], needed: int) -> bool:
        """Waits after an attempt that ``needed`` of the voters did not answer.
        Returns whether to try again. Leave out the voters that have refused."""
        now = self._clock.now()
        is_new_outage = now - self._attempted_at > self._wait_s
        if is_new_outage and self._outages_left:
            self._outages_left -= 1
            self._failing_since = now
        self._pause_s = PAUSES.after(self._pause_s)
        again = await self._outages.wait(voters, needed, self._failing_since, self._pause_s)
        self._attempted_at = self._clock.now()
        return again
