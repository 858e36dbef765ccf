"""Worker threads of the object store: everything that touches the disk, hashes or spawns runs here, never on the loop.

Contract: ``run`` turns the operating system's errors into ``DiskRefused``, so callers never see an ``OSError``. Cancelling a
caller does not stop its thread. ``finish`` is for clean-ups, which must end before their caller does.

A push needs several jobs. ``ThreadPoolExecutor`` with ``wrap_future`` and ``shield`` takes 90 calls and three turns of the loop
for each; this takes 20 and two.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from threading import Lock, Thread
from typing import Any, ParamSpec, TypeVar

import structlog

from node.ports.errors import DiskRefused
from node.storage.errors import refusal

P = ParamSpec("P")
T = TypeVar("T")


_Work = tuple[Callable[[], Any], "asyncio.Future[Any] | None"]

log = structlog.get_logger()


class Job(asyncio.Future[T]):
    """The result of work that cannot be cancelled. A task that awaits it gets its cancellation when the work has ended."""

    hurry: Callable[[], None] | None = None
    """Called instead of a cancellation."""

    def cancel(self, msg: object = None) -> bool:
        if self.hurry is not None:
            self.hurry()
        return False


class Threads:
    """A bounded pool, ended by ``close``. The thread that worked last gets the next job: its caches are warm."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._threads: list[Thread] = []
        self._lock = Lock()
        self._idle: list[SimpleQueue[_Work | None]] = []
        self._waiting: SimpleQueue[_Work] = SimpleQueue()
        self._closed = False

    async def run(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Runs ``function`` in a thread.

        Raises:
            DiskRefused: for any ``OSError`` of it.
        """
        result: asyncio.Future[T] = asyncio.Future()
        self._give((partial(function, *args, **kwargs), result))
        return await result

    def finish(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Job[T]:
        """Like ``run``, but always waits for the end of ``function``. A cancellation of the caller is raised after that."""
        result: Job[T] = Job()
        self._give((partial(function, *args, **kwargs), result))
        return result

    def submit(self, function: Callable[P, object], *args: P.args, **kwargs: P.kwargs) -> None:
        """Runs ``function`` in the background. If it fails, that is logged."""
        self._give((partial(function, *args, **kwargs), None))

    def close(self) -> None:
        """Waits for all work that was given. Nothing new is taken."""
        with self._lock:
            self._closed = True
            while self._idle:
                self._idle.pop().put(None)
        for thread in self._threads:
            thread.join()

    def _give(self, work: _Work) -> None:
        with self._lock:
            if self._closed:
                raise DiskRefused("this node is stopping")
            if self._idle:
                self._idle.pop().put(work)
            elif len(self._threads) < self._count:
                inbox: SimpleQueue[_Work | None] = SimpleQueue()
                inbox.put(work)
                thread = Thread(target=self._serve, args=(inbox,), name=f"objects_{len(self._threads)}", daemon=True)
                thread.start()
                self._threads.append(thread)
            else:
                self._waiting.put(work)

    def _serve(self, inbox: "SimpleQueue[_Work | None]") -> None:
        while (work := inbox.get()) is not None:
            _perform(*work)
            del work  # it may hold a pack
            with self._lock:
                if not self._waiting.empty():
                    inbox.put(self._waiting.get())
                elif self._closed:
                    return
                else:
                    self._idle.append(inbox)


def _perform(function: Callable[[], Any], result: "asyncio.Future[Any] | None") -> None:
    if result is not None and result.cancelled():
        return
    value = None
    error: BaseException | None = None
    try:
        value = function()
    except OSError as failure:
        error = refusal(failure)
        error.__cause__ = failure
    except BaseException as failure:
        error = failure
    if result is not None:
        try:
            result.get_loop().call_soon_threadsafe(_tell, result, value, error)
        except RuntimeError:
            log.debug("a result came after the end of its event loop")
    elif isinstance(error, DiskRefused):
        log.debug("work in the background refused", error=str(error))
    elif error is not None:
        log.error("work in the background failed", exc_info=error)


def _tell(result: "asyncio.Future[Any]", value: object, error: BaseException | None) -> None:
    if result.done():
        return  # cancelled: its caller is gone
    if error is None:
        result.set_result(value)
    else:
        result.set_exception(error)


async def outlast(work: "asyncio.Future[T]") -> None:
    """Waits for the end of ``work``, which is bounded, through any cancellation. The caller raises the cancellation afterwards.

    An exception of ``work`` is dropped: its caller is gone.
    """
    while not work.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait([work])
    if not work.cancelled():
        work.exception()
