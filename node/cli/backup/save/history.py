"""Saves the history of a repository, except what an earlier backup has (``folder/history.py``).

History that no node has is left out with a warning, because the content is complete without it.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise

from node.cli.backup.folder.backup_set import BackupSet, Saved, file_of
from node.cli.backup.folder.history import KIND, SavedHistory, SavedRange
from node.cli.backup.source import Source
from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import (
    FORMER,
    RANGE_SIZES,
    Index,
    decoded,
    ranges_of,
    tail_in,
)
from node.records.catalog.repositories import cluster_tag


class _Gap(Exception):
    """No reachable node has a version."""


class HistorySaver:
    """Methods raise ``CommandError`` and ``NodeSilent``."""

    def __init__(self, source: Source, folder: BackupSet, reporter: Reporter) -> None:
        self._source = source
        self._folder = folder
        self._reporter = reporter

    def save(self, register: Register, first_page: bytes, before: Saved | None) -> SavedHistory:
        """``first_page`` is that of the snapshot, and may have the newest changes."""
        repository = register.repository
        wanted, tail = ranges_of(register)
        if tail and not tail_in(first_page):
            wanted.append(tail)
        known = self._known(register, before) if wanted else {}
        ranges = tuple(
            each for versions in wanted for each in self._saved(repository, versions, known)
        )

        lacking = sum(map(len, wanted)) - sum(each.last - each.first + 1 for each in ranges)
        if lacking:
            self._reporter.warning(
                f"{repository} is saved without up to {lacking:,} changes of its history, "
                "which no reachable node has"
            )
        history = SavedHistory(ranges, has_gaps=bool(lacking))
        has_former = repository == ACCESS_REPOSITORY.key and cluster_tag(FORMER) in register.refs
        return self._with_former(history, register) if has_former else history

    def _known(self, register: Register, before: Saved | None) -> dict[range, SavedRange]:
        """Returns the earlier backup's ranges, unless the history has been rolled back since."""
        if not (before and before.history and before.history.ranges):
            return {}
        continues = before.position == register.position
        with suppress(CommandError):  # the node lacks that version
            continues = continues or self._source.has_committed(
                register.repository, before.position
            )
        ranges = before.history.ranges if continues else ()
        return {range(each.first, each.last + 1): each for each in ranges}

    def _saved(
        self, repository: RepoId, versions: range, known: dict[range, SavedRange]
    ) -> Iterator[SavedRange]:
        """A range with a gap is divided, so that the versions around the gap are saved."""
        earlier = known.get(versions)
        if earlier and self._folder.stored.can_reuse(file_of(earlier.sha256, KIND)):
            yield earlier
            return
        try:
            digest = self._folder.stored.put(self._lines(repository, versions), KIND)
        except _Gap:
            for part in _divided(versions):
                yield from self._saved(repository, part, known)
        else:
            yield SavedRange(versions[0], versions[-1], digest)

    def _lines(self, repository: RepoId, versions: range) -> Iterator[bytes]:
        since = versions.start - 1
        while since < versions[-1]:
            block = self._source.block(repository, since, versions[-1])
            if block is None:
                raise _Gap
            yield block.line
            since = block.last

    def _with_former(self, history: SavedHistory, access: Register) -> SavedHistory:
        """Saves the indexes and the parts of a restored cluster."""
        indexes = tuple(self._source.former_indexes())
        named = list[Digest]()
        lost = list[Digest]()
        for name in indexes:
            if self._copy(access, name):
                index = decoded(self._folder.stored.content(file_of(name, KIND)), Index)
                named += (*index.parts, *index.access_parts)
            else:
                lost.append(name)
        parts = tuple(name for name in named if self._copy(access, name))
        has_gaps = history.has_gaps or bool(lost) or len(parts) < len(named)
        return SavedHistory(history.ranges, has_gaps, indexes, parts, tuple(lost))

    def _copy(self, access: Register, name: Digest) -> bool:
        """The folder may have the last copy of a file that the cluster no longer lists."""
        listed = access.files.get(name)
        size_bytes = listed.file.size_bytes if listed else None
        if self._folder.stored.can_reuse(file_of(name, KIND), size_bytes):
            return True
        if listed is None:  # its loss was accepted, or a restore has added it since the snapshot
            return False
        if self._source.copy_file(access.repository, listed.file, self._folder, KIND):
            return True
        self._reporter.warning(f"no node could send {name}, a file of the history before a restore")
        return False


def _divided(versions: range) -> list[range]:
    """Returns the aligned ranges of the next smaller size, or none."""
    size = next((size for size in RANGE_SIZES if size < len(versions)), 0)
    starts = [version for version in versions[1:] if size and (version - 1) % size == 0]
    bounds = pairwise([versions.start, *starts, versions.stop])
    return [range(start, stop) for start, stop in bounds] if starts else []
