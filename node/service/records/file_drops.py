"""Drops large files of ``gitquorum/access``. No pointer names those, so no garbage collection
does it."""

from collections.abc import Collection
from itertools import batched

from node.cluster.replica.parts import Environment
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LfsUpdate
from node.records.access.records import ACCESS_REPOSITORY
from node.service.read.reads import Consistency, Reads
from node.service.records.writer import NotWritten
from node.service.write.request import Admit, WriteRequest, new_header
from node.service.write.writes import Writes

TRIES = 20
"""A drop is rejected if an access record was written meanwhile (L5)."""


class FileDrops:
    def __init__(self, env: Environment, reads: Reads, writes: Writes) -> None:
        self._env = env
        self._reads = reads
        self._writes = writes

    async def drop(self, names: Collection[Digest], actor: str, admit: Admit) -> None:
        """Skips the files that are not listed. Raises ``NodeError``."""
        for batch in batched(sorted(names), FILES_PER_REQUEST_MAX, strict=False):
            await self._drop_batch(batch, actor, admit)

    async def _drop_batch(self, names: Collection[Digest], actor: str, admit: Admit) -> None:
        for _ in range(TRIES):
            register = await self._reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
            listed = tuple(name for name in names if name in register.files)
            if not listed:
                return
            request = Request(
                *new_header(self._env, actor),
                marked=register.marked,
                lfs=LfsUpdate(drops=listed, searched=register.position.version),
            )
            write = WriteRequest(ChangeKind.DROP, ACCESS_REPOSITORY, request, admit)
            outcome = await self._writes.submit(write)
            if outcome.kind is not OutcomeKind.REJECTED:
                break
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise NotWritten(outcome)
