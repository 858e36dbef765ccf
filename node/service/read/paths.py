"""Looks up single files of a commit by their paths, for the node's own decisions.
The caller checks rights. The functions raise ``NodeError``."""

import re
from contextlib import aclosing
from typing import NamedTuple

from node.common.ports.object_reader import Export
from node.common.ports.stored import as_bytes
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.service.read.contents import RepositoryContents

_BLOB = re.compile(rb"([0-9a-f]+) blob (\d+)\n")


class Blob(NamedTuple):
    oid: Oid
    size_bytes: int


async def file_at(
    contents: RepositoryContents, register: Register, commit: Oid, path: str
) -> Blob | None:
    """Returns the file at ``path``, which must have no control characters."""
    if {".", ".."} & set(path.split("/")):  # git would look for a work tree
        return None
    found = _BLOB.fullmatch(await _output(contents, register, Export("entry", f"{commit}:{path}")))
    return Blob(Oid(found[1].decode()), int(found[2])) if found else None


async def content_of(contents: RepositoryContents, register: Register, blob: Blob) -> bytes:
    """Reads a file into memory. The caller checks its size first."""
    return await _output(contents, register, Export("blob", blob.oid))


async def _output(contents: RepositoryContents, register: Register, export: Export) -> bytes:
    async with aclosing(as_bytes(contents.export(register, export))) as pieces:
        return b"".join([piece async for piece in pieces])
