"""Stores the last good addresses of host names, in case the node restarts while DNS is down.

Nothing is synced. If the file is missing or damaged, the first connections merely wait for DNS.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec

from node.common.jobs import Periodic
from node.common.net.address_cache import AddressCache
from node.common.net.lookups import Addresses
from node.common.tasks import cancel_all
from node.common.text.files import InvalidFile, read_text
from node.storage.files import rewrite_all

FILE = "addresses.json"
BYTES_MAX = 1024**2
PAUSE_S = 1.0
"""The shortest time between two writes."""


@asynccontextmanager
async def stored_in(data_dir: Path, cache: AddressCache) -> AsyncIterator[None]:
    """Fills the cache from the file, and writes its changes back until the block ends."""
    path = data_dir / FILE
    cache.restore(await asyncio.to_thread(_read, path))
    changed = asyncio.Event()
    cache.on_change = partial(_set_from_thread, asyncio.get_running_loop(), changed)
    job = Periodic("address_file", partial(_save, path, cache), woken_by=changed)
    saving = asyncio.create_task(job.run(), name="addresses")
    try:
        yield
    finally:
        await cancel_all({saving})


async def _save(path: Path, cache: AddressCache) -> None:
    content = msgspec.json.encode(cache.contents())
    with suppress(OSError):
        await asyncio.to_thread(rewrite_all, path, path.with_suffix(".tmp"), content)
    await asyncio.sleep(PAUSE_S)


def _read(path: Path) -> dict[str, Addresses]:
    try:
        return msgspec.json.decode(read_text(path, BYTES_MAX), type=dict[str, Addresses])
    except OSError, InvalidFile, msgspec.DecodeError:
        return {}


def _set_from_thread(loop: asyncio.AbstractEventLoop, event: asyncio.Event) -> None:
    with suppress(RuntimeError):  # a lookup has outlasted the event loop
        loop.call_soon_threadsafe(event.set)
