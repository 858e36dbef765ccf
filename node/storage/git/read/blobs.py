"""Reads small blobs by object ID from the packs of a repository."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from node.protocol.model.ids import Oid
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import EntryKind, MalformedPack, Pack
from node.storage.git.process import Git
from node.storage.git.receive.small_pack import SmallPack


def read_blobs(
    git: Git, folder: Path, oids: Collection[Oid], newest: str = ""
) -> Mapping[Oid, bytes]:
    """Reads the blobs into memory, skipping any that are missing or do not match their IDs. Runs in
    a worker thread.

    Avoids starting git if all blobs are in the newest pack. Speed matters, because a slow read
    delays access revocations."""
    if newest:
        with (
            suppress(MalformedPack, OSError),
            Pack(newest, ObjectFormat.of(newest.rpartition("pack-")[2])) as pack,
        ):
            found = {oid: pack.content(oid) for oid in oids}
            if all(_is(oid, content) for oid, content in found.items()):
                return found
    return _by_git(git, folder, oids)


def blobs_of(pack: bytes, object_format: ObjectFormat) -> Mapping[Oid, bytes] | None:
    """Returns the blobs of a very small pack, and ``None`` for any other."""
    try:
        objects = SmallPack(pack, object_format).objects
    except MalformedPack:
        return None
    return {
        Oid(name.hex()): found.content
        for name, found in objects.items()
        if found.kind is EntryKind.BLOB
    }


def _is(oid: str, content: bytes) -> bool:
    return ObjectFormat.of(oid).oid_of(b"blob", content) == oid


def _by_git(git: Git, folder: Path, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
    request = "".join(f"{oid}\n" for oid in oids).encode()
    output = git.output(["cat-file", "--batch"], folder, request)

    found: dict[Oid, bytes] = {}
    at = 0
    while (end := output.find(b"\n", at)) >= 0:
        oid, kind, *size = output[at:end].decode("ascii", "replace").split()
        at = end + 1
        if not size:
            continue  # git reported the object as missing
        content = output[at : at + int(size[0])]
        at += len(content) + 1
        if kind == "blob" and _is(oid, content):
            found[Oid(oid)] = content
    return found
