"""Bare Git repositories at ``DATA_DIR/{owner}/{repo}.git``, in Git's own format.

V6 of docs/rules.md: applying a change is idempotent and may be interrupted at any step. Objects come first, each pack as
``.pack`` and then ``.idx`` (git looks for the index, so a pack without one does not exist for it), then refs, then HEAD. A
repository is made under another name and renamed into place. A deleted one is renamed into ``.trash`` and removed later.

Applying does not fsync, since the journal has everything; ``sync`` makes durable what has changed since the last one. After a
crash, and after a failed ``sync``, the journal replays (``apply`` again, ``materialise``). Both write small packs, refs, HEAD
and configuration into new files, whatever exists: a power cut may have kept a rename but not the bytes, and data that can be
read after a failed fsync need not be on the disk, even if the next fsync succeeds.

Runs in worker threads. Locks are striped by name: two repositories may share one, and each repository has exactly one.
"""

import os
import secrets
import shutil
import stat
import threading
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import lru_cache
from pathlib import Path

from node.latest import Latest
from node.ports.errors import RepositoryAbsent, WrongKind
from node.ports.objects import INDEX_OVER_PACKS, Suspicion
from node.protocol.change import Change, ChangeKind, PackRef
from node.protocol.ids import Digest, RefName, RepoId
from node.protocol.messages import InlinePack
from node.protocol.names import RepositoryName
from node.protocol.register import Register
from node.storage.files import fsync
from node.storage.git.imprint import Imprints
from node.storage.git.layout import clear_the_way, complete, is_whole, remove_foreign, touch_all
from node.storage.git.multi_pack_index import (
    beside_index,
    drop_index,
    drop_index_naming,
    named_in_index,
    rewrite_index,
    write_index,
)
from node.storage.git.placed import Sources, add_pack, holds, link_staged, pack_base, read_pack, read_whole, write_small
from node.storage.git.process import Git
from node.storage.git.refs import RefFiles, Touched

QUARANTINE = ".quarantine"
STAGE = ".stage"
TRASH = ".trash"
RESCUED = ".rescued"
"""Repositories of this node whose history was not the cluster's: out of service, for an operator."""
HOME = ".git-home"
"""Private folders: an owner's name never begins with a dot."""

LOOSE_REFS_MAX = 256
"""New loose refs before all refs are packed again."""

REMEMBERED_MAX = 4096
"""Repositories of which counts and names are kept in memory. One that is forgotten is as after a start."""

_LOCKS = 64

SYNCS_MAX, SYNCS_EACH = 32, 8
"""Threads that sync at once, and how many files are worth one more. 2,000 files took 0.46 s with 8, and 0.24 s with 32."""


@lru_cache(maxsize=1024)
def _path(data_dir: Path, name: str) -> Path:
    """Each push asks for it several times."""
    parsed = RepositoryName.parse(name)
    return data_dir / parsed.owner / f"{parsed.name}.git"


class Repositories:
    """All bare repositories of this node."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._locks = [threading.RLock() for _ in range(_LOCKS)]
        self._syncs = [threading.Lock() for _ in range(_LOCKS)]
        self._touched: dict[str, Touched] = {}
        self._loose = Latest[str, int](REMEMBERED_MAX)
        self._spelling = Latest[RepoId, str](REMEMBERED_MAX)
        self._packs = Latest[str, int](REMEMBERED_MAX)
        self._early: dict[str, set[Digest]] = {}
        """Packs that ``place_small`` has written, and ``apply`` need not write again."""
        self._imprints = Imprints()
        self._indexing = [threading.Lock() for _ in range(_LOCKS)]
        self.left_out: dict[str, frozenset[str]] = {}
        """K4: packs that are about to go, and that the index over all packs must not name again."""
        self.newest_pack = Latest[str, str](REMEMBERED_MAX)
        """By repository: the ``pack_base`` of the last pack that was applied."""

    def path(self, name: str) -> Path:
        """The path of ``owner/name``. Raises ``BadRepositoryName``."""
        return _path(self._data_dir, name)

    def find(self, name: str) -> Path | None:
        """The repository's folder if it exists. A symbolic link in its path is refused, wherever it leads."""
        path = self.path(name)
        whole = str(path)
        for part in (whole.rpartition("/")[0], whole):
            try:
                mode = os.lstat(part).st_mode
            except FileNotFoundError:
                return None
            if not stat.S_ISDIR(mode):
                raise WrongKind(f"{name} is not a folder on this node's disk (a symbolic link?)")
        return path

    def need(self, name: str) -> Path:
        """Raises ``RepositoryAbsent``."""
        path = self.find(name)
        if path is None:
            raise RepositoryAbsent(f"{name} is not on this node's disk")
        return path

    def spelled(self, key: RepoId) -> str | None:
        """The name on disk of the register ``key`` (which is in lower case), if the repository exists."""
        known = self._spelling.get(key, key)
        if self.find(known) is not None:
            return known
        if (found := next(iter(self.namesakes(key)), None)) is not None:
            self._spelling[key] = found
        return found

    def namesakes(self, key: RepoId) -> list[str]:
        """The names on disk that are ``key`` with any capitals. Lists all owners, and all repositories of this one."""
        owner, _, repo = str(key).partition("/")
        return [
            f"{folder}/{repository.removesuffix('.git')}"
            for folder in _namesakes(self._data_dir, owner)
            for repository in _namesakes(self._data_dir / folder, f"{repo}.git")
        ]

    # ------------------------------------------------------------ applying

    def apply(self, changes: Sequence[Change], after: Register, sources: Sources) -> None:
        """V6. ``after`` is the value after these consecutive changes. A deletion comes alone; its ``after`` has the name."""
        with self._writing(after.name):
            if changes[0].kind is ChangeKind.DELETE:
                self._remove(after.name)
                return
            folder = self._ensure(after.name, after.head)
            touched = self._touched_of(after.name)
            packs = [pack for change in changes for pack in change.packs]
            early = self._early.pop(after.name, set())
            for pack in packs:
                add_pack(folder, pack, sources, touched, written=pack.sha256 in early)
                early.discard(pack.sha256)
                self.newest_pack[after.name] = pack_base(folder, pack)
            if early:
                self._early[after.name] = early
            self._packs[after.name] = self._packs.get(after.name, 0) + len(packs)
            requests = (request for change in changes for request in change.requests)
            changed = {update.ref: after.refs.get(update.ref) for request in requests for update in request.updates}
            files = RefFiles(folder, touched)
            loose = self._loose[after.name] = self._loose.get(after.name, 0) + files.update(changed, after.refs)
            if loose > LOOSE_REFS_MAX:
                files.replace(after.refs)
                self._loose[after.name] = 0
            files.point_head(after.head)

    def lay(self, register: Register, packs: Sequence[PackRef], sources: Sources) -> None:
        """Writes these packs anew."""
        with self._writing(register.name):
            folder = self._ensure(register.name, register.head)
            for pack in packs:
                add_pack(folder, pack, sources, self._touched_of(register.name))
            self._packs[register.name] = self._packs.get(register.name, 0) + len(packs)

    def clear(self, register: Register) -> None:
        """Leaves nothing of a deleted repository of this name but packs that ``register`` lists too."""
        with self._writing(register.name):
            if (name := self.spelled(register.repository)) is None:
                return
            folder, touched = self.need(name), self._touched_of(name)
            if name != register.name or not any(holds(pack_base(folder, it.pack), it.pack) for it in register.packs.values()):
                self._remove(name)
                self._touched_of(register.name).entry(folder)
                return
            packs = folder / "objects" / "pack"
            if any(path.stem not in register.packs for path in packs.glob("pack-*")):
                # The index over all packs goes first, then the index of each pack.
                for path in sorted(packs.iterdir(), key=lambda path: (path.suffix == ".pack", path.name)):
                    if path.stem not in register.packs:
                        path.unlink()
                        touched.entry(path)

    def place_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """F2: writes packs before ``apply`` comes to their changes. Until then ``sync`` leaves them out."""
        with self._writing(name):
            folder = self.need(name)
            for pack, inline in packs:
                base = pack_base(folder, pack)
                if holds(base, pack):
                    continue  # an earlier change has brought it, and it may be synced: a new file would not be
                write_small(base, inline)
                self._touched_of(name).written |= {f"{base}.pack", f"{base}.idx"}
                self._early.setdefault(name, set()).add(pack.sha256)
                self.newest_pack[name] = base

    def mend_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """F4: writes again those of ``packs`` that are torn: a power cut may keep the name of a file, and not its bytes."""
        with self._writing(name):
            if (folder := self.find(name)) is None:
                return
            for pack, inline in packs:
                base = pack_base(folder, pack)
                if not (os.path.lexists(f"{base}.pack") or os.path.lexists(f"{base}.idx")):
                    drop_index_naming(folder, pack.name)
                elif not (holds(base, pack) and read_pack(pack, base) == inline):
                    write_small(base, inline)
                    for suffix in (".pack", ".idx"):
                        self._touched_of(name).file(base + suffix)

    def materialise(self, register: Register) -> None:
        """Makes refs and HEAD equal to ``register``, whatever exists now."""
        if not register.name:
            return
        with self._writing(register.name):
            if not register.exists:
                self._remove(register.name)
                return
            touched = self._touched_of(register.name)
            folder = self._ensure(register.name, register.head)
            complete(folder)
            touch_all(folder, touched)
            self._show(folder, register, touched)

    def _show(self, folder: Path, register: Register, touched: Touched) -> None:
        files = RefFiles(folder, touched)
        files.replace(register.refs)
        files.point_head(register.head, anew=True)
        self._loose[register.name] = 0

    def rewrite(self, register: Register) -> None:
        """Like ``materialise``, but also replaces files and folders of the wrong kind, as a damaged disk may have them. Packs
        stay as they are: syncing hundreds of them again would take longer than the repair."""
        if not register.exists:
            self.materialise(register)
            return
        with self._writing(register.name):
            folder, touched = self.path(register.name), self._touched_of(register.name)
            if folder.is_dir() and not folder.is_symlink():
                clear_the_way(folder)
                complete(folder)
                touched.file(folder / "config")
                remove_foreign(folder, touched)
                touched.paths |= {here for here, _, _ in os.walk(folder)}
            self._show(self._ensure(register.name, register.head), register, touched)

    def rescue(self, register: Register, label: str) -> str:
        """Takes the repository out of service, with every ref it had as ``refs/rescued/{label}/…``. Returns its new place."""
        with self._writing(register.name):
            found = self.find(register.name) if register.name else None
            if found is None:
                return ""
            place = self._data_dir / RESCUED / f"{found.parent.name}--{found.name}-{label}"
            place.parent.mkdir(exist_ok=True)
            refs = {RefName(f"refs/rescued/{label}/{ref.removeprefix('refs/')}"): ref_ for ref, ref_ in register.refs.items()}
            touched = Touched()
            RefFiles(found, touched).replace(refs)
            self._put_aside(found, place)
            self._remove(register.name)  # what this class remembers of it
            return str(place)

    def keep_aside(self, name: str) -> str:
        """Takes a repository whose right refs are not known out of service, with the refs it has. Returns its new place."""
        with self._writing(name):
            found = self.need(name)
            place = self._data_dir / RESCUED / f"{found.parent.name}--{found.name}-{time.time_ns() // 1_000_000}"
            place.parent.mkdir(exist_ok=True)
            self._put_aside(found, place)
            self._remove(name)  # what this class remembers of it
            return str(place)

    def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """Links the files into ``.rescued``, once for a label, if a pack is not ``listed``. Returns the new place, or empty."""
        with self._lock(name):
            found = self.need(name)
            place = self._data_dir / RESCUED / f"{found.parent.name}--{found.name}-{label}"
            if place.exists() or all(pack.stem in listed for pack in found.glob("objects/pack/pack-*.pack")):
                return ""
            place.parent.mkdir(exist_ok=True)
            made = self._data_dir / QUARANTINE / f".copy-{secrets.token_hex(8)}"
            shutil.copytree(found, made, symlinks=True, copy_function=os.link)
            self._put_aside(made, place)
            return str(place)

    def _put_aside(self, folder: Path, place: Path) -> None:
        """Syncs everything first: the latest changes may not be synced yet, and the journal will not apply them again."""
        for here, _, files in os.walk(folder, topdown=False):
            for name in files:
                if not (path := Path(here, name)).is_symlink():
                    fsync(path)
            fsync(Path(here))
        folder.rename(place)
        for path in (place.parent, place.parent.parent, folder.parent):
            fsync(path)

    def restore_pack(self, name: str, pack: PackRef, stage: Path) -> None:
        """Replaces the pack's files with the staged ones. The caller calls ``sync``."""
        with self._writing(name):
            base = pack_base(self.need(name), pack)
            link_staged(base, pack, stage)
            for suffix in (".pack", ".idx"):
                self._touched_of(name).file(base + suffix)

    def restore_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]], stage: Path) -> None:
        """Like ``restore_pack``, for packs in memory."""
        with self._writing(name):
            folder = self.need(name)
            sources = Sources({pack.sha256: inline for pack, inline in packs}, stage)
            for pack, _ in packs:
                add_pack(folder, pack, sources, self._touched_of(name))

    def _ensure(self, name: str, head: RefName) -> Path:
        """The repository's folder. Creates it if it does not exist, and completes it if a power cut left half of it."""
        found = self.find(name)
        touched = self._touched_of(name)
        self._spelling[RepositoryName.parse(name).key] = name
        if found is not None:
            if not is_whole(found):
                complete(found)
                touch_all(found, touched)
            return found
        path = self.path(name)
        if not path.parent.is_dir():
            path.parent.mkdir(exist_ok=True)
            touched.entry(path.parent)
        made = self._make(head)
        made.rename(path)
        touched.entry(path)
        touch_all(path, touched)
        return path

    def _make(self, head: RefName) -> Path:
        folder = self._data_dir / QUARANTINE / f".create-{secrets.token_hex(8)}"
        folder.parent.mkdir(exist_ok=True)
        folder.mkdir()
        (folder / "HEAD").write_text(f"ref: {head}\n")
        complete(folder)
        return folder

    def _remove(self, name: str) -> None:
        found = self.find(name)
        if found is not None:
            self._to_trash(found)
        self._loose.pop(name, None)
        self._packs.pop(name, None)
        self._early.pop(name, None)
        self.newest_pack.pop(name, None)
        self._spelling.pop(RepositoryName.parse(name).key, None)
        self._imprints.forget(name)
        touched = self._touched[name] = Touched()
        touched.entry(self.path(name))

    def trash(self, name: str) -> None:
        """Removes a repository in any state: the journal says that it does not exist."""
        with self._writing(name):
            self._remove(name)

    @contextmanager
    def alone(self, name: str) -> Iterator[Path | None]:
        """The repository's folder, if it exists. This class writes nothing into it meanwhile."""
        with self._lock(name):
            self._spelling.setdefault(RepositoryName.parse(name).key, name)
            yield self.find(name)

    def _to_trash(self, folder: Path) -> None:
        trash = self._data_dir / TRASH
        trash.mkdir(exist_ok=True)
        folder.rename(trash / f"{folder.parent.name}--{folder.name}-{secrets.token_hex(8)}")

    def empty_trash(self) -> int:
        """Removes deleted repositories from the disk. Returns how many."""
        count = 0
        trash = self._data_dir / TRASH
        for folder in trash.iterdir() if trash.is_dir() else ():
            shutil.rmtree(folder, ignore_errors=True)
            count += 1
        return count

    # ------------------------------------------------------------ durability

    def sync(self, name: str) -> None:
        """Syncs everything that has changed since the last call. One call at a time: repairs sync too, and a call that finds
        nothing left to sync must not return while another one is still syncing."""
        with self._syncs[_stripe(name)]:
            with self._lock(name):
                touched = self._touched.pop(name, Touched())
            try:
                _fsync_all(sorted(touched.paths, key=len, reverse=True))  # files before their folders
            except OSError:
                with self._lock(name):
                    self._touched_of(name).paths |= touched.paths
                    self._early.pop(name, None)  # a repair may have had them synced, too
                raise

    def packs_came(self, name: str, many: int) -> bool:
        """Whether ``many`` packs have come since this last returned true."""
        with self._lock(name):
            came = self._packs.get(name, 0) >= many
            if came:
                self._packs[name] = 0
            return came

    # ------------------------------------------------------------ changes by other programs

    def suspicion(self, name: str) -> Suspicion:
        """See ``Imprints``. Looks without the lock first, so normally nothing waits."""
        try:
            folder = self.find(name) or self.path(name)
        except WrongKind:
            return Suspicion(True)
        if not (found := self._imprints.suspicion(name, folder)):
            return found
        with self._lock(name):
            return self._imprints.suspicion(name, folder)

    def trust(self, name: str, suspicion: Suspicion) -> None:
        with self._lock(name):
            self._imprints.trust(name, self.path(name), suspicion)

    def index_packs(self, git: Git, name: str, *, anew: bool = False) -> str:
        """Lets git write the index over all packs; ``anew``: without reading the old one. Returns why git failed; or empty."""
        folder = self.find(name)
        if folder is None:
            return ""  # deleted meanwhile
        with self._index_of(name, folder):
            return (rewrite_index if anew else write_index)(git, folder, self.left_out.get(name, frozenset()))

    def adopt_index(self, name: str, files: Sequence[Path], packs: Sequence[PackRef]) -> None:
        """K5: moves in a bitmap and, last, its index over these packs. Not if one of them has gone meanwhile."""
        folder = self.need(name)
        target = folder / "objects" / "pack"
        with self._index_of(name, folder), self._lock(name):
            if all(holds(pack_base(folder, pack), pack) for pack in packs):
                moved = {file.replace(target / file.name) for file in files}
                for older in set(beside_index(target)) - moved:
                    older.unlink()

    def leave_out(self, name: str, packs: frozenset[str]) -> None:
        """K4: afterwards no index over all packs names these, durably. One that does is removed; the next ``NEW_PACKS``
        bring a new one. git does not write one now: a start looks for git's locks only in repositories that are unsynced."""
        folder = self.need(name)
        with self._index_of(name, folder):
            self.left_out[name] = packs
            if packs & named_in_index(folder):
                drop_index(folder)
            fsync(folder / INDEX_OVER_PACKS)
            fsync(folder / "objects" / "pack")

    @contextmanager
    def _index_of(self, name: str, folder: Path) -> Iterator[None]:
        """One writer of the index over all packs at a time. Changes are placed meanwhile."""
        with self._indexing[_stripe(name)]:
            self._imprints.writes(name, INDEX_OVER_PACKS)
            try:
                yield
            finally:
                with self._lock(name):
                    self._imprints.wrote(name, folder, [f"{folder}/{INDEX_OVER_PACKS}"])

    @contextmanager
    def removing(self, name: str) -> Iterator[set[str]]:
        """K4: nothing is placed within. The caller adds the paths that it removes, so that they are no damage."""
        with self._writing(name):
            yield self._touched_of(name).written

    # ------------------------------------------------------------ questions

    def has_pack(self, name: str, pack: PackRef) -> bool:
        """Whether the repository contains this pack and its index."""
        folder = self.find(name)
        return folder is not None and holds(pack_base(folder, pack), pack)

    def read_packs(self, name: str, packs: Iterable[PackRef]) -> tuple[InlinePack, ...]:
        """The packs that the repository contains, completely in memory: for small packs only. The receiver verifies them."""
        folder = self.find(name)
        if folder is None:
            return ()
        found = (read_whole(pack, pack_base(folder, pack)) for pack in packs)
        return tuple(inline for inline in found if inline is not None)

    def size_bytes(self, name: str) -> int:
        total = 0
        for folder, _, files in os.walk(self.need(name)):
            for file in files:
                try:
                    total += os.lstat(os.path.join(folder, file)).st_size
                except FileNotFoundError:
                    continue  # replaced meanwhile
        return total

    @contextmanager
    def _writing(self, name: str) -> Iterator[None]:
        """One writer at a time. Afterwards the files that it wrote are not suspicious."""
        with self._lock(name):
            try:
                yield
            finally:
                touched = self._touched_of(name)
                written, touched.written = touched.written, set()
                self._imprints.wrote(name, self.path(name), written)
                if not touched.paths:
                    del self._touched[name]

    def _lock(self, name: str) -> threading.RLock:
        return self._locks[_stripe(name)]

    def _touched_of(self, name: str) -> Touched:
        return self._touched.setdefault(name, Touched())


def _stripe(name: str) -> int:
    return hash(name.lower()) % _LOCKS


def _fsync_all(paths: Sequence[str]) -> None:
    threads = min(len(paths) // SYNCS_EACH, SYNCS_MAX)
    if threads <= 1:
        _fsync_each(paths)
        return
    with ThreadPoolExecutor(threads, "fsync") as pool:
        for _ in pool.map(_fsync_each, (paths[first::threads] for first in range(threads))):
            pass  # raises the exception of a failed fsync


def _fsync_each(paths: Sequence[str]) -> None:
    for path in paths:
        fsync(path)


def _namesakes(folder: Path, lower: str) -> list[str]:
    """Folders in ``folder`` of that name, in any capitalisation."""
    with os.scandir(folder) as entries:
        return [entry.name for entry in entries if entry.name.lower() == lower and entry.is_dir(follow_symlinks=False)]
