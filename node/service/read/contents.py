"""Provides repository folders to the page renderers, and files and archives for downloads.
The caller checks rights."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass, replace
from pathlib import Path

from node.cluster.repair.read_repair import HEAL_S, ReadRepair
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import FetchFailed, FetchRefused, ReadUnavailable, RepositoryAbsent
from node.common.ports.object_reader import Export, RemoteArchive
from node.common.ports.stored import Stored, as_bytes
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.service.read.cache_keys import copy_key
from node.service.read.directory import Directory
from node.service.read.shared_answer import Waiting
from node.service.read.shared_fetches import Fetches


@dataclass(frozen=True, slots=True)
class Folder:
    """A repository on this disk."""

    path: Path
    copy: tuple[int, ...]
    """A value that changes when the repository is deleted, repaired or garbage collected.
    Earlier reads may then be invalid."""


class RepositoryContents:
    """Gives read access to the contents of this node's repositories."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        read_repair: ReadRepair,
        fetches: Fetches,
    ) -> None:
        self._store = storage.store
        self._peers = cluster.peers
        self._replicas = replicas
        self._read_repair = read_repair
        self._fetches = fetches
        self.latest = Directory(env, storage, cluster, replicas).latest

    @property
    def alone_s(self) -> float:
        """How long this node has gone without an answer from a majority."""
        return self._peers.without_home_s

    async def folder(self, register: Register) -> Folder:
        """Returns the repository's folder, once it contains this version or a later one.
        Raises ``ReadRefused``."""
        replica = await self._replicas.get(register.repository)
        if not await replica.write_out(register.position.version, HEAL_S, patient=True):
            raise ReadUnavailable(
                f"this node cannot write the files of {register.name} now; try again, "
                "or ask another node"
            )
        await self._read_repair.ensure_intact(register, lately=True)
        await self.check(register)
        copy = await copy_key(register, self._replicas, self._read_repair)
        return Folder(self._store.path(register.name), copy)

    async def check(self, register: Register) -> None:
        """Raises ``RepositoryAbsent`` if the repository was deleted meanwhile, as git may have read
        its replacement."""
        replica = await self._replicas.get(register.repository)
        if replica.register.deleted_at_version != register.deleted_at_version:
            raise RepositoryAbsent(f"repository {register.name} was deleted meanwhile")

    def doubt(self, register: Register, sign: str) -> None:
        """Reports that git could not read the folder, so that the node checks for damage."""
        self._read_repair.doubt(register, sign)

    async def export(
        self, register: Register, export: Export | RemoteArchive, *, client: str = ""
    ) -> AsyncGenerator[bytes | Stored]:
        """Streams an export with back-pressure.
        It is queued like a fetch, and raises the same errors as ``upload_pack``."""
        version = export.register.position.version if export.register else None
        copy = await copy_key(register, self._replicas, self._read_repair)
        key = (register.repository, copy, version, replace(export, register=None))
        answer = self._fetches.fetch(key, lambda: self._pieces(register, export), client=client)
        async with aclosing(answer):
            async for piece in answer:
                if not isinstance(piece, Waiting):
                    yield piece

    async def commit_time(self, register: Register, oid: Oid, *, client: str) -> int | None:
        """Returns the committer's time in seconds, or ``None`` if the object is neither a commit
        nor a tag of one."""
        pieces = as_bytes(self.export(register, Export("time", oid), client=client))
        async with aclosing(pieces):
            output = b"".join([piece async for piece in pieces])
        return int(output.strip() or 0) if output else None

    async def _pieces(
        self, register: Register, export: Export | RemoteArchive
    ) -> AsyncGenerator[bytes]:
        await self.folder(register)
        try:
            async with aclosing(self._store.reader.export(register.name, export)) as pieces:
                async for piece in pieces:
                    yield piece
        except FetchFailed as broke:
            # A bad name is not damage.
            if not (isinstance(export, RemoteArchive) and isinstance(broke, FetchRefused)):
                self.doubt(register, str(broke))
            raise
