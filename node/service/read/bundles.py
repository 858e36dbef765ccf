"""A bundle is a repository's default branch and tags as one file, named by its checksum. The caller
checks rights.

Bundles are cached in anonymous files, so a restart drops them and nothing needs cleaning up. A node
builds one at a time. A bundle is withdrawn when the branch is rewound, one of its tags changes, a
garbage collection begins, the repository is repaired or deleted, or a read finds it damaged.
"""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, suppress
from functools import partial
from hashlib import sha256
from heapq import nlargest

import structlog
from cachetools import FIFOCache

from node.cluster.peers.nodes import Nodes
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.parts import Environment
from node.cluster.replica.replicas import Replicas
from node.common.net.bulk.piece_size import PieceSize
from node.common.ports.errors import DiskFull, DiskRefused, FileRefused, NodeError
from node.common.ports.objects import ObjectStore, Spool
from node.common.ports.stored import Stored
from node.common.tasks import Tasks
from node.protocol.model.ids import NodeId, Oid, RefName, RepoId
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.service.read.checked_ranges import BlockChecksums
from node.service.read.contents import RepositoryContents

DEMAND_S = 3600.0
"""A bundle is built after two clones within this time.
It is dropped if no clone requests it for this long."""
WAIT_S = 20.0
"""How long a clone waits for a bundle that is being built."""
GROWTH = 1.05
"""If a bundle's refs have moved, the bundle is replaced when its repository's packs have grown by
this factor."""
AGE_S = 86_400.0
"""If a bundle's refs have moved, the bundle is also replaced when it reaches this age."""
AGAIN_S = 600.0
"""The pause before a failed or invalidated bundle is rebuilt.
It limits rebuilds if every CI run moves a tag."""
CHECK_S = 60.0
"""The maximum delay before a withdrawn bundle is removed from disk, even without client
requests."""
TAGS_MAX = 1000
"""The maximum number of tags in a bundle. The client writes one file for each ref in the bundle."""
BUNDLES_MAX = 64
REMEMBERED_MAX = 4096
WRITE_BYTES = 1024**2

log = structlog.get_logger()


class SpooledBundle:
    """An immutable bundle.
    Its file is closed once the bundle has been dropped and its last reader has finished."""

    def __init__(
        self, register: Register, refs: Mapping[RefName, Oid], spool: Spool, era: object, now: float
    ) -> None:
        self.repository = register.repository
        self.head = register.head
        self.refs = refs
        self.pack_bytes = register.pack_bytes
        self.era = era
        self.checked_at = register.position
        """The repository's position when the bundle's objects were last confirmed to be
        reachable."""
        self.checking = asyncio.Lock()
        self.size_bytes = 0
        self.made_at = self.requested_at = now
        self._spool = spool
        self._hash = sha256()
        self._checksums = BlockChecksums()
        self.is_damaged = False
        self._readers = 0
        self._dropped = False

    @property
    def sha256(self) -> str:
        return self._hash.hexdigest()

    def is_outdated(self, register: Register, now: float) -> bool:
        due = (
            register.pack_bytes > GROWTH * self.pack_bytes
            or now - self.made_at > AGE_S
            or register.head != self.head
        )
        return due and _refs_of(register) != self.refs

    async def append(self, content: bytes) -> None:
        await self._spool.append(content)
        await asyncio.to_thread(self._hash.update, content)
        self._checksums.update(content)
        self.size_bytes += len(content)

    async def read_verified(self, first: int) -> AsyncGenerator[bytes]:
        """Like ``read``, for a client that gets only a range, and so cannot verify it itself."""
        source = partial(self.read, end=self.size_bytes)
        try:
            async with aclosing(self._checksums.read(source, first)) as blocks:
                async for block in blocks:
                    yield block
        except FileRefused as error:
            self.is_damaged = True
            raise DiskRefused("this bundle is damaged, and has been withdrawn") from error

    async def read(self, first: int, end: int) -> AsyncGenerator[bytes | Stored]:
        """Streams a range of bytes.
        Raises ``StorageError`` on a disk error, or if the bundle is dropped during the read."""
        self._readers += 1
        try:
            at = first
            size = PieceSize()
            while at < end:
                if self._dropped:
                    raise DiskRefused("this bundle has just been withdrawn")
                piece = await self._spool.read(at, min(size.next_bytes(), end - at))
                at += len(piece)
                size.given(len(piece))
                yield piece
        finally:
            self._readers -= 1
            self._close_if_unused()

    def drop(self) -> None:
        self._dropped = True
        self._close_if_unused()

    def _close_if_unused(self) -> None:
        if self._dropped and not self._readers:
            self._spool.close()


class BundleCache:
    """Builds, caches and withdraws this node's bundles. ``close`` drops them all."""

    def __init__(
        self,
        env: Environment,
        store: ObjectStore,
        nodes: Nodes,
        replicas: Replicas,
        contents: RepositoryContents,
        read_repair: ReadRepair,
    ) -> None:
        self._config = env.config
        self._store = store
        self._nodes = nodes
        self._clock = env.clock
        self._replicas = replicas
        self._contents = contents
        self._read_repair = read_repair
        self._tasks = Tasks()
        self._bundles: list[SpooledBundle] = []
        """All bundles, oldest first.
        A replaced bundle is kept until it expires, since clients and caches may use its URL."""
        self._building: tuple[RepoId, asyncio.Task[None]] | None = None
        self._expiring: asyncio.Task[None] | None = None
        self._cloned_at = FIFOCache[RepoId, float](REMEMBERED_MAX)
        self._again_at = FIFOCache[RepoId, float](REMEMBERED_MAX)

    def keeper_tag(self, repository: RepoId) -> str:
        """Returns the tag that identifies this node in a URL. Anonymous clients do not learn the
        names of nodes."""
        return _tag(repository, self._config.me)

    def keeper(self, repository: RepoId, tag: str) -> NodeId | None:
        """Returns the peer that this URL tag identifies (see ``keeper_tag``), or ``None``."""
        return next((node for node in self._nodes.others if _tag(repository, node) == tag), None)

    async def for_clone(self, repository: RepoId) -> SpooledBundle | None:
        """Counts a clone, which may trigger a new bundle.
        Waits a limited time for a bundle that is being built."""
        now = self._clock.now()
        often = now - self._cloned_at.get(repository, now - DEMAND_S) < DEMAND_S
        self._cloned_at[repository] = now
        bundle = await self._newest(repository)
        register = await self._register(repository)
        due = bundle is None or bundle.is_outdated(register, now)
        may_build = self._building is None and now >= self._again_at.get(repository, now)
        if due and often and may_build:
            build = self._tasks.spawn(self._build(register))
            self._building = repository, build

        if bundle is None and self._building is not None:
            being_built, build = self._building
            if being_built == repository:
                await asyncio.wait([build], timeout=WAIT_S)
                bundle = await self._newest(repository)
        if bundle is not None:
            bundle.requested_at = now
        return bundle

    async def find(self, repository: RepoId, sha256: str) -> SpooledBundle | None:
        for bundle in self._of(repository):
            if bundle.sha256 == sha256 and await self._holds(bundle):
                return bundle
        return None

    async def close(self) -> None:
        await self._tasks.end()
        for bundle in list(self._bundles):
            self._drop(bundle)

    def _of(self, repository: RepoId) -> list[SpooledBundle]:
        return [bundle for bundle in reversed(self._bundles) if bundle.repository == repository]

    async def _newest(self, repository: RepoId) -> SpooledBundle | None:
        for bundle in self._of(repository):
            if await self._holds(bundle):
                return bundle
        return None

    async def _register(self, repository: RepoId) -> Register:
        return (await self._replicas.get(repository)).applied_register

    async def _holds(self, bundle: SpooledBundle) -> bool:
        """Whether the bundle is still valid. If it is not, it is withdrawn and dropped."""
        async with bundle.checking:
            register = await self._register(bundle.repository)
            if bundle not in self._bundles:
                return False
            is_sound = not bundle.is_damaged and self._era(register) == bundle.era
            if is_sound and await self._reaches(register, bundle):
                bundle.checked_at = register.position
            else:
                log.info("bundle withdrawn", repository=bundle.repository, sha256=bundle.sha256)
                self._again_at[bundle.repository] = self._clock.now() + AGAIN_S
                self._drop(bundle)
            return bundle in self._bundles

    def _era(self, register: Register) -> object:
        """Return a value that changes with every deletion, garbage collection or repair."""
        repairs = self._read_repair.repair_number(register.repository)
        return register.exists, register.deleted_at_version, register.marked, repairs

    async def _reaches(self, register: Register, bundle: SpooledBundle) -> bool:
        if register.position == bundle.checked_at:
            return True
        moved = {}
        for name, oid in bundle.refs.items():
            ref = register.refs.get(name)
            if not ref or ref.oid != oid:
                moved[name] = ref
        if not moved:
            return True
        tip = moved.pop(bundle.head, None)
        if tip is None or moved:
            return False
        await self._contents.folder(register)
        return await self._store.reader.contains(
            register.name, register.name, tip.oid, bundle.refs[bundle.head]
        )

    async def _build(self, register: Register) -> None:
        began_at = self._clock.now()
        bundle = SpooledBundle(
            register, _refs_of(register), self._store.spool(), self._era(register), began_at
        )
        try:
            if bundle.refs:
                await self._write(register, bundle)
                bundle.requested_at = self._clock.now()
                self._bundles.append(bundle)
                if self._expiring is None or self._expiring.done():
                    self._expiring = self._tasks.spawn(self._expire())
                took_ms = round((self._clock.now() - began_at) * 1000)
                log.info(
                    "bundle made",
                    repository=register.repository,
                    bytes=bundle.size_bytes,
                    ms=took_ms,
                )
        except NodeError as error:
            self._again_at[register.repository] = self._clock.now() + AGAIN_S
            log.warning("bundle not made", repository=register.repository, reason=str(error))
        finally:
            self._building = None
            if bundle not in self._bundles:
                bundle.drop()

    async def _write(self, register: Register, bundle: SpooledBundle) -> None:
        """Write the bundle in the format of gitformat-bundle(5)."""
        await self._contents.folder(register)
        signature = "# v2 git bundle"
        if register.object_format is not ObjectFormat.SHA1:  # a v2 bundle supports only SHA-1
            signature = f"# v3 git bundle\n@object-format={register.object_format.value}"
        lines = [signature, *(f"{oid} {name}" for name, oid in bundle.refs.items()), "", ""]
        held = bytearray("\n".join(lines).encode())
        pack = self._store.reader.pack_between(
            register.name, register.name, list(bundle.refs.values()), ()
        )
        async with aclosing(pack):
            async for piece in pack:
                held += piece
                if len(held) >= WRITE_BYTES:
                    await self._append(bundle, held)
        await self._append(bundle, held)
        await self._read_repair.ensure_intact(register)  # git copies damaged bytes without noticing

    async def _append(self, bundle: SpooledBundle, held: bytearray) -> None:
        """Append the buffered bytes to the bundle.
        To make room, drop the least recently requested bundles."""
        config = self._config
        size_bytes = bundle.size_bytes + len(held)
        if size_bytes > config.bundles_bytes_max or self._disk_is_short():
            raise DiskFull("the bundle exceeds bundles_bytes_max, or the disk is short of space")
        room_bytes = config.bundles_bytes_max - size_bytes
        while len(self._bundles) >= BUNDLES_MAX or self._cached_bytes() > room_bytes:
            self._drop(min(self._bundles, key=lambda each: each.requested_at))
        await bundle.append(bytes(held))
        held.clear()

    def _cached_bytes(self) -> int:
        return sum(bundle.size_bytes for bundle in self._bundles)

    def _disk_is_short(self) -> bool:
        """Whether space is too low for bundles.
        The margin ensures that bundles are dropped before pushes are refused."""
        config = self._config
        return self._store.free_bytes() < config.free_bytes_min + config.pack_bytes_max

    async def _expire(self) -> None:
        while self._bundles:
            await asyncio.sleep(CHECK_S)
            for bundle in list(self._bundles):
                if self._clock.now() - bundle.requested_at > DEMAND_S or self._disk_is_short():
                    self._drop(bundle)
                else:
                    with suppress(NodeError):
                        await self._holds(bundle)

    def _drop(self, bundle: SpooledBundle) -> None:
        if bundle in self._bundles:
            self._bundles.remove(bundle)
            bundle.drop()


def _tag(repository: RepoId, node: NodeId) -> str:
    return sha256(f"bundles {repository} {node}".encode()).hexdigest()[:8]


def _refs_of(register: Register) -> dict[RefName, Oid]:
    """Return the refs to bundle: the default branch and the tags.
    Other branches are deleted and rewound too often."""
    tags = (name for name in register.refs.resident if name.startswith("refs/tags/"))
    names = [register.head, *sorted(nlargest(TAGS_MAX, tags))]
    return {name: ref.oid for name in names if (ref := register.refs.get(name))}
