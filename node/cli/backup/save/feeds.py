"""Learns from the nodes' feeds which repositories may have changed since the previous backup.

A backup records what the feeds have said: for each repository, a fingerprint of each node's copy.
At the end of its feed, a node reports the checksum of its copies, which it takes from its hash
tree. If that differs from the checksum of the records, something was omitted, be it by the node,
the network or this program. The run then reads that feed from its beginning, and compares every
repository with the cluster. So it does if a feed cannot continue its cursor, or too few nodes
answer.

The chosen repositories are then read from a majority, as usual. For a new one on which all copies
agree, the feeds have already said what that read would.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import reduce
from operator import xor

from node.cli.backup.folder.backup_set import INLINE_BYTES, BackupSet, FeedRecords
from node.cli.backup.folder.tables import Edited, Table
from node.cli.backup.source import Source
from node.cli.client.disk_map import DiskMap, disk_set
from node.cli.client.progress import Progress, Reporter
from node.common.ports.journal import FeedCursor
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.queries import FeedReport
from node.protocol.recovery.hash_tree import fingerprint
from node.service.repositories.snapshot_reports import FeedsWanted

SETBACKS_MAX = 3
"""A node counts as missing once its feed has started over, or ended without a checksum, so
often."""

_Copies = dict[NodeId, int]


@dataclass(slots=True)
class _Reading:
    """The pages of one feed. They are recorded together, so that the table is read in order."""

    cursor: FeedCursor
    setbacks: int = 0
    is_from_start: bool = False
    rows: DiskMap[RepoId, int] = field(default_factory=lambda: DiskMap(int))


class Feeds:
    """Methods raise ``CommandError``, ``NodeSilent`` and ``Damaged``."""

    def __init__(
        self,
        source: Source,
        folder: BackupSet | None,
        before: FeedRecords | None,
        reporter: Reporter,
    ) -> None:
        """``folder`` has the records from ``before``, and takes the new ones."""
        self.is_whole = before is not None
        """Whether the feeds name everything that has changed since the previous backup."""
        self.in_doubt: set[RepoId] = set()
        self._answering: Collection[NodeId] = ()
        """The nodes whose feeds have ended, unless a feed has failed or those are too few."""
        self._has_mismatch = False
        self._near: Sequence[NodeId] = ()
        self._source = source
        self._folder = folder
        self._reporter = reporter
        before = before or FeedRecords()
        self._cursors = dict(before.cursors)
        self._checksums = dict(before.checksums)
        self._copies = Edited[RepoId, _Copies](
            _Copies,
            Table(folder.stored, _Copies, before.copies, has_spares=False) if folder else {},
        )
        self._named: DiskMap[RepoId, bool] = disk_set()

    def read(self) -> None:
        readings = {node: _Reading(cursor) for node, cursor in self._cursors.items()}
        ended: set[NodeId] = set()
        failed: set[NodeId] = set()
        progress = Progress(self._reporter)
        count = 0
        while True:
            cursors = {node: each.cursor for node, each in readings.items()}
            pages = self._source.feeds(FeedsWanted(cursors, ended, failed))
            failed.update(set(pages.members) - ended - pages.by_node.keys())
            for node, report in pages.by_node.items():
                count += len(report.copies)
                reading = readings.setdefault(node, _Reading(FeedCursor()))
                if self._take(node, reading, report):
                    ended.add(node)
                elif reading.setbacks >= SETBACKS_MAX:
                    failed.add(node)
            if pages.by_node.keys() <= ended:
                break
            progress.report(f"{count:,} entries of the nodes' feeds read")

        self.is_whole &= pages.is_whole
        self._near = pages.near
        self._answering = ended if pages.is_whole and not self._has_mismatch else ()
        for node in self._cursors.keys() - set(pages.members):
            self._forget(node)

    def _take(self, node: NodeId, reading: _Reading, report: FeedReport) -> bool:
        """Returns whether the feed has ended, and has passed the check."""
        if report.is_reset:
            reading.setbacks += reading.is_from_start
            reading.is_from_start = True
            reading.rows.clear()
        reading.rows.update(report.copies)
        reading.cursor = FeedCursor(*report.cursor)
        if report.checksum is None:
            reading.setbacks += reading.cursor.sequence == reading.cursor.horizon
            return False

        if reading.is_from_start and node in self._cursors:
            self.is_whole = False
            self._forget(node)
        self._record(node, reading)
        self.in_doubt.update(report.in_doubt)
        later = (self._copies.get(key, {}).get(node, 0) for key in sorted(report.later))
        if reduce(xor, later, self._checksums[node]) == report.checksum:
            return True

        self._reporter.warning(
            f"the feed of changes of {node} does not match its hash tree, "
            "so every repository is compared"
        )
        self.is_whole = False
        self._has_mismatch = True
        self._forget(node)
        reading.cursor = FeedCursor()
        reading.is_from_start = False
        reading.setbacks += SETBACKS_MAX - 1
        return False

    def _record(self, node: NodeId, reading: _Reading) -> None:
        checksum = self._checksums.get(node, 0)
        for key, mark in reading.rows.items():
            checksum ^= self._replace(key, node, mark) ^ mark
            self._named[key] = True
        self._checksums[node] = checksum
        self._cursors[node] = reading.cursor

    def _replace(self, key: RepoId, node: NodeId, mark: int) -> int:
        """Returns the previous fingerprint."""
        before = self._copies.get(key, {})
        copies = {each: value for each, value in (before | {node: mark}).items() if value}
        if copies:
            self._copies[key] = copies
        elif before:
            del self._copies[key]
        return before.get(node, 0)

    def _forget(self, node: NodeId) -> None:
        for key in disk_set(key for key, copies in self._copies.items() if node in copies):
            self._replace(key, node, 0)
        del self._cursors[node]
        del self._checksums[node]

    def named(self) -> Iterator[RepoId]:
        """Yields the repositories that the feeds have named, in order."""
        return iter(self._named)

    def holders(self, key: RepoId) -> list[NodeId]:
        """Returns the near nodes that have a copy, or else the others."""
        copies = self._copies.get(key, {})
        return [node for node in self._near if node in copies] or list(copies)

    def all_have(self, key: RepoId, position: Position) -> bool:
        return set(self._copies.get(key, {}).values()) == {fingerprint(key, position)}

    def confirmed(self, key: RepoId) -> int | None:
        """Returns the fingerprint of a position that has every change which was acknowledged before
        the feeds were read, if they show one."""
        copies = self._copies.get(key, {})
        marks = set(copies.values())
        is_reported = any(node in self._answering for node in copies)
        return marks.pop() if is_reported and len(marks) == 1 and key not in self.in_doubt else None

    def most_have(self, key: RepoId, position: Position) -> bool:
        """If not, the position may be lost without a trace in the feeds."""
        marks = list(self._copies.get(key, {}).values())
        return marks.count(fingerprint(key, position)) > len(marks) // 2

    def written(self) -> FeedRecords:
        assert self._folder
        copies = self._copies.written(self._folder.stored, INLINE_BYTES)
        return FeedRecords(self._cursors, self._checksums, copies)


def confirmed_fingerprints(source: Source, reporter: Reporter) -> Callable[[RepoId], int | None]:
    """Reads the feeds from their beginning, and returns ``Feeds.confirmed``."""
    feeds = Feeds(source, None, None, reporter)
    feeds.read()
    return feeds.confirmed
