"""Reads and writes the record of a restore from another cluster's backup
(``catalog/restoration.py``)."""

from node.cluster.replica.parts import Environment
from node.records.access.rules import Credential, Right
from node.records.catalog.restoration import Restoration, begun, restoration_of, taken_over
from node.service.access.authorizer import Access
from node.service.records.writer import RecordWriter


class Restorations:
    """Methods raise ``NodeError``, and those that write need a cluster admin."""

    def __init__(self, env: Environment, access: Access, writer: RecordWriter) -> None:
        self._clock = env.clock
        self._access = access
        self._writer = writer

    async def current(self) -> Restoration | None:
        await self._access.refresh()
        return restoration_of(self._access.state.lists)

    async def begin(self, restoration: Restoration, *, by: Credential) -> None:
        who = await self._access.require(by, Right.ADMIN)
        await self._writer.update(who.name, lambda lists: begun(lists, restoration))

    async def take_over(self, *, by: Credential) -> None:
        who = await self._access.require(by, Right.ADMIN)
        await self._writer.update(who.name, lambda lists: taken_over(lists, self._clock.wall_ms()))
