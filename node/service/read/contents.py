"""Implements ``ports.Contents``: folders for the processes that render pages, and files and archives for downloads."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from node.maintenance.repair.read_repair import HEAL_S, ReadRepair
from node.ports.contents import Folder
from node.ports.errors import FetchFailed, FetchRefused, ReadUnavailable, RepositoryAbsent
from node.ports.object_reader import Export, RemoteArchive
from node.ports.objects import Stored
from node.ports.service import Waiting
from node.protocol.model.register import Register
from node.replica.context import Context
from node.replica.registry import Registry
from node.service.read.directory import Directory
from node.service.read.shared_fetches import Fetches


class RepositoryContents:
    """Gives read access to the contents of this node's repositories."""

    def __init__(self, context: Context, registry: Registry, read_repair: ReadRepair, fetches: Fetches) -> None:
        self._context = context
        self._registry = registry
        self._read_repair = read_repair
        self._fetches = fetches
        self.latest = Directory(context, registry).latest

    @property
    def alone_s(self) -> float:
        return self._context.peers.without_home_s

    async def folder(self, register: Register) -> Folder:
        replica = await self._registry.get(register.repository)
        if not await replica.write_out(register.position.version, HEAL_S, patient=True):
            raise ReadUnavailable(f"this node cannot write the files of {register.name} now; try again, or ask another node")
        await self._read_repair.ensure_intact(register, lately=True)
        await self.check(register)
        return Folder(self._context.store.path(register.name), await self._copy(register))

    async def _copy(self, register: Register) -> tuple[int, ...]:
        replica = await self._registry.get(register.repository)
        repairs = self._read_repair.repair_number(register.repository)
        return register.deleted_at_version, repairs, register.marked, int(await replica.is_swept())

    async def check(self, register: Register) -> None:
        if (await self._registry.get(register.repository)).register.deleted_at_version != register.deleted_at_version:
            raise RepositoryAbsent(f"repository {register.name} was deleted meanwhile")

    def doubt(self, register: Register, sign: str) -> None:
        self._read_repair.doubt(register, sign)

    async def export(
        self, register: Register, export: Export | RemoteArchive, *, client: str = ""
    ) -> AsyncGenerator[bytes | Stored, None]:
        key = register.repository, await self._copy(register), export
        async with aclosing(self._fetches.fetch(key, lambda: self._pieces(register, export), client=client)) as answer:
            async for piece in answer:
                if not isinstance(piece, Waiting):
                    yield piece

    async def _pieces(self, register: Register, export: Export | RemoteArchive) -> AsyncGenerator[bytes, None]:
        await self.folder(register)
        try:
            async with aclosing(self._context.store.reader.export(register.name, export)) as pieces:
                async for piece in pieces:
                    yield piece
        except FetchFailed as broke:
            if not (isinstance(export, RemoteArchive) and isinstance(broke, FetchRefused)):  # git may just reject a bad name
                self.doubt(register, str(broke))
            raise
