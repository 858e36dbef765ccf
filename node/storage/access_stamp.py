"""Stores the time at which a majority last confirmed the access rights, in case the node restarts
during a partition.

Nothing is synced. If the file is stale, torn or missing, the node merely starts refusing clients
sooner.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec

from node.common.ports.system import Stamp
from node.storage.files import rewrite_all

FILE = "access-confirmed.json"


class AccessStampFile:
    """Implements ``ports.StampFile`` with a file in the data directory."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE

    async def load(self) -> Stamp | None:
        try:
            return msgspec.json.decode(await asyncio.to_thread(self._path.read_bytes), type=Stamp)
        except OSError, msgspec.DecodeError, UnicodeError:
            return None

    async def save(self, stamp: Stamp) -> None:
        with suppress(OSError):
            await asyncio.to_thread(
                rewrite_all, self._path, self._path.with_suffix(".tmp"), msgspec.json.encode(stamp)
            )
