"""How old this node's copy of the access rights is, and whether it may still be used to authorize requests.

A region that must keep working during a partition needs a long ``access_max_age_s``. Machines may sleep or restart within that
time, so with a long limit the age is measured with two clocks (B2), and is stored on disk.

In a large cluster, a node may adopt a peer's confirmation together with its age (B6). The voters of the access records are then
not queried by every node.
"""

from node.config import LONG_ACCESS_AGE_S
from node.peers.peers import Peers
from node.ports.system import Stamp, StampFile
from node.protocol.reads.staleness import Confirmation, Instant
from node.protocol.unset import UNSET, Unset
from node.replica.parts import Environment


class AccessAge:
    """Tracks when a majority last confirmed this node's copy of the access rights."""

    def __init__(self, env: Environment, peers: Peers, file: StampFile | None) -> None:
        self.confirmed_at = float("-inf")
        """The time of the last confirmation, by the event loop's clock."""
        self._clock, self._peers = env.clock, peers
        self._max_s = env.config.access_max_age_s
        self._long = self._max_s > LONG_ACCESS_AGE_S
        self._file = file if self._long else None
        self._confirmation = Confirmation()
        self._version = 0
        """This version includes every change that was acknowledged before the last confirmation."""

    @property
    def acceptable(self) -> bool:
        clock = self._clock
        if self._long and self._confirmation.within(self._max_s, clock.instant()) is None:
            return False
        return clock.now() - self.confirmed_at <= self._max_s

    async def renew(self, asked_at: Instant, version: int) -> None:
        """Record that a majority, queried at ``asked_at``, has confirmed ``version``."""
        self._record(asked_at, version)
        if self._file is not None:
            await self._file.save(Stamp(version, asked_at.wall_s))

    @property
    def shared(self) -> tuple[int, float] | Unset:
        """The value for ``Pong.access``. With a long age limit it is unset, because the confirmation may predate a restart."""
        age_s = self._confirmation.within(self._max_s, self._clock.instant())
        return UNSET if self._long or age_s is None else (self._version, age_s)

    def adopt(self, version: int, age_s: float, asked_at: Instant) -> None:
        """Adopts a peer's confirmation of a loaded version, and dates it ``age_s`` before this node sent the ping (B1)."""
        if not self._long:
            self._record(Instant(asked_at.boot_s - age_s, asked_at.wall_s - age_s), version)

    def _record(self, asked_at: Instant, version: int) -> None:
        clock = self._clock
        self._confirmation.renew(asked_at)
        if self._confirmation.asked_at == asked_at:
            self._version = version
            self.confirmed_at = clock.now() - (clock.instant().boot_s - asked_at.boot_s)

    async def stored(self) -> Stamp | None:
        """Return the confirmation stamp saved before the restart, or ``None`` if this process already has a confirmation."""
        return await self._file.load() if self._file and self._confirmation.asked_at is None else None

    def resume(self, stamp: Stamp) -> None:
        """Restore the confirmation that was saved before a restart. This node must have applied its version. The age depends
        on wall-clock time, so the peers' clocks are consulted too. A timestamp in the future counts as expired."""
        clock = self._clock
        now, median_s = clock.instant(), self._peers.clock.wall_ms() / 1000
        if self._confirmation.asked_at is None and stamp.wall_s <= now.wall_s:
            age_s = max(now.wall_s, median_s) - stamp.wall_s
            self._confirmation.renew(Instant(now.boot_s - age_s, stamp.wall_s))
            self.confirmed_at = clock.now() - age_s
