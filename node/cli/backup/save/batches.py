"""Fetches small repositories many at a time, and stores the new ones in bundles."""

from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, MutableMapping, Sequence
from dataclasses import replace
from itertools import batched

from node.cli.backup.folder.backup_set import BackupSet, Saved, file_of
from node.cli.backup.folder.bundles import Bundled
from node.cli.backup.save.feeds import Feeds
from node.cli.backup.source import Source
from node.protocol.model.ids import ORIGIN, NodeId, RepoId
from node.service.repositories.snapshot_reports import BATCH_MAX, BatchWanted

BATCHES_AT_ONCE = 3
BUNDLED_MIN = 16
"""Fewer new repositories get files of their own."""


class Batches:
    """``saved`` has the entries of the backup in progress. Without ``feeds``, nothing is
    fetched."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet,
        feeds: Feeds | None,
        saved: MutableMapping[RepoId, Saved],
    ) -> None:
        self._source = source
        self._files = folder.stored
        self._feeds = feeds
        self._saved = saved
        self._new: set[RepoId] = set()
        """The repositories of the current batches that go into bundles."""
        self._gathered: list[RepoId] = []
        self._outdated: set[str] = set()
        """The digests of the bundles that have content which the backup no longer needs."""

    def fetching(
        self,
        keys: Iterable[RepoId],
        is_wanted: Callable[[RepoId], bool],
        may_be_as_fed: Callable[[RepoId], bool] = lambda _: False,
    ) -> Generator[RepoId]:
        """Yields each ID while the source has its batch. ``may_be_as_fed`` says whether a new
        repository may be saved as it was when the feeds were read."""
        for window in batched(keys, BATCHES_AT_ONCE * BATCH_MAX, strict=False):
            requests = self._requests(filter(is_wanted, window), may_be_as_fed)
            with self._source.batches(requests):
                self._new = {key for key in window if self._is_new(key)}
                if len(self._new) < BUNDLED_MIN:
                    self._new.clear()
                for key in window:
                    yield key
                    if key in self._new:
                        self._gathered.append(key)
                    if self._files.is_full or len(self._gathered) == BATCH_MAX:
                        self._seal()
                self._seal()
                self._new.clear()

    def _requests(
        self, keys: Iterable[RepoId], may_be_as_fed: Callable[[RepoId], bool]
    ) -> Sequence[tuple[NodeId, BatchWanted]]:
        """Neighboring batches go to different nodes, which then work side by side."""
        feeds = self._feeds
        if not feeds:
            return ()
        by_node = defaultdict[NodeId, list[BatchWanted]](list)
        for index, key in enumerate(keys):
            holders = feeds.holders(key)
            if not holders:
                continue
            batches = by_node[holders[index // BATCH_MAX % len(holders)]]
            if not batches or len(batches[-1].saved) == BATCH_MAX:
                batches.append(BatchWanted({}))
            saved = self._saved.get(key)
            batches[-1].saved[key] = saved.position if saved else ORIGIN
            if not saved and may_be_as_fed(key) and (confirmed := feeds.confirmed(key)):
                batches[-1].confirmed[key] = confirmed
        return [(node, batch) for node, batches in by_node.items() for batch in batches]

    def _is_new(self, key: RepoId) -> bool:
        small = self._source.fetched(key)
        return bool(small and small.snapshot) and key not in self._saved

    def gathers(self, key: RepoId) -> bool:
        """Whether the repository's small files go into a bundle."""
        return key in self._new

    def _seal(self) -> None:
        entries = ((key, self._saved.get(key)) for key in self._gathered)
        needed = {
            key: [*saved.files, *saved.outline.files]
            for key, saved in entries
            if saved and saved.outline
        }
        self._gathered.clear()
        self._note(self._files.seal(needed))

    def _note(self, places: dict[RepoId, Bundled]) -> None:
        for key, bundled in places.items():
            self._saved[key] = replace(self._saved[key], bundled=bundled)

    def still_bundled(self, before: Saved | None, needed: Iterable[str]) -> Bundled | None:
        """Returns the part of its bundle that a repository keeps, now that it needs these files."""
        bundled = before.bundled if before else None
        if not (before and bundled and self._files.can_reuse(bundled.file, bundled.size_bytes)):
            return None
        kept = set(needed)
        outdated = set(bundled.files) - kept - {file_of(before.snapshot, "snapshot")}
        if outdated or not kept:
            self._outdated.add(bundled.digest)
        return bundled.limited_to(kept)

    def replace_outdated(self) -> None:
        """Moves what is still needed of those bundles to new ones. Raises ``Damaged``."""
        for digest in sorted(self._outdated):
            bundle = self._files.bundle(digest)
            entries = ((key, self._saved.get(key)) for key in bundle.repositories)
            needed = {
                key: saved.bundled.files
                for key, saved in entries
                if saved and saved.bundled and saved.bundled.digest == digest
            }
            self._note(self._files.put_bundle(bundle.contents, needed))
        self._outdated.clear()
