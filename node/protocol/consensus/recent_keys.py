"""Lets a coordinator write a request with an idempotency key at most once (D6).

The node that receives such a request searches history for its key, up to some version. It may then
stall for any time, so the coordinator checks the later versions when it forms the change. It
remembers only the latest keys, and only in memory. If those do not reach back far enough, it
rejects the request, and the node searches again.
"""

from dataclasses import dataclass

from node.protocol.events import Submitted
from node.protocol.model.change import Change

KEYS_MAX = 256


@dataclass(frozen=True, slots=True)
class RecentKeys:
    """Every key that was committed after version ``since``, with its version, oldest first."""

    since: int
    keys: tuple[tuple[str, int], ...] = ()

    def after(self, change: Change) -> RecentKeys:
        """Adds the keys of the next change."""
        added = tuple(
            (request.key, change.position.version) for request in change.requests if request.key
        )
        if not added:
            return self
        keys = self.keys + added
        if len(keys) <= KEYS_MAX:
            return RecentKeys(self.since, keys)
        _, forgotten_version = keys[-KEYS_MAX - 1]
        return RecentKeys(forgotten_version, keys[-KEYS_MAX:])

    def __contains__(self, key: str) -> bool:
        return any(each == key for each, _ in self.keys)

    def outdate(self, submitted: Submitted) -> bool:
        """Whether the request's key may have been committed since history was searched for it."""
        searched_to = submitted.searched_to
        if searched_to is None:
            return False
        if searched_to < self.since:
            return True
        wanted = submitted.request.key
        return any(key == wanted and version > searched_to for key, version in self.keys)
