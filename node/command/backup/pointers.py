"""Searches a saved repository for LFS pointers to large files that were never uploaded. A backup cannot include such files.

A repository has such pointers after ``git push --mirror`` without ``git lfs push --all``. The search needs no git-lfs.
"""

import os
from collections.abc import Collection

from node.command.backup.folder import Folder
from node.command.backup.objects import linked
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.model.lfs_pointers import SIZES, file_named_by
from node.protocol.model.register import Register

BLOBS_AT_ONCE = 10_000


def unlisted_pointers(folder: Folder, register: Register, packs: Collection[PackRef]) -> dict[str, Digest]:
    """Maps LFS pointers in the packs to their large files, unless the register lists the file. Includes unreachable pointers.

    Raises:
        CommandError: git cannot read the packs.
    """
    found: dict[str, Digest] = {}
    if not packs:
        return found
    with linked(folder, packs, register.object_format) as objects:
        listing = map(str.split, objects.lines("cat-file", "--batch-all-objects", "--unordered", "--buffer", "--batch-check"))
        small = [oid for oid, kind, *size in listing if kind == "blob" and int(size[0]) in SIZES]
        for first in range(0, len(small), BLOBS_AT_ONCE):
            oids = small[first : first + BLOBS_AT_ONCE]
            files = zip(oids, map(file_named_by, objects.blobs(oids)), strict=True)
            found |= {oid: file for oid, file in files if file and file not in register.files}
    return found


def reached_files(folder: Folder, register: Register, pointers: dict[str, Digest]) -> dict[Digest, str]:
    """Returns one path for each large file that is reachable from a ref. Raises ``CommandError``."""
    tips = {ref.oid for ref in register.refs.values()}
    if not (pointers and tips):
        return {}
    with linked(folder, register.needs(0).packs, register.object_format) as objects:
        reached = (line.partition(" ") for line in objects.lines("rev-list", "--objects", "--stdin", given=tips))
        return {pointers[oid]: os.fsencode(path).decode(errors="replace") for oid, _, path in reached if oid in pointers}
