"""Builds objects in memory, and packs them for a push.
The node validates that push like any push from a client."""

import re
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from io import BytesIO
from stat import S_IFDIR, S_ISDIR

from dulwich.object_format import get_object_format
from dulwich.objects import Blob, Commit, ObjectID, ShaFile, Tree
from dulwich.pack import write_pack_objects

from node.protocol.model.object_format import ObjectFormat
from node.service.workers.git import Git, ObjectReader
from node.service.workers.objects.calls import Authored, Person, Refused
from node.service.workers.objects.checkout import check_length
from node.service.workers.objects.lookup import Parsed, content_of

Leaf = tuple[int, str]
"""The mode and object id of a tree entry."""


class Builder:
    """Collects new objects, and packs them. ``login`` and ``email`` are the default author."""

    def __init__(self, git: Git, login: str, email: str) -> None:
        self._format = git.object_format
        self.dulwich_format = get_object_format(self._format.value)
        self.caller = Person(login, email)
        self._now = datetime.now(UTC)
        self._objects: dict[str, ShaFile] = {}

    def add(self, made: ShaFile) -> str:
        oid = self._format.oid_of(made.type_name, made.as_raw_string())
        self._objects[oid] = made
        return oid

    def refer_to(self, oid: str) -> str:
        """Returns ``oid``, and packs it if it is the empty tree.
        Git claims to have the empty tree even if it is not stored."""
        return self.add(Tree()) if oid == self._format.empty_tree else oid

    def blob(self, content: bytes) -> str:
        return self.add(Blob.from_string(content))

    def commit(
        self, tree: str, parents: list[str], asked: Authored, signature: str | None = None
    ) -> Parsed:
        made = Commit()
        # The format determines the name of the signature header.
        made.object_format = self.dulwich_format
        made.tree = object_id(self.refer_to(tree))
        made.parents = [object_id(parent) for parent in parents]
        author = asked.author or asked.committer
        committer = asked.committer or asked.author
        made.author, made.author_time, made.author_timezone = self.identity(author)
        made.committer, made.commit_time, made.commit_timezone = self.identity(committer)
        made.message = asked.message.encode()
        if signature:
            made.gpgsig = signature.encode()
        oid = self.add(made)
        return Parsed.of(oid, made.as_raw_string())

    def identity(self, person: Person | None) -> tuple[bytes, int, int]:
        """Returns three values: ``NAME <EMAIL>``, the Unix time, and the UTC offset in seconds."""
        person = person or self.caller
        date = person.date or self._now
        seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
        if not 0 <= seconds < 2**32:
            raise Refused("A date must be between 1970 and 2105.")
        offset = date.utcoffset() or timedelta()
        return f"{person.name} <{person.email}>".encode(), seconds, int(offset.total_seconds())

    def pack(self) -> bytes:
        pack = BytesIO()
        write_pack_objects(pack, list(self._objects.values()), self.dulwich_format, deltify=False)
        return pack.getvalue()


@dataclass(slots=True)
class _Folder:
    tree: Tree
    opened: dict[bytes, _Folder] = field(default_factory=dict)


class TreeEditor:
    """Edits the tree of ``base``, or an empty tree. It reads only the folders on the edited paths.
    Raises ``Refused``. Putting files into an empty tree needs no ``reader``."""

    def __init__(self, git: Git, reader: ObjectReader | None, base: str) -> None:
        self._format = git.object_format
        self._reader = reader
        self._root = self._load(f"{base}^{{tree}}") if base else _Folder(Tree())

    def get(self, path: str) -> Leaf | None:
        folder, name = self._parent(path)
        if name not in folder.tree:
            return None
        mode, oid = folder.tree[name]
        return mode, oid.decode()

    def put(self, path: str, mode: int, oid: str) -> None:
        # Nothing else checks the ID of a submodule's commit.
        if ObjectFormat.of(oid) is not self._format:
            raise Refused(f"Invalid object ID {oid}: this repository uses {self._format.value}.")
        folder, name = self._parent(path)
        if name in folder.tree and S_ISDIR(folder.tree[name][0]) != S_ISDIR(mode):
            if S_ISDIR(mode):
                raise Refused(f"{path} is a file, not a folder.")
            raise Refused(f"{path} is a folder, not a file.")
        folder.opened.pop(name, None)
        folder.tree[name] = mode, object_id(oid)

    def delete(self, path: str) -> None:
        """Deletes an entry, and any folders that become empty as a result."""
        folder, name = self._parent(path)
        if name not in folder.tree:
            raise Refused(f"{path} cannot be deleted: it does not exist.")
        folder.opened.pop(name, None)
        del folder.tree[name]
        if folder is not self._root and not len(folder.tree):
            self.delete(path.rpartition("/")[0])

    def write(self, builder: Builder) -> str:
        def written(folder: _Folder) -> str:
            for name, child in folder.opened.items():
                folder.tree[name] = S_IFDIR, object_id(written(child))
            return builder.add(folder.tree)

        return written(self._root)

    def _parent(self, path: str) -> tuple[_Folder, bytes]:
        *parents, last = check_path(path)
        folder = self._root
        for depth, name in enumerate(parents, 1):
            if name not in folder.tree:
                folder.tree[name] = (S_IFDIR, object_id(self._format.empty_tree))
                folder.opened[name] = _Folder(Tree())
            elif name not in folder.opened:
                mode, oid = folder.tree[name]
                if not S_ISDIR(mode):
                    raise Refused(f"{b'/'.join(parents[:depth]).decode()} is a file, not a folder.")
                folder.opened[name] = self._load(oid.decode())
            folder = folder.opened[name]
        return folder, last

    def _load(self, name: str) -> _Folder:
        assert self._reader is not None
        tree = Tree()
        tree.object_format = get_object_format(self._format.value)
        tree.set_raw_string(content_of(self._reader, name))
        return _Folder(tree)


def object_id(oid: str) -> ObjectID:
    return ObjectID(oid.encode())


def check_path(path: str) -> list[bytes]:
    """Validates and splits a path.
    Windows and macOS aliases of ``.git`` are not checked here, because git refuses them."""
    names = path.encode().split(b"/")
    check_length(path.encode())
    if re.search(r"[\x00-\x1f\x7f]", path):
        raise Refused(f"A path must not contain a control character: {path!r}.")
    for name in names:
        if name.lower() in (b"", b".", b"..", b".git"):
            shown = repr(name.decode()) if name else "an empty name"
            raise Refused(f"A path must not contain {shown}: {path!r}.")
    return names
