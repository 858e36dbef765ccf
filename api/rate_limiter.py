"""Limits each client's request rate, to prevent abuse. A client below the limit may still be queued
(``node/common/concurrency_limiter.py``)."""

import time

from cachetools import FIFOCache

from api.problems import problem
from node.config import Config
from node.records.access.actors import Actor

BURST_S = 10.0
"""The burst size: a client may send this many seconds' worth of requests at once."""
CLIENTS_MAX = 10_000
ARCHIVES_BURST = 30
ARCHIVE_INTERVAL_S = 2


class TokenBuckets:
    """One token bucket for each of the most recent clients."""

    def __init__(self) -> None:
        self._clients = FIFOCache[str, tuple[float, float]](CLIENTS_MAX)
        """Each client's remaining tokens, and the time at which they were counted."""

    def consume(self, client: str, per_s: float, burst: float) -> bool:
        now = time.monotonic()
        left, at = self._clients.get(client, (burst, now))
        left = min(burst, left + (now - at) * per_s)
        if left >= 1:
            self._clients[client] = left - 1, now
        return left >= 1


class RateLimiter:
    """Limits the request rate of each client. Git and REST have separate instances."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._requests = TokenBuckets()
        self._archives = TokenBuckets()

    def count(self, client: str) -> None:
        """Counts one request. Operators are exempt. Clients of an open cluster are also exempt,
        because they are anonymous.

        Raises:
            Problem: 429.
        """
        per_s = self._config.client_requests_per_s
        if not per_s or not client or Actor.parse(client).is_operator:
            return
        if not self._requests.consume(client, per_s, BURST_S * per_s):
            raise problem(
                "too-many-requests",
                f"{client} sends more than {per_s} requests a second: try again in a second.",
            )

    def count_anonymous_archive(self, client: str) -> None:
        """Limits archive downloads, which cost about as much as a clone and attract crawlers.
        Raises ``Problem`` (429)."""
        if not self._archives.consume(client, 1 / ARCHIVE_INTERVAL_S, ARCHIVES_BURST):
            most = f"{ARCHIVES_BURST} archives, and then one every {ARCHIVE_INTERVAL_S} seconds"
            said = (
                f"Too many archives were requested without a token: the limit is {most}. "
                "Send a token, or retry later."
            )
            raise problem(
                "too-many-requests", said, headers={"Retry-After": str(ARCHIVE_INTERVAL_S)}
            )
