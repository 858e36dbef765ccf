"""This node's copies of large files: copies uploads as they arrive, fetches missing files, and
serves stored files (L1).

A copy counts only once it is complete, verified and durable.
``cluster/repair/lfs_reconciler.py`` decides which to keep.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Coroutine
from contextlib import aclosing
from functools import partial
from hashlib import sha256
from itertools import islice
from typing import Any

import structlog

from node.cluster.peers.peers import Peers
from node.cluster.replica.transactions.recorder import first_try
from node.cluster.replica.transfer.moves import Transfers
from node.cluster.replica.transfer.recent_damage import RecentDamage
from node.common.ports.errors import (
    FileLost,
    FileRefused,
    NoAnswer,
    NodeError,
    NotOnPeer,
    ReadUnavailable,
    StorageError,
    TransportError,
)
from node.common.ports.large_files import FileStore, IncomingFile
from node.common.ports.stored import Stored
from node.common.tasks import Tasks, cancel_all
from node.config import Config
from node.protocol.messages import DownloadFile, StageFile, StoreFiles
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.reasons import Reason
from node.protocol.queries import FileReport

VOTE_S = 0.5
"""How long a voter waits for a missing file before it votes no.
The coordinator asks again if it needs the vote (C3)."""
STAGED_S = 600.0
"""How long a copy of an uploaded file is kept while the upload is uncommitted."""
FETCHES_MAX = 16
WANTED_MAX = 50_000
# Received bytes are written as soon as one of these three limits is reached.
WRITE_BYTES = 1024**2
WRITE_PIECES = 1024
WRITE_S = 0.5

log = structlog.get_logger()


class FileCopies:
    """Fetches and serves this node's copies of large files. ``close`` stops its tasks."""

    def __init__(
        self, config: Config, peers: Peers, store: FileStore, transfers: Transfers
    ) -> None:
        self.recent_damage = RecentDamage(peers.clock, store)
        self.wanted: dict[LargeFile, None] = {}
        """Listed files that may be missing on this node, in the order of their requests."""
        self.lost: set[LargeFile] = set()
        """The files in ``wanted`` that could not be fetched from any node at the last attempt."""
        self.came = asyncio.Event()
        """Wakes the reconciler when a file is wanted or arrives."""
        self.activity = asyncio.Event()
        """Wakes the reconciler after any change."""
        self._config = config
        self._peers = peers
        self._store = store
        self._transfers = transfers
        self._fetches: dict[LargeFile, asyncio.Task[str]] = {}
        self._following: dict[str, asyncio.Task[str]] = {}
        self._keeping: dict[str, asyncio.Task[None]] = {}
        """This dictionary and ``_following`` are keyed by upload ID, which is the ID of the
        transaction's first attempt."""
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.end()

    # ------------------------------------------------------------ for changes

    async def follow(self, holder: NodeId, message: StageFile) -> str:
        """Copy an upload as it arrives (L2). Return "" once it is durable, or an error.
        Cancellation does not stop the copy."""
        copy = partial(self._follow, holder, message)
        return await self._copied(message.upload, [message.file], copy)

    async def store(self, message: StoreFiles) -> str:
        """Like ``follow``, for small files that have arrived with the message."""
        files = [each.file for each in message.files]
        return await self._copied(message.upload, files, partial(self._store_all, message))

    async def _copied(
        self,
        upload: str,
        files: Collection[LargeFile],
        copy: Callable[[], Coroutine[Any, Any, str]],
    ) -> str:
        """Run ``copy``, unless an earlier request for this upload is still running it."""
        task = self._following.get(upload)
        if task is None:
            if upload not in self._keeping:
                keeping = self._tasks.spawn(self._keep(upload, files))
                self._keeping[upload] = keeping
                keeping.add_done_callback(lambda _: self._keeping.pop(upload))
            task = self._tasks.spawn(copy())
            self._following[upload] = task
            task.add_done_callback(lambda _: self._following.pop(upload))
        return await asyncio.shield(task)

    async def _keep(self, upload: str, files: Collection[LargeFile]) -> None:
        """Protect uploaded files from deletion for ``STAGED_S``, or until ``committed`` cancels
        this task."""
        with self._store.kept(files):
            await asyncio.wait([self._following[upload]])
            await asyncio.sleep(STAGED_S)

    async def _store_all(self, message: StoreFiles) -> str:
        try:
            await self._store.put({each.file: each.content for each in message.files})
        except FileRefused as error:
            return Reason.TRANSFER_FAILED.worded(str(error))
        except StorageError as error:
            return str(error)
        finally:
            self.came.set()
        return ""

    async def _follow(self, holder: NodeId, message: StageFile) -> str:
        """Download the file even if this node already has it, because that copy may be corrupt."""
        try:
            return await self._from_any_peer(message.file, holder, message.upload)
        finally:
            self.came.set()

    async def for_vote(self, change: Change, holders: tuple[NodeId, ...] = ()) -> str:
        """Fetch missing files, and wait briefly. Return "" if all are durable (L1), or an error.
        Raises ``StorageError``."""
        lacking = await self._store.lacking(change.files, durably=True)
        if lacking:
            self._rely_on_uploads(change)
            coming = []
            for file in lacking:
                if file in self._fetches or len(self._fetches) < FETCHES_MAX:
                    coming.append(self._fetch(file, holders))
            if coming:
                await asyncio.wait(coming, timeout=VOTE_S)
            lacking = await self._store.lacking(change.files, durably=True)
        return f"large file {lacking[0].sha256[:10]} has not arrived" if lacking else ""

    def committed(self, change: Change) -> None:
        """Request the files of a committed change.
        The change takes effect without waiting for them (L1)."""
        for upload in map(first_try, change.txns):
            if upload in self._keeping:
                self._keeping[upload].cancel()
        self._rely_on_uploads(change)
        self.want(change.files)

    def _rely_on_uploads(self, change: Change) -> None:
        """Let fetches wait for this change's uploads, which are complete and valid.
        Uploads of other changes may be slow."""
        for request in change.requests:
            task = self._following.get(first_try(request.txn))
            if task is None or not request.lfs:
                continue
            for file in request.lfs.adds:
                if file not in self._fetches:
                    self._share(file, task)

    def want(self, files: Collection[LargeFile]) -> int:
        """Queue files for fetching, and return how many did not fit.
        The reconciler picks up the remaining files later."""
        new = [file for file in files if file not in self.wanted]
        room = max(0, WANTED_MAX - len(self.wanted))
        self.wanted |= dict.fromkeys(new[:room])
        if new and room:
            self.came.set()
        elif new:
            self.activity.set()
        return len(new[room:])

    # ------------------------------------------------------------ fetching

    async def fetch(self, file: LargeFile, first: tuple[NodeId, ...] = ()) -> str:
        """Fetch a file from any peer, preferring ``first``. Return "" or an error.
        Concurrent callers share one fetch."""
        return await asyncio.shield(self._fetch(file, first))

    def _fetch(self, file: LargeFile, first: tuple[NodeId, ...]) -> asyncio.Task[str]:
        if file in self._fetches:
            return self._fetches[file]
        task = self._tasks.spawn(self._from_any_peer(file, first=first))
        return self._share(file, task)

    def _share(self, file: LargeFile, task: asyncio.Task[str]) -> asyncio.Task[str]:
        self._fetches[file] = task
        task.add_done_callback(lambda _: self._fetches.pop(file))
        return task

    async def _from_any_peer(
        self,
        file: LargeFile,
        uploader: NodeId | None = None,
        upload: str = "",
        first: tuple[NodeId, ...] = (),
    ) -> str:
        """Download a file. If a peer fails, resume from another peer.
        If a resumed download is corrupt, start over."""
        incoming = self._transfers.bringing(file)
        if incoming:
            first += incoming.holders
        others = sorted(self._holders, key=lambda node: node not in first)
        holders = list(dict.fromkeys(filter(None, (uploader, *others))))

        failures = dict[NodeId, str]()
        arriving: IncomingFile | None = None
        try:
            for holder in islice(holders, 2 * len(holders)):
                arriving = arriving or await self._store.begin(file)
                question = DownloadFile(
                    file, arriving.size_bytes, upload if holder == uploader else ""
                )
                try:
                    await self._download(arriving, holder, question)
                except TransportError as error:
                    failures[holder] = str(error)
                except FileRefused as error:
                    failures[holder] = f"{holder}: {error}"
                    if question.offset:
                        holders.append(holder)
                    arriving.close()
                    arriving = None
                else:
                    return ""
        except StorageError as error:
            return str(error)
        finally:
            if arriving is not None:
                arriving.close()
        said = "; ".join(failures.values()) or "no other node is reachable"
        return Reason.TRANSFER_FAILED.worded(said)

    @property
    def _holders(self) -> list[NodeId]:
        return sorted(self._peers.others - self._peers.silent)

    async def _download(
        self, arriving: IncomingFile, holder: NodeId, question: DownloadFile
    ) -> None:
        """Download from one holder.
        Heartbeats detect a dead holder, because a stall may only mean that the client is slow."""
        stall_s = self._config.stage_stall_timeout_s
        if question.upload:
            stall_s += self._config.body_timeout_s + stall_s
        pieces = self._peers.download(holder, question, stall_s=stall_s)
        incoming = None if question.upload else self._transfers.bringing(question.file)
        if incoming:
            pieces = self._transfers.throttled(incoming, pieces)
        async with aclosing(pieces):
            larger = gathered(pieces)
            while piece := await self._unless_silent(holder, larger):
                await arriving.append(piece)
        await arriving.finish()

    async def _unless_silent(self, holder: NodeId, pieces: AsyncIterator[bytes]) -> bytes:
        """Return the next chunk, or an empty one at the end.
        Raises ``NoAnswer`` if the holder stops answering heartbeats."""
        coming = asyncio.ensure_future(anext(pieces, b""))
        try:
            while True:
                done, _ = await asyncio.wait([coming], timeout=self._config.suspect_after_s)
                if done:
                    return coming.result()
                if holder in self._peers.heartbeats.unanswering:
                    raise NoAnswer(f"{holder} stopped answering heartbeats")
        finally:
            if not coming.done():
                await cancel_all([coming])

    # ------------------------------------------------------------ serving

    async def report(self, files: Collection[LargeFile]) -> FileReport:
        """Answer a peer's ``FileQuery``. Raises ``StorageError``."""
        lacking = set(await self._store.lacking(files))
        damaged = [file.sha256 for file in files if await self.recent_damage.includes(file)]
        return FileReport(
            held=tuple(file.sha256 for file in files if file not in lacking),
            damaged=tuple(damaged),
        )

    async def own(
        self, file: LargeFile, offset: int, *, fully: bool = False
    ) -> AsyncGenerator[bytes | Stored] | None:
        """Stream this node's copy of the file, or return ``None`` if there is none.
        The iterator raises ``NodeError``."""
        return None if await self._store.lacking([file]) else self._watched(file, offset, fully)

    async def _watched(
        self, file: LargeFile, offset: int, fully: bool
    ) -> AsyncGenerator[bytes | Stored]:
        try:
            async with aclosing(self._store.read(file, offset, fully=fully)) as pieces:
                async for piece in pieces:
                    yield piece
        except FileRefused:
            log.error("large file damaged", file=file.sha256)
            self.want([file])
            await self.recent_damage.add(file)
            raise

    async def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes | Stored]:
        """Stream a file to a client, from this node's copy if possible and otherwise from a peer.
        Raises ``FileLost`` if no node has it, or another ``NodeError``."""
        own = await self.own(file, offset)
        if own is not None:
            try:
                async with aclosing(own):
                    async for piece in own:
                        yield piece
                        offset += len(piece)
                return
            except FileRefused, StorageError:
                if offset:  # the bytes already sent may include the damaged part
                    raise

        self.want([file])
        has_sent = False
        try:
            # A peer breaks off if its copy is damaged, and the next one then sends the rest.
            async with aclosing(self._from_peers(file, offset)) as pieces:
                async for piece in pieces if offset else checked(file, pieces):
                    has_sent = True
                    yield piece
        except NodeError:
            if has_sent and not offset:
                await self.recent_damage.add(file)
            raise

    async def _from_peers(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes]:
        lacking = set[NodeId]()
        for holder in self._holders:
            pieces = self._peers.download(
                holder, DownloadFile(file, offset), stall_s=self._config.stage_stall_timeout_s
            )
            try:
                async with aclosing(pieces):
                    async for piece in pieces:
                        yield piece
                        offset += len(piece)
                return
            except NotOnPeer:
                lacking.add(holder)
            except TransportError:
                continue
        is_lost = lacking >= self._peers.others and await self._store.lacking([file])
        failure = FileLost if is_lost else ReadUnavailable
        raise failure(
            "no reachable node has this large file; try again, and tell an admin to run: "
            "gitquorum doctor"
        )


async def checked(file: LargeFile, pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Pass the chunks through.
    If the size or checksum is wrong, raise ``FileRefused`` instead of yielding the last one."""
    seen = sha256()
    size = 0
    async for piece in gathered(pieces):
        await asyncio.to_thread(seen.update, piece)
        size += len(piece)
        if size >= file.size_bytes and seen.hexdigest() != file.sha256:
            break
        yield piece
    if (size, seen.hexdigest()) != (file.size_bytes, file.sha256):
        raise FileRefused("the content does not match its SHA-256")


async def gathered(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Combine chunks into larger ones, because each chunk costs a call into a worker thread."""
    clock = asyncio.get_running_loop().time
    held = list[bytes]()
    size = 0
    due_at = clock() + WRITE_S

    def taken() -> bytes:
        whole = b"".join(held)
        held.clear()
        return whole

    async for piece in pieces:
        is_large = len(piece) >= WRITE_BYTES // 2  # to copy it would cost more than a call
        if is_large and size:
            yield taken()
        held.append(piece)
        size += len(piece)
        if is_large or size >= WRITE_BYTES or len(held) >= WRITE_PIECES or clock() >= due_at:
            yield taken()
            size = 0
            due_at = clock() + WRITE_S
    if size:
        yield taken()
