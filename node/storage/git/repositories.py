"""Writes bare Git repositories at ``DATA_DIR/{owner}/{repo}.git``, in Git's own format.

Applying a change is idempotent and may be interrupted at any step (V6). Objects are written first,
then refs, then HEAD. Each ``.pack`` is written before its ``.idx``, because git ignores a pack that
has no index. A new repository is built under a temporary name and renamed into place. A deleted
repository is moved into ``.trash`` and removed later.

Applying does not fsync, since the journal is durable; ``sync`` flushes everything that has changed
since the previous sync. After a crash or a failed ``sync``, the journal is replayed with ``apply``
and ``write_refs``. Both always write small packs, refs, HEAD and configuration to new files. This
is because a power cut may preserve a rename but lose the data, and data that is readable after a
failed fsync may not be on the disk, even if the next fsync succeeds.

Runs in worker threads, under the locks of ``write_tracker.py``, which also implements ``sync``.
"""

import os
import secrets
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from node.common.commit_graph import GRAPHS
from node.common.lru_cache import LruCache
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change, ChangeKind, PackRef
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.storage.git.layout import (
    complete,
    is_complete,
    make,
    remove_foreign,
    remove_obstacles,
    touch_all,
)
from node.storage.git.locations import QUARANTINE, REMEMBERED_MAX, TRASH, Locations
from node.storage.git.packs.commit_graph import drop_graph
from node.storage.git.packs.multi_pack_index import drop_index_naming
from node.storage.git.packs.pack_files import (
    Sources,
    add_pack,
    holds,
    link_staged,
    pack_base,
    read_pack,
    write_small,
)
from node.storage.git.packs.pack_indexes import PackIndexes
from node.storage.git.refs import RefFiles, Touched, in_files
from node.storage.git.write_tracker import WriteTracker

LOOSE_REFS_MAX = 256
"""All refs are packed again after this many new loose refs have been written."""


class Repositories:
    """All bare repositories of this node."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self.locations = Locations(data_dir)
        self.writes = WriteTracker(self.locations)
        self.indexes = PackIndexes(self.locations, self.writes)
        self._loose = LruCache[str, int](REMEMBERED_MAX)
        self._shortened: set[str] = set()
        """Contains the name of ``gitquorum/access`` if its ref files are known to omit the list of
        repositories (N7)."""
        self._packs = LruCache[str, int](REMEMBERED_MAX)
        self.newest_pack = LruCache[str, str](REMEMBERED_MAX)
        """The ``pack_base`` of the last applied pack, by repository."""

    def apply(self, changes: Sequence[Change], after: Register, sources: Sources) -> None:
        """Writes consecutive changes (V6). ``after`` is the resulting register.
        A deletion needs a call of its own."""
        with self.writes.writing(after.name):
            if changes[0].kind is ChangeKind.DELETE:
                self._remove(after.name)
                return

            starts_empty = changes[0].kind is ChangeKind.CREATE and not changes[0].packs
            is_new = starts_empty and not self.locations.find(after.name)
            folder = self._ensure(after)
            touched = self.writes.touched_of(after.name)
            packs = [pack for change in changes for pack in change.packs]
            early = self.writes.early.pop(after.name, set())
            for pack in packs:
                add_pack(folder, pack, sources, touched, written=pack.sha256 in early)
                early.discard(pack.sha256)
                self.newest_pack.put(after.name, pack_base(folder, pack))
            if early:
                self.writes.early[after.name] = early
            self._packs.put(after.name, (self._packs.get(after.name) or 0) + len(packs))

            files = RefFiles(folder, touched)
            self._update_refs(files, changes, after)
            files.point_head(after.head)
            if is_new:
                touched.written.add(f"{folder}/HEAD")
                self.writes.stat_cache.created(after.name, folder)

    def _update_refs(self, files: RefFiles, changes: Sequence[Change], after: Register) -> None:
        refs = after.refs.resident
        requests = (request for change in changes for request in change.requests)
        names = (update.ref for request in requests for update in request.updates)
        changed = {name: refs.get(name) for name in names if in_files(after.refs, name)}
        may_hold_list = refs is not after.refs and after.name not in self._shortened

        loose = self._loose.get(after.name) or 0
        loose += files.update(changed, refs)
        self._loose.put(after.name, loose)
        if loose > LOOSE_REFS_MAX or may_hold_list:
            self._replace_refs(files, after)

    def write_objects(self, register: Register, packs: Sequence[PackRef], sources: Sources) -> None:
        with self.writes.writing(register.name):
            folder = self._ensure(register)
            for pack in packs:
                add_pack(folder, pack, sources, self.writes.touched_of(register.name))
            self._packs.put(register.name, (self._packs.get(register.name) or 0) + len(packs))

    def clear(self, register: Register) -> None:
        """Removes what is left of a deleted repository that had the same name.
        Keeps the packs that ``register`` lists."""
        with self.writes.writing(register.name):
            name = self.locations.spelled(register.repository)
            if name is None:
                return

            folder = self.locations.need(name)
            touched = self.writes.touched_of(name)
            if name != register.name or not _holds_a_listed_pack(folder, register):
                self._remove(name)
                self.writes.touched_of(register.name).entry(folder)
                return
            packs = folder / "objects" / "pack"
            if any(path.stem not in register.packs for path in packs.glob("pack-*")):
                if drop_graph(folder):
                    touched.entry(folder / GRAPHS)
                # Remove the multi-pack index first, then the index of each pack.
                paths = sorted(packs.iterdir(), key=lambda it: (it.suffix == ".pack", it.name))
                for path in paths:
                    if path.stem not in register.packs:
                        path.unlink()
                        touched.entry(path)

    def write_small_packs(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Writes packs before their changes are applied, so that git sees them (F2).
        They are synced only after ``apply``."""
        with self.writes.writing(name):
            folder = self.locations.need(name)
            for pack, inline in packs:
                base = pack_base(folder, pack)
                if holds(base, pack):
                    # An earlier change wrote the pack; a rewrite could replace a synced file with
                    # an unsynced file.
                    continue
                write_small(base, inline)
                self.writes.touched_of(name).written |= {f"{base}.pack", f"{base}.idx"}
                self.writes.early.setdefault(name, set()).add(pack.sha256)
                self.newest_pack.put(name, base)

    def rewrite_torn(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Rewrites those ``packs`` whose files are incomplete.
        After a power cut, a file may exist without its content (F4)."""
        with self.writes.writing(name):
            folder = self.locations.find(name)
            if folder is None:
                return
            for pack, inline in packs:
                base = pack_base(folder, pack)
                if not (os.path.lexists(f"{base}.pack") or os.path.lexists(f"{base}.idx")):
                    drop_index_naming(folder, pack.name)
                elif not (holds(base, pack) and read_pack(pack, base) == inline):
                    write_small(base, inline)
                    for suffix in (".pack", ".idx"):
                        self.writes.touched_of(name).file(base + suffix)

    def write_refs(self, register: Register) -> None:
        """Makes refs and HEAD match ``register``, regardless of their current state."""
        if not register.name:
            return
        with self.writes.writing(register.name):
            if not register.exists:
                self._remove(register.name)
                return
            touched = self.writes.touched_of(register.name)
            folder = self._ensure(register)
            complete(folder, register.object_format)
            touch_all(folder, touched)
            self._show(folder, register, touched)

    def _show(self, folder: Path, register: Register, touched: Touched) -> None:
        files = RefFiles(folder, touched)
        self._replace_refs(files, register)
        files.point_head(register.head, anew=True)

    def _replace_refs(self, files: RefFiles, register: Register) -> None:
        refs = register.refs
        files.replace(refs.resident)
        self._loose.put(register.name, 0)
        if refs.resident is refs:
            self._shortened.discard(register.name)
        else:
            self._shortened.add(register.name)

    def rewrite(self, register: Register) -> None:
        """Like ``write_refs``, but also replaces paths that disk damage has turned into the wrong
        file type. It does not rewrite packs, because syncing hundreds of packs would take longer
        than the rest of the repair."""
        if not register.exists:
            self.write_refs(register)
            return
        with self.writes.writing(register.name):
            folder = self.locations.path(register.name)
            touched = self.writes.touched_of(register.name)
            if folder.is_dir() and not folder.is_symlink():
                remove_obstacles(folder)
                complete(folder, register.object_format)
                touched.file(folder / "config")
                remove_foreign(folder, touched)
                touched.paths |= {here for here, _, _ in os.walk(folder)}
            folder = self._ensure(register)
            self._show(folder, register, touched)

    def restore_pack(self, name: str, pack: PackRef, stage: Path) -> None:
        """Replaces the pack's files with the staged ones. The caller calls ``sync``."""
        with self.writes.writing(name):
            base = pack_base(self.locations.need(name), pack)
            link_staged(base, pack, stage)
            for suffix in (".pack", ".idx"):
                self.writes.touched_of(name).file(base + suffix)

    def restore_small(
        self, name: str, packs: Sequence[tuple[PackRef, InlinePack]], stage: Path
    ) -> None:
        """Like ``restore_pack``, for packs in memory."""
        with self.writes.writing(name):
            folder = self.locations.need(name)
            sources = Sources({pack.sha256: inline for pack, inline in packs}, stage)
            for pack, _ in packs:
                add_pack(folder, pack, sources, self.writes.touched_of(name))

    def _ensure(self, register: Register) -> Path:
        """Returns the repository's folder.
        Creates the folder if it is missing, and restores parts lost in a power cut."""
        name = register.name
        found = self.locations.find(name)
        touched = self.writes.touched_of(name)
        self.locations.spelling.put(RepositoryName.parse(name).key, name)
        if found is not None:
            if not is_complete(found, register.object_format):
                complete(found, register.object_format)
                touch_all(found, touched)
            return found

        path = self.locations.path(name)
        if not path.parent.is_dir():
            path.parent.mkdir(exist_ok=True)
            touched.entry(path.parent)
        quarantine = self._data_dir / QUARANTINE
        quarantine.mkdir(exist_ok=True)
        made = f"{quarantine}/.create-{secrets.token_hex(8)}"
        parts = make(made, register.head, register.object_format)
        # Another thread may have made the owner's folder, and not yet have reported it.
        self.locations.folders.on_made(path.parent)
        os.rename(made, path)
        self.locations.folders.on_made(path)
        touched.entry(path)
        touched.written.add(f"{path}/config")
        touched.paths |= {str(path), *(f"{path}/{part}" for part in parts)}
        return path

    def _remove(self, name: str) -> None:
        found = self.locations.find(name)
        if found is not None:
            self._to_trash(found)
        self._loose.discard(name)
        self._packs.discard(name)
        self.newest_pack.discard(name)
        self.locations.spelling.discard(RepositoryName.parse(name).key)
        self.writes.removed(name)

    def trash(self, name: str) -> None:
        """Removes a repository's folder, whatever its state.
        Used when the journal shows that the repository does not exist."""
        with self.writes.writing(name):
            self._remove(name)

    def drop(self, name: str) -> None:
        """Like ``trash``, but no sync follows, so nothing is remembered for one."""
        with self.writes.writing(name):
            self._remove(name)
            self.writes.touched_of(name).paths.clear()

    @contextmanager
    def alone(self, name: str) -> Iterator[Path | None]:
        """Takes the repository's write lock, and yields its folder, or ``None`` if it has none."""
        with self.writes.lock(name):
            key = RepositoryName.parse(name).key
            if not self.locations.spelling.get(key):
                self.locations.spelling.put(key, name)
            yield self.locations.find(name)

    def _to_trash(self, folder: Path) -> None:
        trash = self._data_dir / TRASH
        trash.mkdir(exist_ok=True)
        folder.rename(trash / f"{folder.parent.name}--{folder.name}-{secrets.token_hex(8)}")

    def empty_trash(self) -> int:
        """Removes deleted repositories from the disk. Returns how many were removed."""
        trash = self._data_dir / TRASH
        if not trash.is_dir():
            return 0
        count = 0
        for folder in trash.iterdir():
            shutil.rmtree(folder, ignore_errors=True)
            count += 1
        return count

    def added_enough_packs(self, name: str, many: int) -> bool:
        """Whether at least ``many`` packs were added since this method last returned true."""
        with self.writes.lock(name):
            enough = (self._packs.get(name) or 0) >= many
            if enough:
                self._packs.put(name, 0)
            return enough


def _holds_a_listed_pack(folder: Path, register: Register) -> bool:
    packs = (listed.pack for listed in register.packs.values())
    return any(holds(pack_base(folder, pack), pack) for pack in packs)
