"""The last good addresses of host names, so that a connection need not wait for DNS.

A name is looked up again in the background. A failed lookup keeps the old addresses, however old
they are: TLS and the envelopes' signatures tell whether the right server answers there.
"""

import math
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address

from cachetools import FIFOCache

from node.common.net.lookups import Addresses, Lookups

NAMES_MAX = 1024
ADDRESSES_MAX = 16
"""How many addresses of one name are kept."""
REFRESH_S = 10.0
"""A name that is in use is looked up this often."""
PAUSE_S = 0.1
"""The shortest time between the end of a name's lookup and the next one."""


@dataclass(slots=True)
class _Name:
    addresses: Addresses = ()
    lookup: Future[Addresses] | None = None
    """The latest lookup. There is none yet for addresses from an earlier process."""
    began_at: float = -math.inf
    ended_at: float = -math.inf
    """Infinite while the lookup runs."""
    restored: bool = False
    """Whether the addresses come from an earlier process, and no lookup has ended since."""


class AddressCache:
    """Any thread may use it."""

    def __init__(self, lookups: Lookups, refresh_s: float = REFRESH_S) -> None:
        self.on_change: Callable[[], object] = lambda: None
        """Called on a lookup's thread when a name has new addresses."""
        self._lookups = lookups
        self._refresh_s = refresh_s
        self._lock = threading.RLock()
        self._names: FIFOCache[str, _Name] = FIFOCache(NAMES_MAX)

    def known(self, host: str) -> Addresses:
        """Returns the last good addresses, if any, and refreshes old ones in the background."""
        with self._lock:
            name = self._names.get(host)
            if name is None:
                return ()
            if time.monotonic() - name.ended_at >= self._refresh_s:
                self.refresh(host, urgent=False)
            return name.addresses

    def refresh(self, host: str, *, urgent: bool = True) -> Future[Addresses]:
        """Returns a lookup that is running or has just ended.
        Once it is done, the cache has its addresses."""
        with self._lock:
            name = self._names[host] = self._names.get(host) or _Name()
            if name.lookup is None or time.monotonic() - name.ended_at >= PAUSE_S:
                answer = self._lookups.start(host)
                # ``answer`` is done before its callbacks run, so callers get a future of their own.
                name.lookup = Future()
                name.lookup.set_running_or_notify_cancel()
                name.began_at = time.monotonic()
                name.ended_at = math.inf
                answer.add_done_callback(partial(self._on_ended, name, name.lookup))
            if urgent:
                self._lookups.hurry(host)
            return name.lookup

    def running_s(self, host: str) -> float:
        """Returns the time since the name's latest lookup began."""
        return time.monotonic() - self._names.get(host, _Name()).began_at

    def is_restored(self, host: str) -> bool:
        return self._names.get(host, _Name()).restored

    def contents(self) -> dict[str, Addresses]:
        with self._lock:
            return {host: name.addresses for host, name in self._names.items() if name.addresses}

    def restore(self, contents: Mapping[str, Addresses]) -> None:
        """Adds what an earlier process knew, except for invalid entries."""
        with self._lock:
            for host, addresses in contents.items():
                if addresses and all(map(is_address, addresses)) and host not in self._names:
                    self._names[host] = _Name(addresses[:ADDRESSES_MAX], restored=True)

    def _on_ended(self, name: _Name, lookup: Future[Addresses], answer: Future[Addresses]) -> None:
        with self._lock:
            before = name.addresses
            error = answer.exception()
            if error is None:
                name.addresses = answer.result()[:ADDRESSES_MAX]
            name.ended_at = time.monotonic()
            name.restored = False
            if error is None:
                lookup.set_result(name.addresses)
            else:
                lookup.set_exception(error)
            if set(name.addresses) != set(before):
                self.on_change()


def is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
