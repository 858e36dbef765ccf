"""Threads that a command can abandon. At exit, Python waits for those of ``ThreadPoolExecutor``."""

from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from threading import Thread


def in_threads[Item, Result](
    call: Callable[[Item], Result], items: Sequence[Item], threads_max: int
) -> list[Result]:
    """Returns the results in the order of the items. Raises the first error after all calls end."""
    futures = _start(call, items, threads_max)
    wait(futures)
    return [future.result() for future in futures]


def in_background[Result](work: Callable[[], Result]) -> Future[Result]:
    (future,) = _start(lambda each: each(), [work], 1)
    return future


def ends_within(timeout_s: float | None, work: Callable[[], None]) -> bool:
    """Runs ``work``, and raises its error. After the timeout, it goes on in the background."""
    future = in_background(work)
    if not wait([future], timeout_s).done:
        return False
    future.result()
    return True


def _start[Item, Result](
    call: Callable[[Item], Result], items: Sequence[Item], threads_max: int
) -> list[Future[Result]]:
    futures = [Future[Result]() for _ in items]
    waiting = deque(zip(items, futures, strict=True))

    def work() -> None:
        with suppress(IndexError):  # no item is left
            while True:
                item, future = waiting.popleft()
                try:
                    future.set_result(call(item))
                except BaseException as error:
                    future.set_exception(error)

    for _ in range(min(threads_max, len(items))):
        Thread(target=work, daemon=True).start()
    return futures
