"""Compares a repository on disk with the journal, for the scrub. It always reads the files, never a
process's cached state.

This program writes refs, ``packed-refs``, HEAD and the configuration itself (``refs.py``), so they
are compared strictly: a line that it would not have written is damage, even if git accepts it. A
loose ref overrides its entry in ``packed-refs``, so that entry may hold any object name: a flipped
bit there is harmless, and is not detected. Packs and their indexes are compared with the checksums
in their change. This is stronger than git's own check, since git does not know the original
content. git checks the rest: that all objects reachable from the refs exist, and that the
multi-pack index is valid.
"""

import os
import re
import stat
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from hashlib import sha256
from pathlib import Path

from node.common.ports.errors import RepositoryAbsent, StorageError
from node.common.ports.object_checker import INDEX_OVER_PACKS, PART_GRAPH, PART_INDEX, Finding
from node.protocol.messages import TINY_PACK_BYTES_MAX
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.storage.errors import is_environmental, mentions_environment
from node.storage.files import fsync
from node.storage.git.layout import config_of, usable
from node.storage.git.locations import Locations
from node.storage.git.packs import commit_graph
from node.storage.git.packs.multi_pack_index import beside_index, has_valid_trailer
from node.storage.git.packs.pack_files import holds, pack_base
from node.storage.git.process import Git, pack_bytes_in
from node.storage.git.refs import in_files
from node.storage.git.stat_cache import FOREIGN

READ_BYTES = 1024 * 1024
SHOWN_MAX = 3
FATAL = 128
"""git's exit code after a fatal error.
A lower code means that fsck finished and reported its findings."""
PACKED_HEADER = b"# pack-refs with: peeled fully-peeled sorted "
_OID = re.compile(OID_PATTERN.encode())
_ANY = b"\tallowAnySHA1InWant = false\n"
_REACHABLE = b"\tallowReachableSHA1InWant = true\n"
_OLD_CONFIG = config_of(ObjectFormat.SHA1).replace(_ANY + _REACHABLE, _REACHABLE + _ANY)
"""The configuration that release c5eb477 wrote. It is replaced without being reported as damage."""


def verify_refs(locations: Locations, register: Register) -> list[Finding]:
    """Compares the refs on disk with the register. Blocking.
    A concurrent change can cause false findings."""
    try:
        folder = locations.find(register.name) if register.name else None
    except StorageError as error:
        return [Finding("repository", str(error))]
    if not register.exists:
        if folder is None:
            return []
        return [Finding("repository", "it was deleted, but its folder still exists")]
    if folder is None:
        return [Finding("repository", "it is missing")]
    if not usable(folder):
        return [Finding("repository", "this node has no permission to access it")]
    try:
        return [*_head_and_config(folder, register), *_refs(folder, register)]
    except OSError as error:
        if is_environmental(error):
            raise
        return [Finding("repository", f"it cannot be read: {error.strerror}")]


def _head_and_config(folder: Path, register: Register) -> Iterator[Finding]:
    if _content(folder / "HEAD") != f"ref: {register.head}\n".encode():
        yield Finding("HEAD", f"it does not point to {register.head}")
    config = _content(folder / "config")
    wanted = config_of(register.object_format)
    if config == _OLD_CONFIG and register.object_format is ObjectFormat.SHA1:
        _replace_config(folder, wanted)
    elif config != wanted:
        yield Finding("config", "it was modified")
    for name in FOREIGN:
        if os.path.lexists(folder / name):
            yield Finding("config", f"{name} does not belong there: it changes what git reads")
    for name in ("objects/pack", "refs"):
        if not usable(folder / name):
            yield Finding("repository", f"its folder {name} is missing or not accessible")


def _replace_config(folder: Path, config: bytes) -> None:
    temporary = folder / "config.lock"
    with suppress(OSError):  # the old file still works, and the next scrub tries again
        temporary.write_bytes(config)
        fsync(temporary)
        temporary.replace(folder / "config")


def _content(path: Path) -> bytes | None:
    try:
        return path.read_bytes() if _readable(path) else None
    except FileNotFoundError, NotADirectoryError:
        return None


def _readable(path: Path) -> bool:
    """Whether ``path`` is a file that its owner may read.
    Uses the mode bits, so the check also works for root."""
    mode = path.lstat().st_mode
    return stat.S_ISREG(mode) and bool(mode & stat.S_IRUSR)


def _refs(folder: Path, register: Register) -> Iterator[Finding]:
    # Loose refs are read first, because parsing packed-refs can take seconds.
    loose: dict[RefName, Oid | None] = dict(_loose(folder))
    packed = _packed(folder, register.object_format)
    if packed is None:
        yield Finding("refs", "packed-refs is corrupt")
        packed = {}

    refs = register.refs.resident
    wrong = [
        ref for ref, oid in loose.items() if oid is None or ref not in refs or refs[ref].oid != oid
    ]
    wrong += [ref for ref, value in packed.items() if ref not in loose and refs.get(ref) != value]
    wrong += [ref for ref in packed if ref not in refs and ref in loose]
    wrong += [ref for ref in refs if ref not in loose and ref not in packed]

    # Journal-only refs do not count, because the next write removes them.
    named = sorted({ref for ref in wrong if in_files(register.refs, ref)})
    if named:
        more = f" and {len(named) - SHOWN_MAX} more" if len(named) > SHOWN_MAX else ""
        # A damaged name may not be UTF-8.
        shown = ", ".join(named[:SHOWN_MAX]).encode("utf-8", "backslashreplace").decode()
        yield Finding("refs", f"the journal disagrees about {shown}{more}")


def _packed(folder: Path, object_format: ObjectFormat) -> dict[RefName, Ref] | None:
    """Parses ``packed-refs``.
    Returns ``None`` if the file is not in this program's exact format."""
    content = _content(folder / "packed-refs")
    if content is None:
        return None if os.path.lexists(folder / "packed-refs") else {}
    if not content:
        return {}
    header, *lines = content.removesuffix(b"\n").split(b"\n")
    if header != PACKED_HEADER.rstrip(b"\n") or not content.endswith(b"\n"):
        return None

    found: dict[RefName, Ref] = {}
    last: RefName | None = None
    for line in lines:
        if (
            line.startswith(b"^")
            and last is not None
            and _OID.fullmatch(line[1:])
            and found[last].peeled is None
        ):
            found[last] = Ref(found[last].oid, Oid(line[1:].decode()))
            continue
        oid, space, name = line.partition(b" ")
        if not space or not _OID.fullmatch(oid) or len(oid) != object_format.oid_digits:
            return None
        ref = RefName(name.decode("utf-8", "surrogateescape"))
        if last is not None and name <= last.encode("utf-8", "surrogateescape"):
            return None
        found[ref] = Ref(Oid(oid.decode()))
        last = ref
    return found


def _loose(folder: Path) -> Iterator[tuple[RefName, Oid | None]]:
    for here, folders, files in os.walk(folder / "refs", onerror=_raise_environmental):
        links = [name for name in folders if Path(here, name).is_symlink()]
        for name in files + links:
            path = Path(here, name)
            if name.endswith(".lock"):
                continue  # a temporary file, which was left by a crash or is still being written
            content = _content(path) or b""
            whole = content.endswith(b"\n") and _OID.fullmatch(content[:-1])
            oid = Oid(content[:-1].decode()) if whole else None
            yield RefName(str(path.relative_to(folder))), oid


def _raise_environmental(error: OSError) -> None:
    """Re-raises permission and resource errors.
    Ignores an error caused by a folder's wrong mode, which a repair can fix."""
    if is_environmental(error) and usable(Path(error.filename)):
        raise error


def pack_files(locations: Locations, name: str, pack: PackRef) -> list[tuple[Path, str, str]]:
    """Returns (path, description, sha256) for the pack and its index, if both exist and have their
    full size. Blocking."""
    folder = locations.find(name)
    base = folder / "objects" / "pack" / pack.name if folder else None
    if base is None or not holds(base, pack):
        return []
    return [
        (base.with_name(base.name + ".pack"), "pack", pack.sha256),
        (base.with_name(base.name + ".idx"), "index", pack.index_sha256),
    ]


def verify_presence(locations: Locations, name: str, packs: Sequence[PackRef]) -> list[Finding]:
    """Returns the packs that are missing or have the wrong size. Blocking."""
    folder = locations.find(name)
    absent = (pack for pack in packs if folder is None or not holds(pack_base(folder, pack), pack))
    return [
        Finding("pack", f"{pack.name} is absent or has the wrong size", pack) for pack in absent
    ]


def intact_packs(locations: Locations, name: str, packs: Sequence[PackRef]) -> frozenset[PackRef]:
    """The tiny packs whose files have the right checksums. Blocking."""
    folder = locations.find(name)
    if folder is None:
        return frozenset()
    return frozenset(
        pack
        for pack in packs
        if _is(f"{pack_base(folder, pack)}.pack", pack.sha256)
        and _is(f"{pack_base(folder, pack)}.idx", pack.index_sha256)
    )


def _is(path: str, wanted: str) -> bool:
    try:
        with closing(Hashing(path)) as hashing:
            hashing.step(TINY_PACK_BYTES_MAX + 1)
            return hashing.hexdigest() == wanted
    except OSError:
        return False


class Hashing:
    """Reads a file piece by piece, each piece in a thread, and computes its checksum."""

    def __init__(self, path: str | Path) -> None:
        self._descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        self._hash = sha256()

    def step(self, size: int = READ_BYTES) -> int:
        """Reads one piece, and returns its length. Returns 0 at the end of the file."""
        piece = os.read(self._descriptor, size)
        self._hash.update(piece)
        return len(piece)

    def hexdigest(self) -> str:
        return self._hash.hexdigest()

    def close(self) -> None:
        os.close(self._descriptor)


def verify_index(locations: Locations, name: str) -> Finding | None:
    """Verifies the trailers of the multi-pack index, its bitmap and the commit-graph. Blocking."""
    folder = locations.find(name)
    if folder is None:
        return None
    for path in (folder / INDEX_OVER_PACKS, *beside_index(folder / "objects" / "pack")):
        with suppress(FileNotFoundError):  # the file does not exist, or has just been replaced
            unreadable = not _readable(path) and os.path.lexists(path)
            if unreadable or not has_valid_trailer(path):
                return Finding(PART_INDEX, "its checksum is wrong")
    if commit_graph.is_damaged(folder):
        return Finding(PART_GRAPH, "a layer is missing, or its checksum is wrong")
    return None


def verify_objects(git: Git, locations: Locations, name: str) -> Finding | None:
    """``git fsck --connectivity-only`` at low priority. Blocking.

    Raises:
        StorageError: git could not check (out of memory, out of time), so there is no result.
    """
    try:
        folder = locations.need(name)
    except RepositoryAbsent as error:
        return Finding("repository", str(error))
    environment = git.environment({}, {"GIT_DIR": str(folder)})
    arguments = ["fsck", "--connectivity-only", "--no-dangling", "--no-progress", "--no-reflogs"]
    stored_bytes = pack_bytes_in(folder / "objects")
    spawned = git.spawn(arguments, environment, folder, nice=19, stored_bytes=stored_bytes)
    try:
        assert spawned.process.stdin is not None
        assert spawned.process.stdout is not None
        spawned.process.stdin.close()
        said = b""
        while piece := spawned.process.stdout.read(READ_BYTES):  # one line for every missing object
            said = said or piece
        code, errors = spawned.wait()
    finally:
        spawned.end()

    if code == 0:
        return None
    lines = (errors + said.decode("utf-8", "replace")).strip().splitlines()
    reason = lines[0][:200] if lines else f"git fsck ended with {code}"
    if not 0 < code < FATAL or mentions_environment(errors):
        raise StorageError(f"git fsck could not check {name}: {reason}")
    return Finding("objects", reason)
