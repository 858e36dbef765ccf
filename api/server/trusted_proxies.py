"""Finds a client's address behind the proxies in ``trusted_proxies``.

Each hop can only vouch for the one before it. So the search starts at the socket's address, and
follows a claim only if a trusted address has made it: first the header of the PROXY protocol, and
then ``X-Forwarded-For`` from right to left.

A trusted address need not make a claim, because health checks and peers come from such addresses
too. So the node cannot detect a listed proxy that passes on its client's claim without adding its
own.
"""

import re
from collections.abc import Iterable
from ipaddress import ip_network

from node.common.text.hosts import parse_address

HOPS_MAX = 16

_WITH_PORT = re.compile(r"\[([^\]]*)\](?::[0-9]+)?|([^:]*):[0-9]+")
"""Some proxies, such as Azure's Application Gateway, add the client's port."""


class TrustedProxies:
    def __init__(self, networks: Iterable[str] = ()) -> None:
        self._networks = [ip_network(each) for each in networks]

    def __contains__(self, address: str) -> bool:
        if not self._networks:
            return False
        found = parse_address(address)
        return any(found in network for network in self._networks)

    def client_behind(self, proxy: str, headers: Iterable[tuple[bytes, bytes]]) -> str:
        """Returns the client of a request that came from the trusted address ``proxy``. An entry
        that is not an address ends the search, and the proxy that wrote it counts as the client."""
        values = [value for name, value in headers if name == b"x-forwarded-for"]
        hops = b",".join(values).decode("latin-1")
        client = proxy
        for hop in reversed(hops.rsplit(",", HOPS_MAX)):
            address = hop.strip()
            if found := _WITH_PORT.fullmatch(address):
                address = found[1] or found[2] or ""
            try:
                client = str(parse_address(address))
            except ValueError:
                break
            if client not in self:
                break
        return client
