"""Remembers the creation of a repository and its newest change, which most answers mention.

Reading them from history takes a thread, and for a new change also a write of the journal.
"""

from typing import NamedTuple

from node.protocol.model.change import Change, ChangeKind


class Stamp(NamedTuple):
    """What the first request of a change says about it."""

    version: int
    at_ms: int
    is_fork: bool

    @classmethod
    def of(cls, change: Change) -> Stamp:
        request = change.requests[0]
        return cls(change.position.version, request.at_ms, bool(request.parent))


class Stamps:
    """Holds at most two stamps of one replica."""

    def __init__(self) -> None:
        self._created: Stamp | None = None
        self._newest: Stamp | None = None

    def get(self, version: int) -> Stamp | None:
        held = filter(None, (self._created, self._newest))
        return next((stamp for stamp in held if stamp.version == version), None)

    def add(self, change: Change) -> None:
        """The change must be committed."""
        stamp = Stamp.of(change)
        if change.kind is ChangeKind.CREATE:
            self._created = stamp
        else:
            self._newest = stamp

    def clear(self) -> None:
        self._created = None
        self._newest = None
