"""Copies large files between an outpost and its home repository (H9). ``carrier.py`` copies the
files referenced by a push.

The outpost receives all of home's files. Home receives only the files uploaded by clients since the
last receipt, so a file dropped at home (L5) does not come back. Methods raise ``NodeError``.
"""

import asyncio
from contextlib import aclosing

from node.cluster.replica.history import HistoryReader
from node.protocol.model.lfs import ListedFile
from node.protocol.model.register import Register
from node.records.access.records import SYSTEM
from node.service.outposts.carrier import Carrier
from node.service.outposts.ref_history import requests_of


class FileSync:
    """Copies one outpost's large files.
    The file lists of the outpost and home are compared only after one of them changes."""

    def __init__(self, history: HistoryReader, carrier: Carrier) -> None:
        self._history = history
        self._carrier = carrier
        self._followed = (0, 0)
        self._sent = (0, 0)

    async def to_outpost(self, home: Register, outpost: Register) -> None:
        sums = (home.files.sum, outpost.files.sum)
        if self._followed != sums:
            lacking = await _lacking(home, outpost, since=0)
            await self._carrier.upload([each.file for each in lacking], outpost)
            self._followed = sums

    async def to_home(self, outpost: Register, home: Register, since: int) -> bool:
        """Copies files uploaded after version ``since`` to the home repository.
        Returns whether there were any such files."""
        sums = (home.files.sum, outpost.files.sum)
        if self._sent == sums:
            return False
        lacking = await _lacking(outpost, home, since)
        files = [each.file for each in lacking if await self._is_from_client(outpost, each)]
        await self._carrier.upload(files, home)
        self._sent = sums
        return bool(files)

    async def _is_from_client(self, outpost: Register, listed: ListedFile) -> bool:
        version = listed.version
        requests = requests_of(self._history, outpost, last=version, since=version - 1)
        async with aclosing(requests):
            from_clients = [request async for request in requests if request.actor != SYSTEM]
        return any(request.lfs and listed.file in request.lfs.adds for request in from_clients)


async def _lacking(source: Register, target: Register, since: int) -> list[ListedFile]:
    return await asyncio.to_thread(
        lambda: [
            each
            for name, each in source.files.items()
            if each.version > since and name not in target.files
        ]
    )
