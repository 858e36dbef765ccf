"""Checks a push's new ref values as git does: the objects must exist, branches must point to
commits, and tags must peel.

This runs after the pack is accepted, and reads only indexes and entry headers (``packfile.Pack``),
so it starts no process and loads no large object. All objects are in packs, because everything
enters through ``index-pack`` and is never unpacked.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.proposal_refs import PROPOSAL_PREFIXES
from node.protocol.model.reasons import Reason
from node.storage.git.packs.packfile import EntryKind, MalformedPack, Pack
from node.storage.git.refs import storable

TAG_DEPTH_MAX = 32

_OF_COMMITS = ("refs/heads/", *PROPOSAL_PREFIXES)


class ObjectLookup:
    """Looks up objects in pack folders, in the given order.
    Opens packs as needed, and closes them all at the end."""

    def __init__(
        self, object_format: ObjectFormat, folders: Sequence[Path], bases: Sequence[Path] = ()
    ) -> None:
        self._format = object_format
        self._unopened = _bases(folders, bases)
        self._packs: list[Pack] = []

    def kind(self, oid: Oid) -> EntryKind | None:
        """Returns the object's type.
        ``None`` means a missing object or a damaged pack, and the caller must find out which."""
        try:
            found = self._find(oid)
            return found.kind(oid) if found else None
        except MalformedPack:
            return None

    def examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        """Returns the updates that git would accept, with ``peeled`` filled in, and the reason for
        each refused ref."""
        good: list[RefUpdate] = []
        refused: dict[RefName, str] = {}
        for update in updates:
            if update.deletes:
                good.append(replace(update, peeled=None))
                continue
            try:
                peeled = self._check(update)
                good.append(replace(update, peeled=peeled))
            except _Refused as reason:
                refused[update.ref] = reason.args[0]
        return tuple(good), refused

    def _check(self, update: RefUpdate) -> Oid | None:
        """Checks one update. For an annotated tag, returns the object that it peels to."""
        if not storable(update.ref):
            raise _Refused(f"cannot lock ref '{update.ref}': File name too long")
        kind = self.kind(update.new)
        if kind is None:
            raise _Refused(Reason.OBJECTS_MISSING.sentence())
        if update.ref.startswith(_OF_COMMITS) and kind is not EntryKind.COMMIT:
            raise _Refused(
                f"cannot update ref: trying to write non-commit object {update.new} to "
                f"branch '{update.ref}'"
            )
        return self._peel(update.new) if kind is EntryKind.TAG else None

    def _peel(self, oid: Oid) -> Oid:
        for _ in range(TAG_DEPTH_MAX):
            try:
                pack = self._find(oid)
                if pack is None:
                    raise _Refused(Reason.OBJECTS_MISSING.sentence())
                if pack.kind(oid) is not EntryKind.TAG:
                    return oid
                oid = pack.tag_target(oid)
            except MalformedPack as error:
                raise _Refused(f"bad tag {oid}: {error}") from error
        raise _Refused(f"more than {TAG_DEPTH_MAX} nested tags")

    def _find(self, oid: Oid) -> Pack | None:
        for pack in self._packs:
            if pack.offset(oid) is not None:
                return pack
        for base in self._unopened:
            try:
                pack = Pack(base, self._format)
            except MalformedPack:
                if Path(f"{base}.idx").exists():
                    raise
                continue  # the pack is obsolete, and was hidden after the folder was listed (K4)
            self._packs.append(pack)
            if pack.offset(oid) is not None:
                return pack
        return None

    def close(self) -> None:
        for pack in self._packs:
            pack.close()

    def __enter__(self) -> ObjectLookup:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Refused(Exception):
    """Carries the reason why a ref cannot be updated.
    ``examine`` catches it and returns the reason."""


def _bases(folders: Sequence[Path], bases: Sequence[Path]) -> Iterator[Path]:
    yield from bases
    for folder in folders:
        indexes = folder.glob("*.idx") if folder.is_dir() else ()
        yield from (index.with_suffix("") for index in indexes)
