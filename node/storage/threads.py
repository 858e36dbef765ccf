"""The object store's worker threads. All disk I/O, hashing and process spawning runs here, never on
the event loop.

Contract: ``run`` turns the operating system's errors into ``DiskRefused``, so callers never see an
``OSError``. Cancelling a caller does not stop its thread. Use ``finish`` for cleanup work that must
complete before the caller returns.
"""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

import structlog

from node.common.ports.errors import DiskRefused
from node.storage.errors import refusal

log = structlog.get_logger()


class UncancellableWork[T](asyncio.Future[T]):
    """A future for work that cannot be cancelled.
    If the awaiting task is cancelled, it still waits for the work to end."""

    hurry: Callable[[], None] | None = None
    """Called when a cancellation is attempted, to make the work end sooner."""

    def cancel(self, msg: object = None) -> bool:
        if self.hurry is not None:
            self.hurry()
        return False


class Threads:
    """A ``ThreadPoolExecutor`` that follows the contract in the module docstring.
    Call ``close`` to shut it down."""

    def __init__(self, count: int) -> None:
        self._pool = ThreadPoolExecutor(count, "objects")
        self._closed = False

    async def run[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Runs ``function`` in a thread.

        Raises:
            DiskRefused: ``function`` raised an ``OSError``.
        """
        return await asyncio.wrap_future(self._submit(partial(function, *args, **kwargs)))

    def finish[**P, T](
        self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs
    ) -> UncancellableWork[T]:
        """Like ``run``, but if the caller is cancelled, waits for ``function`` to finish before
        raising the cancellation."""
        job: UncancellableWork[T] = UncancellableWork()
        future = self._submit(partial(function, *args, **kwargs))
        future.add_done_callback(partial(_resolve, job))
        return job

    def submit[**P](self, function: Callable[P, object], *args: P.args, **kwargs: P.kwargs) -> None:
        """Runs ``function`` in the background. A failure is logged."""
        future = self._submit(partial(function, *args, **kwargs))
        future.add_done_callback(_log_failure)

    def close(self) -> None:
        """Waits for all submitted work, and refuses new work."""
        self._closed = True
        self._pool.shutdown()

    def _submit[T](self, work: Callable[[], T]) -> Future[T]:
        if self._closed:
            raise DiskRefused("this node is stopping")
        return self._pool.submit(_translated, work)


def _translated[T](work: Callable[[], T]) -> T:
    try:
        return work()
    except OSError as error:
        raise refusal(error) from error


def _resolve[T](job: UncancellableWork[T], done: Future[T]) -> None:
    error = done.exception()
    if error is None:
        deliver = partial(job.set_result, done.result())
    else:
        deliver = partial(job.set_exception, error)
    try:
        job.get_loop().call_soon_threadsafe(deliver)
    except RuntimeError:
        log.debug("a result came after the end of its event loop")


def _log_failure(done: Future[object]) -> None:
    error = done.exception()
    if isinstance(error, DiskRefused):
        log.debug("work in the background refused", error=str(error))
    elif error is not None:
        log.error("work in the background failed", exc_info=error)


async def wait_shielded[T](work: asyncio.Future[T]) -> None:
    """Waits for ``work``, which must be bounded, even if the caller is cancelled. The caller then
    re-raises the cancellation.

    An exception from ``work`` is ignored, because no caller is left to handle it.
    """
    while not work.done():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait([work])
    if not work.cancelled():
        work.exception()
