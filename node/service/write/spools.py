"""Holds the files of web forms on this node's disk, from their arrival until they are stored."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass

from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import DiskFull
from node.common.ports.objects import ObjectStore, Spool
from node.common.ports.stored import Stored, as_bytes
from node.config import Config

FORMS_MAX = 16
FORMS_EACH_MAX = 2
WAIT_S = 10.0
PIECE_BYTES = 256 * 1024


class Spools:
    def __init__(self, config: Config, store: ObjectStore) -> None:
        self._config = config
        self._store = store
        self._limiter = ConcurrencyLimiter[str](
            "uploads from forms",
            at_once=FORMS_MAX,
            at_once_each=FORMS_EACH_MAX,
            waiting=FORMS_MAX,
            wait_s=WAIT_S,
            each="account",
            charged=str,
        )

    @asynccontextmanager
    async def open(self, client: str) -> AsyncIterator[FormSpool]:
        """Raises ``Busy``."""
        async with self._limiter.turn(client):
            with closing(self._store.spool()) as spool:
                yield FormSpool(spool, self._store, self._config.free_bytes_min)


@dataclass(slots=True)
class FormSpool:
    """The files of one form, one after the other."""

    spool: Spool
    store: ObjectStore
    free_bytes_min: int
    size_bytes: int = 0

    async def append(self, piece: bytes) -> None:
        """Raises ``DiskRefused``."""
        if self.store.free_bytes() < self.free_bytes_min:
            raise DiskFull("disk full: this node has no room for the files; tell an admin")
        await self.spool.append(piece)
        self.size_bytes += len(piece)

    def pieces(self, at: int, size_bytes: int) -> AsyncGenerator[bytes]:
        async def stored() -> AsyncGenerator[bytes | Stored]:
            end = at + size_bytes
            for start in range(at, end, PIECE_BYTES):
                yield await self.spool.read(start, min(PIECE_BYTES, end - start))

        return as_bytes(stored())
