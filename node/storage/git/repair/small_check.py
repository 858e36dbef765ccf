"""Recognizes an intact small repository without starting git. Blocking.

It makes all checks of ``verify.py`` in one go, and follows the objects' links in memory. It never
reports damage: whatever it finds unusual is left to the full check, and thus to git.
"""

import os
import re
import stat
from collections.abc import Iterator, Mapping
from functools import cache
from hashlib import sha256

from node.common.ports.errors import StorageError
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.storage.git.locations import Locations
from node.storage.git.packs.packfile import EntryKind, MalformedPack
from node.storage.git.receive.small_pack import Object, SmallPack
from node.storage.git.repair.verify import verify_refs

SCALE = 4
"""A pack may have this many times the limits of ``SmallPack``. For more, git is the faster."""
OBJECTS_MAX = 512

_COMMIT = re.compile(rb"tree ([0-9a-f]+)\n((?:parent [0-9a-f]+\n)*)author ")
_TAG = re.compile(rb"object ([0-9a-f]+)\ntype (commit|tree|blob|tag)\ntag ")
_TREE_MODES = {
    b"40000": EntryKind.TREE,
    b"100644": EntryKind.BLOB,
    b"100755": EntryKind.BLOB,
    b"120000": EntryKind.BLOB,
}
_SUBMODULE = b"160000"

type _Link = tuple[bytes, EntryKind | None]
"""An object's binary name, and the kind that it must have."""


class _Unusual(Exception):
    """The repository needs the full check."""


def is_intact(locations: Locations, register: Register, *, walk: bool) -> bool:
    """Whether the folder has the refs and packs of ``register``, and no other objects or indexes.
    With ``walk``, every object that the refs reach must also exist."""
    try:
        if verify_refs(locations, register):
            return False
        if register.exists:
            packs = _read_packs(f"{locations.path(register.name)}/objects", register)
            if walk:
                _walk(register, _objects(packs, register.object_format))
    except _Unusual, MalformedPack, OSError, StorageError, ValueError:
        return False
    return True


def _read_packs(objects: str, register: Register) -> list[bytes]:
    files = {}
    for listed in register.packs.values():
        pack = listed.pack
        files[f"{pack.name}.pack"] = pack.size_bytes, pack.sha256
        files[f"{pack.name}.idx"] = pack.index_size_bytes, pack.index_sha256
    if os.listdir(objects) != ["pack"] or set(os.listdir(f"{objects}/pack")) != files.keys():
        raise _Unusual
    read = {name: _read(f"{objects}/pack/{name}", *wanted) for name, wanted in files.items()}
    return [content for name, content in read.items() if name.endswith(".pack")]


def _read(path: str, size_bytes: int, wanted: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        is_readable = os.fstat(descriptor).st_mode & stat.S_IRUSR
        content = os.read(descriptor, size_bytes + 1)
    finally:
        os.close(descriptor)
    if not is_readable or sha256(content).hexdigest() != wanted:
        raise _Unusual
    return content


def _objects(packs: list[bytes], object_format: ObjectFormat) -> dict[bytes, Object]:
    objects: dict[bytes, Object] = {}
    for pack in packs:
        objects |= SmallPack(pack, object_format, scale=SCALE).objects
        if len(objects) > OBJECTS_MAX:
            raise _Unusual
    return objects


def _walk(register: Register, objects: Mapping[bytes, Object]) -> None:
    left: list[_Link] = [
        (bytes.fromhex(ref.oid), EntryKind.COMMIT if name.startswith("refs/heads/") else None)
        for name, ref in register.refs.items()
    ]
    seen: set[bytes] = set()
    while left:
        name, kind = left.pop()
        found = objects.get(name)
        if found is None or kind not in (None, found.kind):
            raise _Unusual
        if name not in seen:
            seen.add(name)
            left += _links(found, register.object_format)


def _links(found: Object, object_format: ObjectFormat) -> Iterator[_Link]:
    if found.kind is EntryKind.TREE:
        yield from _entries(found.content, object_format)
    elif found.kind is EntryKind.COMMIT:
        tree, parents = _matched(_COMMIT, found.content).groups()
        yield bytes.fromhex(tree), EntryKind.TREE
        for parent in parents.split()[1::2]:
            yield bytes.fromhex(parent), EntryKind.COMMIT
    elif found.kind is EntryKind.TAG:
        target, word = _matched(_TAG, found.content).groups()
        yield bytes.fromhex(target), EntryKind[word.decode().upper()]


def _entries(tree: bytes, object_format: ObjectFormat) -> Iterator[_Link]:
    pattern = _entry_pattern(object_format)
    at = 0
    while at < len(tree):
        entry = _matched(pattern, tree, at)
        mode, name = entry.groups()
        if mode != _SUBMODULE:
            yield name, _TREE_MODES[mode]
        at = entry.end()


@cache
def _entry_pattern(object_format: ObjectFormat) -> re.Pattern[bytes]:
    modes = b"|".join((*_TREE_MODES, _SUBMODULE))
    return re.compile(rb"(%b) [^\0]+\0(.{%d})" % (modes, object_format.oid_bytes), re.DOTALL)


def _matched(pattern: re.Pattern[bytes], content: bytes, at: int = 0) -> re.Match[bytes]:
    match = pattern.match(content, at)
    if match is None:
        raise _Unusual
    return match
