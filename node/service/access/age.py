"""How old this node's copy of the access rights is, and whether it may still be used to authorize
requests.

A region that must keep working during a partition needs a long ``access_max_age_s``. Machines may
sleep or restart within that time, so with a long limit the age is measured with two clocks (B2),
and is stored on disk. A node that restarts and then hears no majority checks expiry times by the
same measure, so an expired token lasts no longer than a revoked one.

In a large cluster, a node may adopt a peer's confirmation together with its age (B6). The voters of
the access records are then not queried by every node.
"""

from node.cluster.replica.parts import Environment
from node.common.ports.system import Stamp, StampFile
from node.config.access import LONG_ACCESS_AGE_S
from node.protocol.model.times import AGREE_MS, Now
from node.protocol.reads.staleness import Confirmation, Instant
from node.protocol.unset import UNSET, Unset


class AccessAge:
    """Tracks when a majority last confirmed this node's copy of the access rights."""

    def __init__(self, env: Environment, file: StampFile | None) -> None:
        self.confirmed_at = float("-inf")
        """The time of the last confirmation, by the event loop's clock."""
        self._clock = env.clock
        self._max_s = env.config.access_max_age_s
        self._long = self._max_s > LONG_ACCESS_AGE_S
        self._file = file if self._long else None
        self._confirmation = Confirmation()
        self._version = 0
        """This version includes every change that was acknowledged before the last confirmation."""
        self._resumed_ms: tuple[float, float] | None = None
        """The bounds that the stored confirmation puts on the wall time at which the boot clock
        read zero."""

    @property
    def acceptable(self) -> bool:
        clock = self._clock
        if self._long and self._confirmation.within(self._max_s, clock.instant()) is None:
            return False
        return clock.now() - self.confirmed_at <= self._max_s

    def time(self) -> Now:
        """Returns the bounds for credentials: the cluster's if it has any, or else those of a
        resumed confirmation."""
        now = self._clock.bounds()
        if now.known:
            return self._after_sleep(now) if self._long else now
        if self._resumed_ms is None or not self.acceptable:
            return now
        earliest_ms, latest_ms = (
            each + 1000 * self._clock.instant().boot_s for each in self._resumed_ms
        )
        return Now.between(
            earliest_ms,
            now.best_ms,
            max(latest_ms, now.best_ms, self._clock.among_known().latest_ms),
        )

    def _after_sleep(self, now: Now) -> Now:
        """The readings of silent peers lag if the boot clock has stood still since the last
        confirmation (B2)."""
        if (asked_at := self._confirmation.asked_at) is None:
            return now
        instant = self._clock.instant()
        slept_ms = int(
            1000 * ((instant.wall_s - asked_at.wall_s) - (instant.boot_s - asked_at.boot_s))
        )
        return now._replace(
            latest_ms=max(now.latest_ms, min(self._clock.own_ms(), now.latest_ms + slept_ms))
        )

    async def renew(self, asked_at: Instant, version: int) -> None:
        """Record that a majority, queried at ``asked_at``, has confirmed ``version``.
        A wrong clock stores no stamp."""
        self._record(asked_at, version)
        now = self._clock.bounds()
        if (
            self._file is not None
            and now.agreed
            and abs(self._clock.own_ms() - now.best_ms) <= AGREE_MS
        ):
            await self._file.save(Stamp(version, asked_at.wall_s))

    @property
    def shared(self) -> tuple[int, float] | Unset:
        """The value for ``Pong.access``.
        With a long age limit it is unset, because the confirmation may predate a restart."""
        age_s = self._confirmation.within(self._max_s, self._clock.instant())
        return UNSET if self._long or age_s is None else (self._version, age_s)

    def adopt(self, version: int, age_s: float, asked_at: Instant) -> None:
        """Adopts a peer's confirmation of a loaded version, and dates it ``age_s`` before this node
        sent the ping (B1)."""
        if not self._long:
            self._record(Instant(asked_at.boot_s - age_s, asked_at.wall_s - age_s), version)

    def _record(self, asked_at: Instant, version: int) -> None:
        clock = self._clock
        self._confirmation.renew(asked_at)
        if self._confirmation.asked_at == asked_at:
            self._version = version
            self.confirmed_at = clock.now() - (clock.instant().boot_s - asked_at.boot_s)

    async def stored(self) -> Stamp | None:
        """Return the confirmation stamp saved before the restart, or ``None`` if this process
        already has a confirmation."""
        return (
            await self._file.load() if self._file and self._confirmation.asked_at is None else None
        )

    def resume(self, stamp: Stamp) -> None:
        """Restore the confirmation that was saved before a restart. This node must have applied its
        version. The age depends on wall-clock time, so the peers' clocks are consulted too. A
        timestamp in the future counts as expired."""
        clock = self._clock
        now = clock.instant()
        latest_s = clock.among_known().latest_ms / 1000
        if self._confirmation.asked_at is None and stamp.wall_s <= now.wall_s:
            age_s = max(now.wall_s, latest_s) - stamp.wall_s
            self._confirmation.renew(Instant(now.boot_s - age_s, stamp.wall_s))
            self.confirmed_at = clock.now() - age_s
            self._resumed_ms = (
                1000 * (stamp.wall_s - now.boot_s),
                1000 * (stamp.wall_s + age_s - now.boot_s),
            )
