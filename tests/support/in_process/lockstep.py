"""Runs nodes with their real storage (SQLite, git and files) on simulated time, so that every run
does the same work.

Threads and child processes would race with simulated time. Here they take none of it:

    thread pools          run each job at once, in the event loop's thread
    the journal's writer  is still a thread, but runs only while the event loop waits for it, and
                          its timeouts are simulated
    git's pipes           stop the time while a task waits for them
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from functools import wraps
from pathlib import Path
from queue import Empty, SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest

from node.storage.access_stamp import AccessStampFile
from node.storage.git.process import GitLimits, GitProcess
from node.storage.git.store import DiskObjects
from node.storage.journal import group_commit
from node.storage.journal.group_commit import GroupCommit
from node.storage.journal.journal import SqliteJournal
from tests.support.in_process.runtime import InlineExecutor, InProcessCluster, SimulatedLoop

STEP_S_MAX = 60.0
"""The real time that the journal's writer may take before it waits again."""


@asynccontextmanager
async def cluster_in_lockstep(folder: Path, **settings: Any) -> AsyncIterator[InProcessCluster]:
    """Runs three nodes that store everything in ``folder``. Use it in a ``@simulated`` test."""
    loop = asyncio.get_running_loop()
    cluster = InProcessCluster(**settings)
    finish = GroupCommit.finish
    assert isinstance(loop, SimulatedLoop)

    def release_and_finish(writer: Any) -> None:
        writer._wake.release()
        finish(writer)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ThreadPoolExecutor, "submit", InlineExecutor.submit)
        patch.setattr(group_commit, "SimpleQueue", lambda: _Waker(loop))
        patch.setattr(GroupCommit, "finish", release_and_finish)
        patch.setattr(group_commit, "time", SimpleNamespace(monotonic=loop.time))
        for name in ("read", "feed"):
            patch.setattr(GitProcess, name, _timeless(loop, getattr(GitProcess, name)))
        async with AsyncExitStack() as stack:
            for node, box in cluster.boxes.items():
                data = folder / node
                data.mkdir(parents=True)
                box.journal = SqliteJournal.open(
                    data, node=node, cluster=cluster.config(node).cluster
                )
                stack.push_async_callback(box.journal.close)
                box.journal._writer._wake.await_writer()
                box.store = DiskObjects(data, GitLimits(free_bytes_min=0))
                box.stamp = AccessStampFile(data)
            yield await stack.enter_async_context(cluster)


def _timeless(loop: SimulatedLoop, method: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(method)
    async def call(*args: Any) -> Any:
        with loop.stopped():
            return await method(*args)

    return call


class _Waker:
    """Replaces the queue on which the journal's writer waits.
    Either the writer or the event loop runs, but never both."""

    def __init__(self, loop: SimulatedLoop) -> None:
        self._loop = loop
        self._items = SimpleQueue[None]()
        self._timeouts = SimpleQueue[float | None]()
        """The writer puts its timeout here when it begins to wait."""
        self._resumed = threading.Semaphore(0)
        self._timer: asyncio.Handle | None = None
        self._released = False

    def put(self, item: None) -> None:
        self._items.put(item)
        self._loop.call_soon_threadsafe(self._wake)

    def get(self, block: bool = True, timeout: float | None = None) -> None:
        if self._released:
            return self._items.get(block, timeout)
        if block and self._items.empty():
            self._timeouts.put(timeout)
            self._resumed.acquire()
        return self._items.get_nowait()

    def await_writer(self) -> None:
        """Blocks the event loop until the writer waits."""
        try:
            timeout_s = self._timeouts.get(timeout=STEP_S_MAX)
        except Empty:
            raise AssertionError("the journal's writer does not wait on its queue") from None
        self._timer = None if timeout_s is None else self._loop.call_later(timeout_s, self._resume)

    def release(self) -> None:
        """Lets the writer run freely, so that the journal can be closed."""
        self._released = True
        self._resumed.release()

    def _wake(self) -> None:
        if not self._items.empty():
            self._resume()

    def _resume(self) -> None:
        if self._timer:
            self._timer.cancel()
        if not self._released:
            self._resumed.release()
            self.await_writer()
