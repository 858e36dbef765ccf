"""Implements ``ports.Sockets`` with this machine's resolver and TCP."""

import asyncio

from node.common.net.address_cache import is_address
from node.common.net.lookups import Addresses, Lookups


class SystemSockets:
    def __init__(self) -> None:
        self._lookups = Lookups()

    async def look_up(self, host: str) -> Addresses:
        if is_address(host):
            return (host,)
        return await asyncio.wrap_future(self._lookups.start(host))

    async def accepts(self, address: str, port: int) -> bool:
        loop = asyncio.get_running_loop()
        try:
            transport, _ = await loop.create_connection(asyncio.Protocol, address, port)
        except OSError:
            return False
        transport.close()
        return True
