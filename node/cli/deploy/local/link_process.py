"""The process that carries all traffic between the regions of a local cluster. ``link.py`` starts
and controls it.

It applies ``link.json`` at startup and on every SIGHUP. It then confirms the settings by writing
their serial number to ``state.json``.
"""

import asyncio
import resource
import signal
import sys
from collections import defaultdict
from functools import partial
from pathlib import Path

import msgspec
import structlog

from node.cli.deploy.local.link_files import (
    LinkFiles,
    LinkSettings,
    LinkState,
    Route,
    direction_name,
)
from node.cli.deploy.local.relay import Address, Direction, Relay
from node.common import logs

log = structlog.get_logger()


class LinkProcess:
    """Runs one relay for each route, and one ``Direction`` for each ordered pair of regions."""

    def __init__(self, place: LinkFiles) -> None:
        self._files = place
        self._directions: defaultdict[str, Direction] = defaultdict(Direction)
        self._relays: dict[Address, Relay] = {}
        self._targets: dict[Address, Address] = {}

    async def run(self) -> None:
        """Runs until SIGTERM or SIGINT. Raises ``OSError`` if a port is in use."""
        signals = asyncio.Queue[int](16)
        for number in (signal.SIGHUP, signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, signals.put_nowait, number)
        try:
            await self._reload()
            while await signals.get() == signal.SIGHUP:
                await self._reload()
        finally:
            for relay in self._relays.values():
                await relay.close()

    async def _reload(self) -> None:
        settings = await asyncio.to_thread(self._files.settings)
        for route in settings.routes:
            await self._open(route)
        for name, direction in self._directions.items():
            _adjust(name, direction, settings)
        carried = {name: direction.delivered_bytes for name, direction in self._directions.items()}
        await asyncio.to_thread(self._files.save_state, LinkState(settings.serial, carried))

    async def _open(self, route: Route) -> None:
        self._targets[route.listen] = route.target
        if route.listen not in self._relays:
            there = self._directions[direction_name(route.source, route.destination)]
            back = self._directions[direction_name(route.destination, route.source)]
            relay = self._relays[route.listen] = Relay(
                partial(self._targets.__getitem__, route.listen), there, back
            )
            await relay.listen(route.listen)


def _adjust(name: str, direction: Direction, settings: LinkSettings) -> None:
    shape = (settings.round_trip_ms / 2000, settings.bits_per_s)
    if shape != (direction.delay_s, direction.bits_per_s):
        direction.delay_s, direction.bits_per_s = shape
        log.info(
            "link configured",
            direction=name,
            ms=settings.round_trip_ms / 2,
            bytes_per_s=(settings.bits_per_s or 0) // 8,
        )
    if (cut := name in settings.cut) != direction.is_cut:
        direction.set_cut(cut)
        if cut:
            log.info("link cut", direction=name)
        else:
            log.info("link restored", direction=name)


def main(settings: Path) -> None:
    place = LinkFiles.within(settings.parent.parent)
    logs.configure(file=place.log)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        asyncio.run(LinkProcess(place).run())
    except (OSError, msgspec.DecodeError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
