"""Replaces the damaged files of a repository."""

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Protocol

from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.register import Register


class Repairer(Protocol):
    """Rewrites refs, indexes and packs. It is available as ``ObjectStore.repairer``."""

    async def repair_refs(self, register: Register) -> None:
        """Rewrites the refs and HEAD like ``materialise``, and also restores git's configuration file."""
        ...

    async def repair_index(self, name: str) -> None:
        """Rebuilds the multi-pack index."""
        ...

    async def restore_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Replace these packs on disk with the given copies, whose checksums are correct. ``sync`` makes them durable."""
        ...

    async def restage(self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]) -> None:
        """Like ``stage_downloaded``, but for a damaged or missing pack. Any files already staged for the pack are ignored."""
        ...

    async def restore_pack(self, name: str, pack: PackRef) -> None:
        """Replaces this pack on disk with its staged copy. The replacement is durable after ``sync``."""
        ...
