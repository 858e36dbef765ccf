"""Brings back the saved history as former history (``catalog/former_history.py``)."""

import zlib
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path

import msgspec
from msgspec import structs

from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged, file_of
from node.cli.backup.folder.history import KIND
from node.cli.backup.folder.proof import lines_of, value_of
from node.cli.client.disk_map import temporary_writes
from node.cli.client.progress import Progress, Reporter
from node.cli.client.restoration import former_indexes, record_former_indexes, store_former_file
from node.common.recorder import RECORDER
from node.protocol.model.ids import Digest, Oid, RefName, RepoId
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import (
    GAPS_MAX,
    PART_BYTES,
    Block,
    Era,
    Index,
    Span,
    Unreadable,
    blocks_in,
    former_ref,
    former_refs,
    tail_in,
)
from node.records.catalog.restoration import ORIGINS_MAX

OnDamage = Callable[[Exception], object]


def saved_blocks(
    folder: BackupSet, backup: Backup, key: RepoId, on_damage: OnDamage
) -> Iterator[Block]:
    """Yields the blocks of a repository, oldest first. A damaged file leaves a gap."""
    saved = backup.repositories[key]
    if saved.history is None:
        return
    folder.stored.locate(saved.bundled)
    for each in saved.history.ranges:
        try:
            yield from blocks_in(folder.lines(file_of(each.sha256, KIND)))
        except (Damaged, Unreadable) as error:
            on_damage(error)
    try:
        if tail := tail_in(next(lines_of(folder, saved))):
            yield tail
    except (Damaged, Unreadable) as error:
        on_damage(error)


def _era_of(backup: Backup, saved: Register, spans: list[Span]) -> Era:
    saved_ms = int(datetime.fromisoformat(backup.at).timestamp()) * 1000
    # The entry of a repository that the backup has missed is that of an earlier one.
    latest_ms = max((span.until_ms for span in spans), default=0)
    return Era(
        cluster_id=backup.cluster_id,
        backup_at=backup.at,
        repository=saved.repository,
        first=saved.deleted_at_version + 1,
        position=saved.position,
        head=saved.head,
        saved_ms=latest_ms if saved.repository in backup.missed else max(saved_ms, latest_ms),
        spans=tuple(spans),
    )


# ------------------------------------------------------------ in a repository with pull requests


def due_former_ref(backup: Backup, saved: Register, found: Register | None) -> RefName | None:
    """Returns the ref that a restore adds to the saved ones, unless ``found`` has it already."""
    has_pulls = PULLS_PREFIX.removesuffix("/") in saved.refs.folders
    if not has_pulls or backup.repositories[saved.repository].history is None:
        return None
    ref = former_ref(len(former_refs(saved)) + 1)
    return None if found and ref in found.refs else ref


def write_former_commits(
    folder: BackupSet, backup: Backup, saved: Register, git_dir: Path, on_damage: OnDamage
) -> Oid:
    """Writes the objects of that ref to a local repository, and returns its value.
    Each block is the message of a commit. Those are the parents of a commit with the era."""

    def store(kind: bytes, content: bytes) -> Oid:
        oid = saved.object_format.oid_of(kind, content)
        path = git_dir / "objects" / oid[:2] / oid[2:]
        with temporary_writes():
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(zlib.compress(b"%b %d\0%b" % (kind, len(content), content), 1))
        return oid

    def commit(message: bytes, parents: list[str]) -> Oid:
        links = "".join(f"parent {parent}\n" for parent in parents)
        person = f"{RECORDER} 0 +0000"
        header = f"tree {tree}\n{links}author {person}\ncommitter {person}\n\n"
        return store(b"commit", header.encode() + message)

    tree = store(b"tree", b"")
    blocks = saved_blocks(folder, backup, saved.repository, on_damage)
    spans = [Span.of(block, commit(block.line, [])) for block in blocks]
    era = msgspec.json.encode(_era_of(backup, saved, spans))
    return commit(era + b"\n", [span.place for span in spans])


# ------------------------------------------------------------ in the cluster


class ClusterHistory:
    """Sends the history of all saved repositories in a few large files. A rerun sends the same
    ones, and so replaces any that the cluster has lost. Methods raise ``CommandError`` and
    ``NodeSilent``."""

    def __init__(self, url: str, folder: BackupSet, backup: Backup, reporter: Reporter) -> None:
        self.damage: list[str] = []
        """Why some history was left out."""
        self._url = url
        self._folder = folder
        self._backup = backup
        self._progress = Progress(reporter)
        self._gaps: list[tuple[RepoId, int, int]] = []

    def restore(self, *, may_replace: bool) -> None:
        """Does nothing if the backup has no history.
        With ``may_replace``, it takes the place of the history from another backup."""
        repositories = self._backup.repositories
        if all(saved.history is None for saved in repositories.values()):
            return
        earlier = self.send_former()
        others = (key for key in repositories if key != ACCESS_REPOSITORY.key)
        parts = [name for name, _ in self._sent(self._named_blocks(others))]
        access = self._access_era() if ACCESS_REPOSITORY.key in repositories else None
        index = Index(self._backup.cluster_id, access, tuple(parts), tuple(self._gaps))
        indexes = [*earlier, store_former_file(self._url, msgspec.json.encode(index))]
        # Recording the present ones again drops the files that an earlier attempt has left.
        final = [] if may_replace else former_indexes(self._url)
        record_former_indexes(self._url, final or indexes[-ORIGINS_MAX:])

    def send_former(self) -> list[Digest]:
        """Sends the saved cluster's own former history, and returns its indexes, even lost ones."""
        access = self._backup.repositories.get(ACCESS_REPOSITORY.key)
        history = access.history if access else None
        if history is None:
            return []
        for name in history.former:
            try:
                content = self._folder.stored.content(file_of(name, KIND))
            except Damaged as error:
                self._note(error)
            else:
                store_former_file(self._url, content)
        return list(map(Digest, history.indexes))

    def _access_era(self) -> Era:
        key = ACCESS_REPOSITORY.key
        sent = self._sent(self._blocks(key))
        spans = [Span.of(block, name) for name, blocks in sent for block in blocks]
        return _era_of(self._backup, value_of(self._folder, self._backup, key), spans)

    def _named_blocks(self, keys: Iterator[RepoId]) -> Iterator[Block]:
        total = len(self._backup.repositories)
        for done, key in enumerate(keys):
            self._progress.report(f"the history of {done} of {total} repositories")
            name = self._backup.names.get(key, key)
            yield from (structs.replace(block, name=name) for block in self._blocks(key))

    def _blocks(self, key: RepoId) -> Iterator[Block]:
        """Notes the gaps. Versions before a repository's creation are none."""
        reached = None
        for block in saved_blocks(self._folder, self._backup, key, self._note):
            if reached is None:
                reached = 0 if block.first == 1 else self._erased_at(key)
            self._note_gap(key, reached + 1, block.first - 1)
            reached = block.last
            yield block
        last = self._backup.repositories[key].position.version
        self._note_gap(key, (self._erased_at(key) if reached is None else reached) + 1, last)

    def _erased_at(self, key: RepoId) -> int:
        try:
            return value_of(self._folder, self._backup, key).deleted_at_version
        except Damaged:
            return 0

    def _note_gap(self, key: RepoId, first: int, last: int) -> None:
        if first <= last and len(self._gaps) < GAPS_MAX:
            self._gaps.append((key, first, last))

    def _note(self, error: Exception) -> None:
        self.damage.append(str(error))

    def _sent(self, blocks: Iterator[Block]) -> Iterator[tuple[Digest, list[Block]]]:
        """Stores the blocks in parts, and yields each part's name with its blocks."""
        waiting = []
        content = bytearray()
        for block in blocks:
            waiting.append(block)
            content += block.line
            if len(content) >= PART_BYTES:
                yield store_former_file(self._url, bytes(content)), waiting
                waiting = []
                content.clear()
        if waiting:
            yield store_former_file(self._url, bytes(content)), waiting
