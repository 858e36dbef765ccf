"""Remembers which versions of one repository this node has advertised to clients that were about to
push (D3, D5).

The memory lasts as long as the replica stays loaded. A forgotten advertisement can make an outcome
unknown, but never wrong.
"""

from collections import OrderedDict

CLIENTS_MAX = 256


class Advertisements:
    """The highest version that each recent client was shown."""

    def __init__(self) -> None:
        self._versions: OrderedDict[str, int] = OrderedDict()

    def note(self, client: str, version: int) -> None:
        shown_before = self._versions.pop(client, 0)
        self._versions[client] = max(version, shown_before)
        if len(self._versions) > CLIENTS_MAX:
            self._versions.popitem(last=False)

    def shown_to(self, client: str) -> int:
        """Returns the highest version that the client was shown, or 0."""
        return self._versions.get(client, 0)
