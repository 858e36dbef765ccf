"""Tells an object that a bucket cannot deliver from an outage of the bucket.

A server that finds its copy of an object damaged answers with status 500, or breaks off its answer.
So does a server in trouble, and a poor link breaks answers off too. The object is blamed only if it
keeps failing at the same byte, both before and after the bucket has delivered another object.
"""

import errno
from collections.abc import Awaitable, Callable

from node.common.ports.errors import BucketUnavailable, DeliveryFailed

FAILURES_MIN = 5
"""How often a read fails in the same way before another object is tried. With the pauses of
``bucket.py``, an object is blamed after 11 to 22 s."""


class FailingRead:
    """Follows the attempts to read one range of an object."""

    def __init__(self, delivers_another: Callable[[], Awaitable[bool]]) -> None:
        self._delivers_another = delivers_another
        self._failed_after_bytes: int | None = None
        self._failures = 0
        self._has_seen_another = False

    async def on_failure(self, error: BucketUnavailable) -> None:
        """Raises ``OSError``, as a disk would, if the object is to blame."""
        after_bytes = error.received_bytes if isinstance(error, DeliveryFailed) else None
        if after_bytes is None or after_bytes != self._failed_after_bytes:
            self._failures = 0
            self._has_seen_another = False
        self._failed_after_bytes = after_bytes
        self._failures += 1
        if self._has_seen_another:
            raise OSError(errno.EIO, f"{error}, although it delivers other objects") from error
        if self._failures >= FAILURES_MIN:
            self._has_seen_another = await self._delivers_another()
