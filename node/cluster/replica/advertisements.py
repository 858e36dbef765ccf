"""Remembers which versions of one repository this node has advertised to clients that were about to
push (D3, D5).

The memory lasts as long as the replica stays loaded. A forgotten advertisement can make an outcome
unknown, but never wrong.
"""

from collections import OrderedDict
from typing import NamedTuple

CLIENTS_MAX = 256


class Advertisement(NamedTuple):
    """The highest version that a client was shown, and when it was first shown that version."""

    version: int = 0
    shown_at: float = 0.0


class Advertisements:
    """The latest advertisement to each recent client."""

    def __init__(self) -> None:
        self._latest: OrderedDict[str, Advertisement] = OrderedDict()

    def note(self, client: str, version: int, now: float) -> None:
        before = self._latest.pop(client, Advertisement())
        self._latest[client] = Advertisement(version, now) if version > before.version else before
        if len(self._latest) > CLIENTS_MAX:
            self._latest.popitem(last=False)

    def shown_to(self, client: str) -> Advertisement:
        """The version is 0 if the client was shown none."""
        return self._latest.get(client, Advertisement())
