"""Connects pull requests to webhooks: the note of each write, and the records for its events."""

from collections.abc import Sequence, Set

from msgspec.structs import replace

from node.protocol.model.register import Register
from node.records.pulls import notes
from node.records.pulls.edits import Edited
from node.records.pulls.records import Summary
from node.service.delivery.request_bodies import Present
from node.service.pulls.reads import PullReader
from node.service.pulls.store import PullStore, StoredPull


async def note_for(
    store: PullStore,
    register: Register,
    before: StoredPull | None,
    edited: Edited | None,
    mentioned: Sequence[str] = (),
) -> str:
    if edited is None:
        return ""
    if before is None:
        return notes.encode(None, edited, ())
    ids = {each.id for each in before.pull.comments} - {each.id for each in edited.pull.comments}
    return notes.encode(before.pull, edited, await store.comments(register, before, ids), mentioned)


class AnnouncedPulls:
    """Implements ``PullRecords``."""

    def __init__(self, reader: PullReader) -> None:
        self._reader = reader

    async def open_on(self, register: Register, heads: Set[str]) -> list[Summary]:
        return [
            replace(each, base=await self.base_of(register, each.base))
            for each in await self._reader.store.open_on(register, heads)
        ]

    async def base_of(self, register: Register, base: str) -> str:
        return await self._reader.base_of(register, base)

    async def present(self, register: Register, number: int, identifier: int) -> Present:
        stored = await self._reader.get(register, number)
        comments = await self._reader.store.comments(register, stored, [identifier])
        return Present(stored.pull, comments[0] if comments else None)
