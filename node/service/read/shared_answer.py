"""The output of one ``git upload-pack``, shared by identical requests. It is kept from its
beginning, so that later readers can join. Each reader has its own pace.

The newest part is in memory, and the rest is in a spool. While the spool has room, git never waits
for a reader and finishes quickly. The first piece also stays in memory, because the sender may have
to inspect how the answer begins. Once the spool is full, the answer is closed to new readers, data
that all readers have received is discarded, and git waits for the slowest reader. A reader that is
too slow while other fetches wait is dropped, and its client's response is cut off at the next read.
The required speed depends on how long the other fetches have waited (``shared_fetches.py``).

Only the time that a reader spends on a piece counts against it, not the time that git takes to
produce the next piece.
"""

import asyncio
import math
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass
from operator import attrgetter, itemgetter

import structlog

from node.common.net.bulk.piece_size import BYTES_MIN, PieceSize, unsent_bytes
from node.common.ports.errors import DiskRefused, TooSlow
from node.common.ports.objects import Spool
from node.common.ports.stored import Stored
from node.common.ports.system import Clock

MEMORY_BYTES = 1024**2
"""How much of an answer is kept in memory while git produces it."""
LEFT_BYTES = 64 * 1024
"""How much of a finished answer is kept in memory for slow readers."""

READ_BYTES = BYTES_MIN
"""At ``PACE_BYTES_PER_S``, a reader has 8 s to consume this much. A fast reader gets larger pieces,
and is credited with them as it takes them."""

GRACE_S = 2.0
PACE_BYTES_PER_S = 32 * 1024
"""The required reading speed while other fetches wait. A reader may fall ``GRACE_S`` seconds
behind. An earlier burst does not make up for slow reading, because socket buffers absorb the first
piece at once even if the client reads nothing."""

LATELY_S = 30.0
"""A reader's speed is averaged over roughly this period."""
QUICK_BYTES_PER_S = 512 * 1024
"""A reader at this speed is never dropped as too slow.
This is also the assumed speed of a new reader."""

POLL_S = 0.25
"""The interval between checks for slow readers while git is blocked on its output."""

NOTICE_S = 5.0
"""How often a reader is notified that it is still waiting for its turn."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Waiting:
    """A progress notice, sent periodically while a fetch is queued."""

    before: int
    """The number of fetches ahead of this one in the queue."""


class SharedAnswer:
    """The output of one git process.
    ``make`` produces it once, and any number of ``AnswerReader``s read it."""

    def __init__(
        self,
        key: Hashable,
        spool: Spool,
        clock: Clock,
        before: Callable[[SharedAnswer], int | None],
    ) -> None:
        """``key`` identifies the request.
        ``before()`` returns the answer's queue position, or ``None`` if it is not queued."""
        self.key = key
        self.open = True
        """Whether a new reader can still read the whole answer."""
        self.shared = False
        """Whether more than one reader has requested this answer."""
        self.clients: set[str] = set()
        """The clients that have requested this answer."""
        self.ended = False
        self.stored = 0
        """How many bytes, from the beginning, are in the spool."""
        self.readers: set[AnswerReader] = set()
        self._spool = spool
        self._clock = clock
        self._before = before
        self._failure: Exception | None = None
        self._first = b""
        self._pieces: list[tuple[int, bytes]] = []
        """The (offset, piece) pairs in memory, contiguous up to ``_end``."""
        self._end = 0
        self._storing = False
        """Whether readers should wait for the spool, from which a piece takes no memory."""
        self._moved = asyncio.Event()
        self._read_on = asyncio.Event()

    def __repr__(self) -> str:
        if self._failure:
            state = "failed"
        elif self.ended:
            state = "ended"
        else:
            state = "under way"
        return (
            f"<SharedAnswer {state}: {self._end} bytes, {self.stored} stored, "
            f"{len(self.readers)} readers>"
        )

    # ------------------------------------------------------------ making it

    async def make(
        self,
        pieces: AsyncIterator[bytes],
        may_store: Callable[[SharedAnswer, int], bool],
        held_up: Callable[[SharedAnswer], None],
    ) -> None:
        """Produces the answer. Returns once everything except the last ``LEFT_BYTES`` has been
        spooled or read. The callback ``may_store`` checks for room in the spool. The callback
        ``held_up`` runs repeatedly while git waits for readers."""
        async for piece in pieces:
            self._first = self._first or piece[:READ_BYTES]
            self._pieces.append((self._end, piece))
            self._end += len(piece)
            self._notify()
            await self._keep_in_memory(MEMORY_BYTES, may_store, held_up)
        self.ended = True
        self._notify()
        await self._keep_in_memory(LEFT_BYTES, may_store, held_up)

    def fail(self, failure: Exception) -> None:
        """Mark the answer as failed.
        It is closed to new readers, and its readers raise ``failure``."""
        self.open = False
        self._failure = failure
        self._notify()

    async def _keep_in_memory(
        self,
        bytes_max: int,
        may_store: Callable[[SharedAnswer, int], bool],
        held_up: Callable[[SharedAnswer], None],
    ) -> None:
        while (held := self._held) > bytes_max:
            if self.open and may_store(self, held) and await self._store():
                return
            self.open = False
            self._forget()
            if self._held > bytes_max:
                # A reader has caught up and waits for the rest.
                if any(reader.at == self._end for reader in self.readers):
                    self.drop_slow_readers()
                held_up(self)
                self._read_on.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._read_on.wait()

    async def _store(self) -> bool:
        """Returns false if the disk refuses the data, which then stays in memory."""
        self._storing = not self.ended
        try:
            await self._spool.append(b"".join(piece for _, piece in self._pieces))
        except DiskRefused as error:
            log.warning("fetch not stored", reason=str(error))
            return False
        finally:
            self._storing = False
            self._notify()
        self.stored = self._end
        self._pieces.clear()
        return True

    @property
    def _held(self) -> int:
        return self._end - self._pieces[0][0] if self._pieces else 0

    def _forget(self) -> None:
        """Discards the chunks that all readers have received.
        Data in the spool is kept until the last reader has left."""
        reached = min((reader.at for reader in self.readers), default=self._end)
        while self._pieces:
            offset, piece = self._pieces[0]
            if offset + len(piece) > reached:
                break
            del self._pieces[0]

    @property
    def stalled(self) -> bool:
        """Whether this answer remains in the spool only because of slow readers."""
        return bool(self.stored and self.readers) and all(reader.slow for reader in self.readers)

    def drop_slow_readers(self, bytes_per_s: float = 0.0) -> bool:
        """Drops all readers that are behind the required pace. If no reader is behind, drops the
        one that has read the least, but only if its speed is below ``bytes_per_s``. Returns whether
        any reader was dropped."""
        going = [reader for reader in self.readers if reader.slow]
        if not going:
            last = sorted(self.readers, key=attrgetter("at"))[:1]
            going = [reader for reader in last if reader.bytes_per_s < bytes_per_s]
        for reader in going:
            log.warning(
                "slow fetch dropped",
                bytes_per_s=round(reader.bytes_per_s),
                behind_s=round(reader.behind_s, 1),
            )
            reader.evict()
        return bool(going)

    def _notify(self) -> None:
        moved = self._moved
        self._moved = asyncio.Event()
        moved.set()

    # ------------------------------------------------------------ reading it

    async def read(self, at: int, bytes_max: int) -> bytes | Stored | Waiting:
        """Return the data that follows the first ``at`` bytes, or an empty piece at the end."""
        while True:
            if self._failure is not None:
                raise self._failure.with_traceback(None)
            if at == 0 and self._first:
                return self._first
            if at < self.stored:
                return await self._spool.read(at, min(bytes_max, self.stored - at))
            if at < self._end and not self._storing:
                index = bisect_right(self._pieces, at, key=itemgetter(0)) - 1
                offset, piece = self._pieces[index]
                return piece[at - offset : at - offset + bytes_max]
            if self.ended:
                return b""
            try:
                async with asyncio.timeout(None if self._end else NOTICE_S):
                    await self._moved.wait()
            except TimeoutError:
                before = self._before(self)
                if before is not None:
                    return Waiting(before)

    def reader_advanced(self) -> None:
        """Signal that a reader has consumed data, or has left."""
        self._read_on.set()

    def close(self) -> None:
        """Called when the answer is no longer being produced or read."""
        self.open = False
        self._spool.close()


class AnswerReader:
    """One client's position in an answer.
    ``aclose`` ends the reader, even if reading never began."""

    def __init__(
        self,
        answer: SharedAnswer,
        clock: Clock,
        left: Callable[[SharedAnswer], None],
        hung_up: Callable[[], None] = lambda: None,
    ) -> None:
        """The ``left`` callback runs when this reader closes.
        The ``hung_up`` callback runs if it closes in mid-answer."""
        self.at = 0
        self._answer = answer
        self._clock = clock
        self._left = left
        self._hung_up = hung_up
        self._under_way = False
        """Whether the reader has received part of the answer, but not all of it."""
        self._behind_s = 0.0
        """How far the reader was behind the required pace when it requested the last piece."""
        self._piece_bytes = 0
        self._uncredited_bytes = 0
        """How much of the current piece was unsent when the reader was last credited."""
        self._unsent_bytes = unsent_bytes.get(None)
        self._size = PieceSize(clock.now)
        self._lately_bytes = QUICK_BYTES_PER_S * LATELY_S
        """A decaying sum of the bytes read, in which recent reads count most."""
        self._held_since: float | None = clock.now()
        """When the reader received its current piece, or ``None`` while it waits for the next."""
        self._gave_way = False
        answer.shared = answer.shared or bool(answer.readers)
        answer.readers.add(self)

    def __aiter__(self) -> AnswerReader:
        return self

    async def __anext__(self) -> bytes | Stored | Waiting:
        if self._gave_way:
            raise TooSlow("the client read too slowly while other fetches were waiting")
        self._piece_bytes = self._uncredited_bytes
        self._behind_s = self.behind_s
        self._lately_bytes = self.bytes_per_s * LATELY_S
        self._held_since = None
        piece = await self._answer.read(self.at, self._size.next_bytes())
        self._held_since = self._clock.now()
        if isinstance(piece, Waiting):
            return piece
        self._under_way = bool(piece)
        if not piece:
            raise StopAsyncIteration
        self.at += len(piece)
        self._uncredited_bytes = len(piece)
        self._size.given(len(piece))
        self._piece_bytes = min(len(piece), READ_BYTES)
        self._lately_bytes += len(piece)
        self._answer.reader_advanced()
        return piece

    @property
    def behind_s(self) -> float:
        """How many seconds the reader is behind the required pace. This is never negative."""
        if self._held_since is None:
            return self._behind_s
        held_s = self._clock.now() - self._held_since
        return max(0.0, self._behind_s + held_s - self._piece_bytes / PACE_BYTES_PER_S)

    @property
    def bytes_per_s(self) -> float:
        """The reader's recent speed, excluding the time spent waiting for data."""
        held_s = 0.0 if self._held_since is None else self._clock.now() - self._held_since
        return self._lately_bytes / LATELY_S * math.exp(-held_s / LATELY_S)

    @property
    def slow(self) -> bool:
        self._credit_progress()
        return self._held_since is not None and self.behind_s > GRACE_S

    def _credit_progress(self) -> None:
        """Counts what the client has taken of a large piece as a piece of its own."""
        if self._held_since is None or self._unsent_bytes is None:
            return
        left = self._unsent_bytes()
        taken = self._uncredited_bytes - left
        if left and taken >= READ_BYTES:
            self._piece_bytes = taken
            self._behind_s = self.behind_s
            self._lately_bytes = self.bytes_per_s * LATELY_S
            self._held_since = self._clock.now()
            self._piece_bytes = READ_BYTES
            self._uncredited_bytes = left

    def evict(self) -> None:
        """Drops this reader because it delays others. Its next read raises an error."""
        self._gave_way = True
        self._leave()

    async def aclose(self) -> None:
        """End the reader. This may be called more than once."""
        if self._under_way and not self._gave_way:
            self._under_way = False
            self._hung_up()
        self._leave()

    def _leave(self) -> None:
        if self in self._answer.readers:
            self._answer.readers.discard(self)
            self._answer.reader_advanced()
            self._left(self._answer)
