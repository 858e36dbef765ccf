"""Defines the timeouts, sizes and counts that limit each client connection.

The application's own limits (JSON, packs, fetches) are settings in ``node.config``. The ones
here belong to HTTP itself, and cite the defaults of other servers as precedents. ``Limits.of``
combines both sets of limits.
"""

from dataclasses import dataclass, replace

from node.common.net import pace
from node.config import Config


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits of one listening socket. Times are in seconds."""

    connections_max: int = 512
    """The maximum number of concurrent connections.
    Additional connections receive a 503 and are closed."""
    crowded_share: float = 0.5
    """While more than this fraction of ``connections_max`` is in use, connections that have waited
    ``crowded_patience_s`` for a request are closed, the oldest first."""
    crowded_patience_s: float = 2.0
    leaving_max: int = 128
    """How many refused connections may stay open to receive their error response.
    Additional connections are reset."""
    header_timeout_s: float = 10.0
    """The time allowed for the headers, counted from the start of a new connection, or from the
    first byte on a reused one. nginx allows 60 s and Apache's mod_reqtimeout 20 s, but a git client
    sends its headers in one packet."""
    keep_alive_s: float = 620.0
    """Set from ``Config.idle_timeout_s``.
    A pool that keeps its connections for longer may reuse a socket that is closing."""
    body_stall_s: float = 30.0
    """A client must send at least ``body_bytes_min`` of its request body per interval.
    Set from ``Config.body_timeout_s``."""
    body_bytes_min: int = 1024
    write_stall_s: float = 30.0
    """In each period of this length, a client must read at least ``write_bytes_min`` of the pending
    output."""
    write_bytes_min: int = pace.BYTES_MIN
    linger_s: float = 2.0
    """How long a refused client's input is read and discarded, so that a TCP reset does not destroy
    the response."""
    linger_bytes_max: int = 4 * 1024**2
    header_bytes_max: int = 32 * 1024
    header_count_max: int = 100
    target_bytes_max: int = 8 * 1024
    chunk_overhead_max: int = 64 * 1024
    """Chunk sizes, extensions and trailers may take up this many bytes, plus sixteen for each byte
    of the body."""
    drain_s: int = 10
    """How long running requests may take to finish after SIGTERM. Requests that arrive after
    SIGTERM get at least as long."""
    first_request_s: float = 1.0
    """How long a stopping server waits for the first request on a new connection."""

    def for_forwarding(self) -> Limits:
        """Returns the higher limits for a forwarded request. The peer adds headers, a path prefix
        and a copy of the host name. It also escapes the client's data, which can make that data
        several times longer."""
        return replace(
            self,
            header_bytes_max=8 * self.header_bytes_max,
            header_count_max=self.header_count_max + 16,
            target_bytes_max=4 * self.target_bytes_max,
        )

    @classmethod
    def of(cls, config: Config) -> Limits:
        return cls(
            connections_max=config.connections_max,
            body_stall_s=config.body_timeout_s,
            keep_alive_s=config.idle_timeout_s,
        )
