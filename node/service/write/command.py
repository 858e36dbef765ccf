"""One line of a push, as the client sent it."""

from dataclasses import dataclass

from node.protocol.model.ids import ZERO_OID, Oid


@dataclass(frozen=True, slots=True)
class Command:
    """A request to move one ref from ``old`` to ``new``."""

    ref: str
    """The ref name as the client sent it, not checked yet. Bytes that are not UTF-8 are represented as surrogates."""
    old: Oid
    new: Oid

    @property
    def deletes(self) -> bool:
        return self.new == ZERO_OID
