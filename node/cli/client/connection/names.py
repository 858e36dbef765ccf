"""Connects to a host by name, within a timeout that also applies to the lookup.

A command looks each name up once. It does so again, in the background, only after a failed
connection or if it runs for long. A lookup that has timed out goes on, for the next request.
"""

import socket
from concurrent.futures import wait
from contextlib import suppress

from node.common.net.address_cache import AddressCache, is_address
from node.common.net.lookups import Addresses, Lookups

REFRESH_S = 60.0

_cache = AddressCache(Lookups(flags=0), REFRESH_S)


class SlowLookup(OSError):
    """DNS has not answered yet."""


def connect(host: str, port: int, timeout_s: float) -> socket.socket:
    """Tries each of the host's addresses. Raises ``OSError``."""
    *others, last = addresses_of(host, timeout_s)
    for each in others:
        with suppress(OSError):
            return socket.create_connection((each, port), timeout_s)
    try:
        return socket.create_connection((last, port), timeout_s)
    except OSError:
        if not is_address(host):
            _cache.refresh(host)
        raise


def addresses_of(host: str, timeout_s: float) -> Addresses:
    """Raises ``OSError`` if the name is unknown, or DNS does not answer in time."""
    if is_address(host):
        return (host,)
    if known := _cache.known(host):
        return known
    lookup = _cache.refresh(host)
    if not wait([lookup], timeout_s).done:
        raise SlowLookup(f"DNS did not resolve {host} within {timeout_s:g} s")
    return lookup.result()
