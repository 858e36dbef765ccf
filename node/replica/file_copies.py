"""This node's copies of large files: it reads along with uploads, fetches what it lacks, and serves what it has (L1).

A copy counts when it is whole, right and durable. ``maintenance/lfs_reconciler.py`` decides which are needed in the long run.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Collection
from contextlib import aclosing, suppress
from itertools import islice

import structlog

from node.common.tasks import Tasks
from node.config import Config
from node.peers.peers import Peers
from node.ports.errors import FileRefused, NoAnswer, ReadUnavailable, StorageError, TransportError
from node.ports.large_files import FileStore, IncomingFile
from node.protocol.change import Change, Request
from node.protocol.ids import NodeId
from node.protocol.lfs import LargeFile
from node.protocol.messages import DownloadFile, StageFile
from node.replica.transfers import Transfers

VOTE_S = 0.5
"""How long a vote waits for a file. A voter that lacks one says no, and is asked again if the change needs it (C3)."""
STAGED_S = 600.0
"""How long a file that was read along is kept for its change."""
FETCHES_MAX = 16
WANTED_MAX = 50_000
WRITE_BYTES, WRITE_S = 1024**2, 0.5
"""Bytes are written when so many have come, or after so long."""

log = structlog.get_logger()


class FileCopies:
    """Of one node; ended by ``close``."""

    def __init__(self, config: Config, peers: Peers, store: FileStore, transfers: Transfers) -> None:
        self.wanted: dict[LargeFile, None] = {}
        """Listed files that may be lacking here, in their order."""
        self.lost: set[LargeFile] = set()
        """Those of them that no node gave at the last try."""
        self.came, self.activity = asyncio.Event(), asyncio.Event()
        """For the keeper: a file is wanted, or has arrived; any file may have come or gone."""
        self._config = config
        self._peers = peers
        self._store = store
        self._transfers = transfers
        self._fetches: dict[LargeFile, asyncio.Task[str]] = {}
        self._following: dict[str, asyncio.Task[str]] = {}
        self._keeping: dict[str, asyncio.Task[None]] = {}
        """Both by upload."""
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.end()

    # ------------------------------------------------------------ for changes

    async def follow(self, holder: NodeId, message: StageFile) -> str:
        """L2. Returns empty once the file is durable here, or why it is not. It goes on if the holder stops waiting."""
        if (task := self._following.get(message.upload)) is None:
            if message.upload not in self._keeping:
                keeping = self._keeping[message.upload] = self._tasks.spawn(self._keep(message))
                keeping.add_done_callback(lambda _: self._keeping.pop(message.upload))
            task = self._following[message.upload] = self._tasks.spawn(self._follow(holder, message))
            task.add_done_callback(lambda _: self._following.pop(message.upload))
        return await asyncio.shield(task)

    async def _keep(self, message: StageFile) -> None:
        """``committed`` ends it."""
        with self._store.kept([message.file]):
            await asyncio.wait([self._following[message.upload]])
            await asyncio.sleep(STAGED_S)

    async def _follow(self, holder: NodeId, message: StageFile) -> str:
        """It takes the bytes even if the file is here: that copy may have rotted."""
        try:
            return await self._from_anybody(message.file, holder, message.upload)
        finally:
            self.came.set()

    async def for_vote(self, change: Change, holders: tuple[NodeId, ...] = ()) -> str:
        """L1: empty if the files of ``change`` are durable here. Else they are on their way. Raises ``StorageError``."""
        if lacking := await self._store.lacking(change.files, durably=True):
            self._rely_on_uploads(change)
            coming = [
                self._fetch(file, holders) for file in lacking if file in self._fetches or len(self._fetches) < FETCHES_MAX
            ]
            if coming:
                await asyncio.wait(coming, timeout=VOTE_S)
            lacking = await self._store.lacking(change.files, durably=True)
        return f"large file {lacking[0].sha256[:10]} has not arrived" if lacking else ""

    def committed(self, change: Change) -> None:
        """L1: the change counts already, and its files follow."""
        for upload in map(_upload_of, change.requests):
            if upload in self._keeping:
                self._keeping[upload].cancel()
        self._rely_on_uploads(change)
        self.want(change.files)

    def _rely_on_uploads(self, change: Change) -> None:
        """An upload that has become a change is whole and right. Any other may be a stranger's, who sends slowly."""
        for request in change.requests:
            task = self._following.get(_upload_of(request))
            if task is not None and request.lfs and (file := request.lfs.adds[0]) not in self._fetches:
                self._share(file, task)

    def want(self, files: Collection[LargeFile]) -> int:
        """Returns for how many there was no room: the keeper finds them later."""
        new = [file for file in files if file not in self.wanted]
        room = max(0, WANTED_MAX - len(self.wanted))
        self.wanted |= dict.fromkeys(new[:room])
        if new:
            (self.came if room else self.activity).set()
        return len(new[room:])

    # ------------------------------------------------------------ fetching

    async def fetch(self, file: LargeFile, first: tuple[NodeId, ...] = ()) -> str:
        """From ``first``, else any peer. Returns empty, or what went wrong. Callers that want the same file share the work."""
        return await asyncio.shield(self._fetch(file, first))

    def _fetch(self, file: LargeFile, first: tuple[NodeId, ...]) -> asyncio.Task[str]:
        return self._fetches.get(file) or self._share(file, self._tasks.spawn(self._from_anybody(file, first=first)))

    def _share(self, file: LargeFile, task: asyncio.Task[str]) -> asyncio.Task[str]:
        self._fetches[file] = task
        task.add_done_callback(lambda _: self._fetches.pop(file))
        return task

    async def _from_anybody(
        self, file: LargeFile, uploader: NodeId | None = None, upload: str = "", first: tuple[NodeId, ...] = ()
    ) -> str:
        """A broken transfer goes on from the next peer. If the result is wrong, that peer may still have the right bytes."""
        first += incoming.holders if (incoming := self._transfers.bringing(file)) else ()
        others = sorted(self._holders, key=lambda node: node not in first)
        holders, failures = list(dict.fromkeys(filter(None, (uploader, *others)))), dict[NodeId, str]()
        arriving: IncomingFile | None = None
        try:
            for holder in islice(holders, 2 * len(holders)):
                arriving = arriving or await self._store.begin(file)
                question = DownloadFile(file, arriving.size_bytes, upload if holder == uploader else "")
                try:
                    await self._take(arriving, holder, question)
                except TransportError as error:
                    failures[holder] = str(error)
                except FileRefused as error:
                    failures[holder] = f"{holder}: {error}"
                    holders += [holder] if question.offset else []
                    arriving.close()
                    arriving = None
                else:
                    return ""
        except StorageError as error:
            return str(error)
        finally:
            if arriving is not None:
                arriving.close()
        return "; ".join(failures.values()) or "no other node is reachable"

    @property
    def _holders(self) -> list[NodeId]:
        return sorted(self._peers.others - self._peers.silent)

    async def _take(self, arriving: IncomingFile, holder: NodeId, question: DownloadFile) -> None:
        """An upload is silent as long as its client is. So heartbeats say whether its node is still there."""
        stall_s = self._config.stage_stall_timeout_s
        stall_s += self._config.body_timeout_s + stall_s if question.upload else 0
        pieces = self._peers.download(holder, question, stall_s=stall_s)
        if not question.upload and (incoming := self._transfers.bringing(question.file)):
            pieces = self._transfers.throttled(incoming, pieces)
        async with aclosing(pieces):
            larger = gathered(pieces)
            while piece := await self._unless_silent(holder, larger):
                await arriving.append(piece)
        await arriving.finish()

    async def _unless_silent(self, holder: NodeId, pieces: AsyncIterator[bytes]) -> bytes:
        """The next piece; empty at the end."""
        coming = asyncio.ensure_future(anext(pieces, b""))
        try:
            while not (await asyncio.wait([coming], timeout=self._config.suspect_after_s))[0]:
                if holder in self._peers.heartbeats.unanswering:
                    raise NoAnswer(f"{holder} is silent")
            return coming.result()
        finally:
            if not coming.done():
                coming.cancel()
                await asyncio.gather(coming, return_exceptions=True)

    # ------------------------------------------------------------ serving

    async def own(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None] | None:
        """The bytes of this node's copy, or ``None``. The iterator raises ``NodeError``."""
        return None if await self._store.lacking([file]) else self._watched(file, offset)

    async def _watched(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        try:
            async with aclosing(self._store.read(file, offset)) as pieces:
                async for piece in pieces:
                    yield piece
        except FileRefused:
            log.error("large file damaged", file=file.sha256)
            self.want([file])
            raise

    async def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        """For a client: from this node's copy, else from the peers'. Raises ``NodeError``."""
        if (own := await self.own(file, offset)) is not None:
            try:
                async with aclosing(own):
                    async for piece in own:
                        yield piece
                        offset += len(piece)
                return
            except (FileRefused, StorageError):
                if offset:  # what has left may be the damaged part
                    raise
        self.want([file])
        for holder in self._holders:
            pieces = self._peers.download(holder, DownloadFile(file, offset), stall_s=self._config.stage_stall_timeout_s)
            with suppress(TransportError):
                async with aclosing(pieces):
                    async for piece in pieces:
                        yield piece
                        offset += len(piece)
                return
        raise ReadUnavailable("no reachable node has this large file; try again, and tell an admin to run: gitquorum doctor")


def _upload_of(request: Request) -> str:
    """A later try of a request has a number after its id."""
    return request.txn.partition(".")[0]


async def gathered(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Fewer and larger pieces: each costs a call to a thread."""
    clock, held = asyncio.get_running_loop().time, bytearray()
    due_at = clock() + WRITE_S
    async for piece in pieces:
        held += piece
        if len(held) >= WRITE_BYTES or clock() >= due_at:
            yield bytes(held)
            held, due_at = bytearray(), clock() + WRITE_S
    if held:
        yield bytes(held)
