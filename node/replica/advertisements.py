"""Remembers which versions of one repository this node has advertised to clients that were about to push (D3).

The memory lasts as long as the replica stays loaded. It may overstate a version, but never understates one.
"""

from collections import OrderedDict

CLIENTS_MAX = 256

UNCONFIRMED = 2**62
"""The version that is noted for refs that no majority has confirmed. Such refs may be advertised at any later version."""


class Advertisements:
    """The highest version that each recent client was shown."""

    def __init__(self, version: int) -> None:
        self.forgotten_to = version
        """Advertisements up to this version may be missing, because they preceded the loading or were evicted."""
        self._versions: OrderedDict[str, int] = OrderedDict()

    def note(self, client: str, version: int) -> None:
        self._versions[client] = max(version, self._versions.pop(client, 0))
        if len(self._versions) > CLIENTS_MAX:
            self.forgotten_to = max(self.forgotten_to, self._versions.popitem(last=False)[1])

    def shown_to(self, client: str) -> int:
        """Returns the highest version that the client was shown, or 0."""
        return self._versions.get(client, 0)
