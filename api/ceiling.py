"""A ceiling against abuse: how many requests one client may send. A client below it may still have to wait for its turn
(``node/service/gates.py``)."""

import time

from api.problems import problem
from node.config import Config
from node.latest import Latest

SAVED_UP_S = 10.0
"""Requests of so many seconds may come at once."""
CLIENTS_MAX = 10_000


class Ceiling:
    """Git and REST have one each."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._clients = Latest[str, tuple[float, float]](CLIENTS_MAX)
        """(how many it may send at once, when that was so)"""

    def count(self, client: str) -> None:
        """One request more. Operators have no ceiling, nor has an open cluster, where clients have no names.

        Raises:
            Problem: 429.
        """
        per_s = self._config.client_requests_per_s
        if not per_s or not client or client.startswith("operator/"):
            return
        now, most = time.monotonic(), SAVED_UP_S * per_s
        left, at = self._clients.get(client, (most, now))
        left = min(most, left + (now - at) * per_s)
        if left < 1:
            raise problem("too-many-requests", f"{client} sends more than {per_s} requests a second: try again in a second.")
        self._clients[client] = left - 1, now
