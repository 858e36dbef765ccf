"""What an admin has asked of a garbage collection, as its mark stores it.

A new field of ``Request`` would need a cluster level. The options are therefore stored in the
idempotency key, which a mark otherwise lacks.
"""

from dataclasses import dataclass, replace

from node.protocol.model.change import Request


@dataclass(frozen=True, slots=True)
class MarkOptions:
    drops_orphans: bool = False
    """Whether the collection also drops the large files that have no pointer (L5)."""

    @classmethod
    def of(cls, mark: Request) -> MarkOptions:
        return cls(drops_orphans=mark.key == _orphans_key(mark))

    def stored_in(self, mark: Request) -> Request:
        return replace(mark, key=_orphans_key(mark) if self.drops_orphans else None)


def _orphans_key(mark: Request) -> str:
    """The transaction's ID makes the key unique. Clients' keys never contain a space."""
    return f"orphans {mark.txn}"
