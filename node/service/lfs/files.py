"""Serves large files.
An upload is a change, like a push: its bytes go to a quorum or a bucket before the vote.

A client that may only propose can add files within its account's allowance, and nothing else.
"""

import asyncio
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Mapping,
    Sequence,
)
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from hashlib import sha256
from itertools import batched

from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.transfer.availability import FileAvailability
from node.cluster.replica.transfer.file_copies import FileCopies, gathered
from node.cluster.replica.transfer.file_quorum import NoQuorum
from node.cluster.replica.transfer.relay import Relays
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import DiskFailed, DiskFull, FileTooLarge, NodeError, QuotaExceeded
from node.common.ports.large_files import Bucket
from node.common.ports.objects import Spool
from node.common.ports.stored import Stored, as_bytes
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LargeFile, LfsUpdate
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Proposing, Right
from node.service.access.authorizer import Access
from node.service.health.disk import Disk
from node.service.lfs import in_bucket
from node.service.lfs.losses import LostFiles
from node.service.lfs.relatives import Relatives
from node.service.lfs.small_uploads import SmallUploads, is_small
from node.service.read.checked_ranges import CheckedRanges
from node.service.write.quotas import QuotaService
from node.service.write.request import WriteRequest, aborted, new_header
from node.service.write.writes import Writes

UPLOADS_MAX = 128
"""An upload also takes one of this node's connections for each peer that follows it."""
UPLOADS_EACH_MAX = 112
"""All transfers of one git-lfs must run at once: on a slow link, none ends in time for those that
wait. Users set ``lfs.concurrenttransfers`` as high as 100."""
UPLOADS_WAITING_MAX = 128
UPLOAD_WAIT_S = 20.0
"""How long an upload waits for its turn. git-lfs gives up after 30 s of silence."""
PIECE_BYTES = 256 * 1024
FILES_MAX = 500_000
"""The maximum number of large files in one repository.
Their list is held in memory while the repository is in use."""

ChargeFiles = Callable[[Register, str, Collection[LargeFile]], Awaitable[None]]
"""Counts new files toward an account's allowance, or raises ``QuotaExceeded``."""


class LargeFileService:
    """Serves this node's uploads and downloads of large files."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        files: FileCopies,
        relays: Relays,
        bucket: Bucket | None,
        disk: Disk,
        writes: Writes,
        access: Access,
        quotas: QuotaService,
        relatives: Relatives,
        availability: FileAvailability,
    ) -> None:
        self.relatives = relatives
        self.availability = availability
        self.losses = LostFiles(env.clock, availability)
        self.ranges = CheckedRanges()
        self._quotas = quotas
        self._env = env
        self._storage = storage
        self._files = files
        self._relays = relays
        self._bucket = bucket
        self._disk = disk
        self._writes = writes
        self._access = access
        self._small = SmallUploads(env, storage, relays, writes, access)
        self.limiter = _limiter("uploads")
        self._spools = _limiter("asset uploads")
        self._charge_files: ChargeFiles | None = None

    def charge_proposers_with(self, charge: ChargeFiles) -> None:
        self._charge_files = charge

    async def _charge(
        self, register: Register, files: Collection[LargeFile], by: Credential
    ) -> None:
        if not files or self._may_push(by, register):
            return
        assert self._charge_files, "the runtime has supplied it"
        who = await self._access.require(by, Right.PROPOSE, Proposing(register.repository))
        await self._charge_files(register, who.holder, files)

    def _may_push(self, by: Credential, register: Register) -> bool:
        return self._access.allows(by, Right.WRITE, register.repository)

    async def offer(
        self, register: Register, files: Collection[LargeFile], *, by: Credential
    ) -> Mapping[LargeFile, NodeError | None]:
        """Map each new or lost file to the reason to refuse its upload, or to ``None``.
        Only this repository counts (L3). A file that may be lost is asked for too, because that is
        safe, and works while a node is down (L8). Raises ``BucketFailed``."""
        refusals: dict[LargeFile, NodeError | None] = {}
        listed = {
            register.files[file.sha256].file for file in files if file.sha256 in register.files
        }
        lost = (await self.availability.check(register, listed)).files
        coming = 0
        for file in files:
            if file.sha256 not in register.files or register.files[file.sha256].file in lost:
                refusals[file] = refusal = self._refusal(register, file, coming)
                coming += 0 if refusal else file.size_bytes
        new = [
            file
            for file, refusal in refusals.items()
            if refusal is None and file.sha256 not in register.files
        ]
        try:
            await self._quotas.check(register.repository, sum(file.size_bytes for file in new))
            # An outpost leaves a proposer's uploads to home, which charges each of them.
            if self._access.state.lists.home_id(register.repository) == register.repository:
                await self._charge(register, new, by)
        except QuotaExceeded as error:
            # Refuse all new files, because the push cannot succeed with only some of them.
            refusals |= dict.fromkeys(new, error)
        return refusals

    async def adopt(
        self, register: Register, names: Collection[Digest], *, by: Credential
    ) -> Register:
        """Adds the named files from related repositories that the client may read, and returns the
        updated ``register``. This keeps pointers from depending on another repository (L3). As in a
        fork, no content is copied. If a file cannot be added because of a limit or a failure, the
        client must upload it, and that upload reports the problem."""
        unlisted = [name for name in names if name not in register.files]
        if not unlisted or self._env.config.me not in register.voters.nodes:
            return register
        if not self._may_push(by, register):
            return register
        found = list((await self.relatives.find(register, unlisted, by)).values())
        with suppress(NodeError):
            for batch in batched(found, FILES_PER_REQUEST_MAX, strict=False):
                register = await self._add(register, batch, by)
        return register

    async def _add(
        self, register: Register, files: Sequence[LargeFile], by: Credential
    ) -> Register:
        absent = set(
            await self._storage.store.files.lacking([file for file in files if not file.upload])
        )
        uploads = [file for file in files if file.upload]
        absent |= (await self.availability.check(register, uploads)).files
        adds = list[LargeFile]()
        added_bytes = 0
        for file in files:
            fits = len(register.files) + len(adds) < FILES_MAX and not self._refusal(
                register, file, added_bytes, copied=False
            )
            if fits and file not in absent:
                adds.append(file)
                added_bytes += file.size_bytes
        if not adds:
            return register
        name = RepositoryName.parse(register.name)
        update = LfsUpdate(adds=tuple(adds))
        admit = partial(self._access.require, by, Right.WRITE, name.key)
        who = await admit()
        txn = self._env.entropy.txn_id()
        with (
            await self._quotas.reserve(register.repository, added_bytes),
            self._storage.store.files.kept(adds),
        ):
            request = Request(*new_header(self._env, who.name, txn), lfs=update)
            outcome = await self._writes.submit(
                WriteRequest(
                    ChangeKind.UPLOAD, name, request, admit, after=register.deleted_at_version
                )
            )
        if outcome.kind is not OutcomeKind.COMMITTED or outcome.position is None:
            return register
        return replace(
            register, files=register.files.changed(update.files_after(outcome.position.version))
        )

    def _refusal(
        self, register: Register, file: LargeFile, coming_bytes: int = 0, *, copied: bool = True
    ) -> NodeError | None:
        too_large = self._size_refusal(register, file, coming_bytes)
        return too_large or self._room_refusal(register, file, coming_bytes, copied=copied)

    def _size_refusal(
        self, register: Register, file: LargeFile, coming_bytes: int
    ) -> NodeError | None:
        """Applies the limits that the operator has chosen."""
        config = self._env.config
        new = file.sha256 not in register.files
        if file.size_bytes > config.lfs_file_bytes_max:
            return FileTooLarge(
                f"a large file may have at most {config.lfs_file_bytes_max:,} bytes "
                "(lfs_file_bytes_max)"
            )
        total = register.files.size_bytes + coming_bytes + file.size_bytes
        if new and 0 < config.lfs_repository_bytes_max < total:
            most = f"{config.lfs_repository_bytes_max:,} bytes (lfs_repository_bytes_max)"
            return FileTooLarge(f"the large files of a repository may total at most {most}")
        return None

    def _room_refusal(
        self, register: Register, file: LargeFile, coming_bytes: int = 0, *, copied: bool = True
    ) -> NodeError | None:
        config = self._env.config
        if file.sha256 not in register.files and len(register.files) >= FILES_MAX:
            return FileTooLarge(f"a repository may have at most {FILES_MAX:,} large files")
        if self._disk.failed:
            return DiskFailed(self._disk.failed)
        needed = 0 if self._bucket or not copied else coming_bytes + file.size_bytes
        if self._storage.store.free_bytes() - needed < config.free_bytes_min:
            return DiskFull("disk full: this node has no room for the file; tell an admin")
        return None

    async def upload(
        self,
        register: Register,
        file: LargeFile,
        pieces: AsyncIterator[bytes],
        *,
        by: Credential,
        restores: bool = False,
    ) -> Outcome:
        """Stores a large file. If the outcome is committed, a quorum has the file on disk, or the
        bucket has it. The client's access is checked again after the last byte has arrived.
        If a cluster admin ``restores`` the file, quotas do not apply. For an operator, neither do
        the limits on size.

        Raises (the file is then not added to the repository):
            FileRefused, DiskRefused, BucketFailed, Busy, ReadUnavailable. Exceptions from
                ``pieces`` propagate.
        """
        name = RepositoryName.parse(register.name)
        # A writer that loses its role during the upload must not go on without a charge.
        right = Right.WRITE if self._may_push(by, register) else Right.PROPOSE
        admit = partial(self._access.require, by, right, name.key)
        who = await admit()
        if restores:
            await self._access.require(by, Right.ADMIN)
        txn = self._env.entropy.txn_id()
        # Limit uploads per account: a client can hold a slot indefinitely, and can create any
        # number of repositories or tokens.
        account = name.key if self._access.open else who.holder.partition("/")[0]
        is_exempt = restores and by.operator
        refusal = self._room_refusal(register, file) if is_exempt else self._refusal(register, file)
        if refusal:
            raise refusal
        new = [] if file.sha256 in register.files else [file]
        await self._charge(register, new, by)
        added_bytes = 0 if restores or file.sha256 in register.files else file.size_bytes
        reservation = await self._quotas.reserve(register.repository, added_bytes)
        with reservation, self._storage.store.files.kept([file]):
            try:
                obstacle = await self._relays.obstacle(register)
                if obstacle:
                    raise NoQuorum(obstacle)
                async with self.limiter.turn(account):
                    if self._bucket is None and is_small(file):
                        return await self._small.upload(register, file, pieces, by, right, who.name)
                    if self._bucket is None:
                        await self._relays.on_quorum(register, file, txn, pieces)
                    else:
                        file = replace(file, upload=txn)
                        await in_bucket.put(self._bucket, file, pieces, self._env.config)
            except NoQuorum as error:
                return aborted(self._env, txn, error.sentence)
            # The charge for a very slow upload may have been settled.
            await self._charge(register, new, by)
            request = Request(*new_header(self._env, who.name, txn), lfs=LfsUpdate(adds=(file,)))
            write = WriteRequest(
                ChangeKind.UPLOAD, name, request, admit, after=register.deleted_at_version
            )
            return await self._writes.submit(write)

    async def is_superfluous(self, register: Register, file: LargeFile, by: Credential) -> bool:
        """Whether a client that may only propose sends a file that the repository has intact.
        Storing it again would cost nothing of the allowance, but would take a write and space."""
        listed = register.files.get(file.sha256)
        if listed is None or self._may_push(by, register):
            return False
        lost = (await self.availability.check(register, [listed.file])).files
        return not lost or file.size_bytes != listed.file.size_bytes

    async def upload_unhashed(
        self,
        register: Register,
        size_bytes: int,
        pieces: AsyncIterator[bytes],
        *,
        by: Credential,
        account: str,
        before_storing: Callable[[LargeFile], Awaitable[None]],
    ) -> tuple[Outcome, LargeFile]:
        """Stores a release's asset, unless ``before_storing`` raises.
        ``upload`` needs the hash before the content, so the content is spooled first."""
        checksum = sha256()
        async with self._spools.turn(account):
            unnamed = LargeFile(Digest(checksum.hexdigest()), size_bytes)
            refusal = (await self.offer(register, [unnamed], by=by)).get(unnamed)
            if refusal:
                raise refusal
            with closing(self._storage.store.spool()) as spool:
                async for piece in gathered(pieces):
                    if self._storage.store.free_bytes() < self._env.config.free_bytes_min:
                        raise DiskFull(
                            "disk full: this node has no room for the file; tell an admin"
                        )
                    await asyncio.to_thread(checksum.update, piece)
                    await spool.append(piece)
                file = LargeFile(Digest(checksum.hexdigest()), size_bytes)
                await before_storing(file)
                return await self.upload(
                    register, file, as_bytes(_spooled(spool, size_bytes)), by=by
                ), file

    def download(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes | Stored]:
        """Streams a file. It must be listed in a repository readable by the client (L3).
        The iterator raises ``NodeError``."""
        return (
            self.availability.in_bucket.read(file, offset)
            if file.upload
            else self._files.read(file, offset)
        )


def _limiter(what: str) -> ConcurrencyLimiter[str]:
    return ConcurrencyLimiter[str](
        what,
        at_once=UPLOADS_MAX,
        at_once_each=UPLOADS_EACH_MAX,
        waiting=UPLOADS_WAITING_MAX,
        wait_s=UPLOAD_WAIT_S,
        each="account",
        charged=str,
    )


async def _spooled(spool: Spool, size_bytes: int) -> AsyncGenerator[bytes | Stored]:
    for at in range(0, size_bytes, PIECE_BYTES):
        yield await spool.read(at, min(PIECE_BYTES, size_bytes - at))
