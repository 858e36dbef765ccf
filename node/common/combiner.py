"""Combines the waiting requests of one kind, so that they share one expensive operation."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Hashable, Sequence

from node.common.tasks import Tasks


class Combiner[Key: Hashable, Item, Result]:
    """Runs one batch at a time for each key, in the order of arrival.
    The caller must limit how many items wait."""

    def __init__(
        self,
        run: Callable[[Key, Sequence[Item]], Awaitable[Sequence[Result | Exception]]],
        batch_max: int,
        tasks: Tasks,
    ) -> None:
        """``run`` returns a result or an error for each item.
        If it raises an error, all items fail with it."""
        self._run = run
        self._batch_max = batch_max
        self._tasks = tasks
        self._queues: dict[Key, deque[tuple[Item, asyncio.Future[Result]]]] = {}

    async def submit(self, key: Key, item: Item) -> Result:
        """Returns the item's result.
        Cancelling withdraws an item that still waits, and never affects the other items."""
        if key not in self._queues:
            self._queues[key] = deque()
            self._tasks.spawn(self._drain(key))
        result: asyncio.Future[Result] = asyncio.get_running_loop().create_future()
        self._queues[key].append((item, result))
        return await result

    async def _drain(self, key: Key) -> None:
        queue = self._queues[key]
        batch: list[tuple[Item, asyncio.Future[Result]]] = []
        try:
            while queue:
                batch = []
                while queue and len(batch) < self._batch_max:
                    waiting = queue.popleft()
                    if not waiting[1].done():
                        batch.append(waiting)
                if batch:
                    await self._answer(key, batch)
        finally:
            del self._queues[key]
            for _, future in (*batch, *queue):
                future.cancel()

    async def _answer(self, key: Key, batch: Sequence[tuple[Item, asyncio.Future[Result]]]) -> None:
        try:
            results = await self._run(key, [item for item, _ in batch])
        except Exception as error:
            results = [error] * len(batch)
        for (_, future), result in zip(batch, results, strict=True):
            if future.done():
                continue
            if isinstance(result, Exception):
                future.set_exception(result)
            else:
                future.set_result(result)
