"""Runs ``git upload-pack`` for a fetch, and runs it again if the repository had to be repaired."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass

from node.cluster.repair.read_repair import HEAL_S, ReadRepair
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import FetchFailed, ReadUnavailable, RepositoryAbsent
from node.common.ports.objects import ObjectStore
from node.common.ports.stored import Stored
from node.protocol.model.register import Register
from node.service.read.cache_keys import copy_key
from node.service.read.shared_answer import Waiting
from node.service.read.shared_fetches import Fetches

RUNS_MAX = 8
"""How many times git may run for one fetch.
Damage can recur: an ``rm -r`` may still be running when the first repair ends."""


@dataclass(frozen=True, slots=True)
class UploadPackRequest:
    """A well-formed request for ``git upload-pack``."""

    body: bytes
    protocol: str
    """The client's ``Git-Protocol`` header, or an empty string if the client sent none."""
    same: bytes
    """A cache key.
    For a given repository version, requests with the same key get the same answer."""


class FetchService:
    """Serves fetches from this node's copy. The caller checks rights."""

    def __init__(
        self, store: ObjectStore, replicas: Replicas, read_repair: ReadRepair, fetches: Fetches
    ) -> None:
        self._store = store
        self._replicas = replicas
        self._read_repair = read_repair
        self.shared = fetches

    def expect_fetch(self, register: Register) -> None:
        """Starts writing pending changes to the repository's folder while the client is still
        deciding what to fetch."""
        if (replica := self._replicas.peek(register.repository)) is not None:
            replica.write_out_soon()

    async def upload_pack(
        self, register: Register, wanted: UploadPackRequest, *, client: str = ""
    ) -> AsyncIterator[bytes | Stored | Waiting]:
        """Streams git's output at the reader's pace; closing the iterator stops it. The first piece
        is ``bytes``. At most ``Config.fetches_max`` fetches run at once. While a fetch is queued,
        it yields a ``Waiting`` every few seconds.

        Raises, during iteration:
            FetchFailed: git failed half-way.
            RepositoryAbsent, Busy, StorageError: before the first byte.
        """
        repository = register.repository
        copy = await copy_key(register, self._replicas, self._read_repair)
        key = (repository, register.position, copy, wanted.protocol, wanted.same)
        answer = self.shared.fetch(
            key,
            make=lambda: self._pieces(register, wanted),
            doubt=lambda sign: self._read_repair.doubt(register, sign),
            client=client,
            ready=lambda: self._read_repair.settled(repository),
        )
        async with aclosing(answer):
            async for piece in answer:
                yield piece

    async def _pieces(self, register: Register, wanted: UploadPackRequest) -> AsyncGenerator[bytes]:
        """Yields git's output.
        If damage is found before anything has been sent, git runs again after the repair."""
        replica = await self._replicas.get(register.repository)
        if not await replica.write_out(register.position.version, HEAL_S, patient=True):
            raise ReadUnavailable(
                f"this node cannot write the files of {register.name} now; try again, "
                "or ask another node"
            )
        await self._read_repair.ensure_intact(register)

        for run in range(1, RUNS_MAX + 1):
            replica = await self._replicas.get(register.repository)
            if replica.register.deleted_at_version > register.position.version:
                raise RepositoryAbsent(
                    f"repository {register.name} was deleted while this fetch waited"
                )
            begun = False
            repairs = self._read_repair.repair_number(register.repository)
            try:
                git = self._store.reader.upload_pack(
                    register.name, protocol=wanted.protocol, request=wanted.body
                )
                async with aclosing(git) as pieces:
                    piece = await anext(pieces, b"")
                    # git sends corrupt bytes without noticing.
                    await self._read_repair.ensure_intact(register)
                    was_repaired = self._read_repair.repair_number(register.repository) != repairs
                    if run == RUNS_MAX or not was_repaired:
                        begun = True
                        while piece:
                            yield piece
                            piece = await anext(pieces, b"")
                        return
            except RepositoryAbsent as absent:
                # The folder has just vanished, or the repository was deleted.
                sign = f"not a git repository: {absent}"
                if run == RUNS_MAX or not await self._read_repair.failed(register, sign, repairs):
                    raise
            except FetchFailed as broke:
                if begun:
                    self._read_repair.doubt(register, str(broke))
                    raise
                if run == RUNS_MAX:
                    # Each attempt found damage, so the request did not cause the failure.
                    raise FetchFailed(str(broke), broke.answer) from broke
                if not await self._read_repair.failed(register, str(broke), repairs):
                    raise
