"""Implements ``ports.Clock`` and ``ports.Entropy`` with the system's clock and randomness."""

import secrets
import time
from random import SystemRandom

from node import __version__
from node.protocol.model.ids import TxnId, with_checksum
from node.protocol.model.names import looks_like_txn
from node.protocol.reads.staleness import Instant

VERSION = __version__

TCP_NOTSENT_LOWAT = 25
"""The Linux value of this socket option.
Python lacks the constant if built with old kernel headers, as on conda-forge."""


class SystemClock:
    """Provides monotonic time for deadlines, and wall-clock time for display."""

    def now(self) -> float:
        return time.monotonic()

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def instant(self) -> Instant:
        return Instant(time.clock_gettime(time.CLOCK_BOOTTIME), time.time())


class SystemEntropy:
    def __init__(self) -> None:
        self._random = SystemRandom()

    def uniform(self, upper: float) -> float:
        return self._random.random() * upper

    def txn_id(self) -> TxnId:
        """Returns a date followed by 72 random bits, so that ids sort roughly by time and never
        repeat. It ends with a checksum."""
        return with_checksum(f"{time.strftime('%Y%m%d', time.gmtime())}-{secrets.token_hex(9)}")

    def has_txn_form(self, text: str) -> bool:
        return looks_like_txn(text)
