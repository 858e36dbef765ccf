"""Resolves the peers' host names for aiohttp.
A hint (``peers/pod_addresses.py``) takes the place of DNS."""

import socket
from collections.abc import Mapping

from aiohttp import ThreadedResolver
from aiohttp.abc import ResolveResult

Hints = Mapping[str, tuple[str, ...]]
"""IP addresses by host name."""


class HintedResolver(ThreadedResolver):
    """Reads ``hints`` for each connection, so turn off the connector's own cache.
    TLS still checks the host name or key."""

    def __init__(self, hints: Hints | None) -> None:
        super().__init__()
        self._hints = hints

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        addresses = self._hints and self._hints.get(host)
        if not addresses:
            return await super().resolve(host, port, family)
        flags = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        families = (
            (each, socket.AF_INET6 if ":" in each else socket.AF_INET) for each in addresses
        )
        return [
            ResolveResult(hostname=host, host=each, port=port, family=of, proto=0, flags=flags)
            for each, of in families
        ]
