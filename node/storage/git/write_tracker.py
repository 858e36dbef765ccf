"""Serializes a repository's writers, and records the written files in order to sync them and to
detect outside changes.

Runs in worker threads. Locks are striped by name: each repository has exactly one lock, which it
may share with others.
"""

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from node.common.ports.errors import WrongKind
from node.common.ports.object_checker import Suspicion
from node.protocol.model.ids import Digest
from node.storage.files import fsync
from node.storage.git.locations import Locations
from node.storage.git.refs import Touched
from node.storage.git.stat_cache import StatCache

LOCKS = 64

SYNCS_MAX = 32
"""The maximum number of sync threads. 2,000 files took 0.46 s on 8 threads, and 0.24 s on 32."""
SYNCS_EACH = 8
"""The number of files per sync thread."""


class WriteTracker:
    """The locks and unsynced paths of all repositories."""

    def __init__(self, locations: Locations) -> None:
        self._locations = locations
        self._locks = [threading.RLock() for _ in range(LOCKS)]
        self._syncs = [threading.Lock() for _ in range(LOCKS)]
        self._touched: dict[str, Touched] = {}
        self.stat_cache = StatCache()
        self.early: dict[str, set[Digest]] = {}
        """Packs that ``Repositories.write_small_packs`` has written, and ``apply`` can skip."""

    @contextmanager
    def writing(self, name: str) -> Iterator[None]:
        """Admits one writer at a time, and then records the written files in the stat cache."""
        with self.lock(name):
            try:
                yield
            finally:
                touched = self.touched_of(name)
                written = touched.written
                touched.written = set()
                self.stat_cache.wrote(name, self._locations.path(name), written)
                if not touched.paths:
                    del self._touched[name]

    @contextmanager
    def removing(self, name: str) -> Iterator[set[str]]:
        """Blocks other writers (K4).
        The caller adds removed paths to the yielded set, so that they do not count as damage."""
        with self.writing(name):
            yield self.touched_of(name).written

    def lock(self, name: str) -> threading.RLock:
        return self._locks[stripe(name)]

    def touched_of(self, name: str) -> Touched:
        return self._touched.setdefault(name, Touched())

    def removed(self, name: str) -> None:
        """Records that the repository's folder is gone, so only its parent still needs a sync."""
        self.early.pop(name, None)
        self.stat_cache.forget(name)
        touched = Touched()
        self._touched[name] = touched
        touched.entry(self._locations.path(name))

    def is_synced(self, name: str) -> bool:
        """Whether ``sync`` certainly has nothing to do or to wait for. It never blocks."""
        syncing = self._syncs[stripe(name)]
        if not syncing.acquire(blocking=False):
            return False
        try:
            return name not in self._touched
        finally:
            syncing.release()

    def sync(self, name: str) -> None:
        """Syncs everything that has changed since the last call. Calls are serialized because
        repairs also sync, and a call that finds nothing left to sync must not return while another
        call is still syncing."""
        with self._syncs[stripe(name)]:
            with self.lock(name):
                touched = self._touched.pop(name, Touched())
            try:
                # Longer paths come first, so that files precede their folders.
                _fsync_all(sorted(touched.paths, key=len, reverse=True))
            except OSError:
                with self.lock(name):
                    self.touched_of(name).paths |= touched.paths
                    # A repair may have added these packs to the sync that failed.
                    self.early.pop(name, None)
                raise

    def suspicion(self, name: str) -> Suspicion:
        """See ``StatCache.suspicion``.
        Checks without the lock first, so that it normally does not wait."""
        try:
            folder = self._locations.find(name) or self._locations.path(name)
        except WrongKind:
            return Suspicion(True)
        found = self.stat_cache.suspicion(name, folder)
        if not found:
            return found
        with self.lock(name):
            return self.stat_cache.suspicion(name, folder)

    def trust(self, name: str, suspicion: Suspicion) -> None:
        with self.lock(name):
            self.stat_cache.trust(name, self._locations.path(name), suspicion)


def stripe(name: str) -> int:
    return hash(name.lower()) % LOCKS


def _fsync_all(paths: Sequence[str]) -> None:
    threads = min(len(paths) // SYNCS_EACH, SYNCS_MAX)
    if threads <= 1:
        _fsync_each(paths)
        return
    with ThreadPoolExecutor(threads, "fsync") as pool:
        shares = (paths[first::threads] for first in range(threads))
        for _ in pool.map(_fsync_each, shares):
            pass  # raises the exception of a failed fsync


def _fsync_each(paths: Sequence[str]) -> None:
    for path in paths:
        fsync(path)
