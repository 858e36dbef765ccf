"""Compares repositories on disk with the journal. All work on files runs in threads."""

from collections.abc import Container, Sequence
from pathlib import Path

from node.common.ports.errors import DiskFailed, WrongKind
from node.common.ports.object_checker import Finding, Spend, Suspicion
from node.protocol.model.change import PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.storage.git.packs.obsolete_packs import DiskObsoletePacks
from node.storage.git.process import Git
from node.storage.git.repair import verify
from node.storage.git.repair.small_check import is_intact
from node.storage.git.repositories import Repositories


class DiskChecker:
    """Implements ``ports.IntegrityChecker``."""

    def __init__(
        self, git: Git, repositories: Repositories, obsolete_packs: DiskObsoletePacks
    ) -> None:
        self._git = git
        self._threads = git.threads
        self._locations = repositories.locations
        self._writes = repositories.writes
        self._obsolete_packs = obsolete_packs

    async def suspicion(self, name: str) -> Suspicion:
        return await self._threads.run(self._writes.suspicion, name)

    async def trust(self, name: str, suspicion: Suspicion) -> None:
        await self._threads.run(self._writes.trust, name, suspicion)

    async def intact_among(
        self, registers: Sequence[Register], walked: Container[RepoId]
    ) -> Sequence[Register]:
        def passes(register: Register) -> bool:
            return is_intact(self._locations, register, walk=register.repository in walked)

        return await self._threads.run(list, filter(passes, registers))

    async def verify_refs(self, register: Register) -> Sequence[Finding]:
        return await self._threads.run(verify.verify_refs, self._locations, register)

    async def verify_pack(self, name: str, pack: PackRef, spend: Spend) -> Finding | None:
        files = await self._threads.run(verify.pack_files, self._locations, name, pack)
        if not files:
            return Finding("pack", f"{pack.name} is absent or has the wrong size", pack)
        for path, part, wanted in files:
            if await self._hashed(path, spend) != wanted:
                return Finding(part, f"{pack.name} is corrupt", pack)
        return None

    async def verify_presence(self, name: str, packs: Sequence[PackRef]) -> Sequence[Finding]:
        return await self._threads.run(verify.verify_presence, self._locations, name, packs)

    async def intact_packs(self, name: str, packs: Sequence[PackRef]) -> frozenset[PackRef]:
        return await self._threads.run(verify.intact_packs, self._locations, name, packs)

    async def verify_index(self, name: str) -> Finding | None:
        return await self._threads.run(verify.verify_index, self._locations, name)

    async def verify_objects(self, name: str) -> Finding | None:
        async with self._obsolete_packs.kept(name):
            return await self._threads.finish(
                verify.verify_objects, self._git, self._locations, name
            )

    async def _hashed(self, path: Path, spend: Spend) -> str:
        try:
            hashing = await self._threads.run(verify.Hashing, path)
        except DiskFailed, WrongKind:
            return ""
        try:
            while count := await self._threads.finish(hashing.step):
                await spend(count)
        except DiskFailed, WrongKind:
            # An unreadable file counts as damaged, just like a file with the wrong content.
            return ""
        finally:
            hashing.close()
        return hashing.hexdigest()
