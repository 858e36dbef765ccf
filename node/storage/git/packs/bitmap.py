"""Builds the reachability bitmap for the multi-pack index, so that a clone need not walk the history (K5).

git builds the index and the bitmap in a scratch repository, from the packs and refs of one version. The bitmap is named after
the index's checksum, so git never pairs it with another index. Only ``upload-pack`` reads the bitmap, and the client verifies
the objects that it receives. All functions do blocking I/O.
"""

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path

from node.ports.errors import PackRefused
from node.ports.object_checker import INDEX_OVER_PACKS, PART_INDEX
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid
from node.storage.files import fsync
from node.storage.git.packs.multi_pack_index import beside_index, bitmap_of, has_valid_trailer, named_in_index
from node.storage.git.packs.scratch_repository import ScratchRepository


def make_bitmap(scratch: ScratchRepository, repository: Path, packs: Sequence[PackRef], tips: Collection[Oid]) -> list[Path]:
    """Writes, syncs and returns the bitmap files, index last. The packs must contain every object reachable from ``tips``."""
    source, linked = repository / "objects" / "pack", scratch.folder / "pack"
    names = {pack.name for pack in packs}
    _link(source, linked, names)
    with suppress(FileNotFoundError):  # git reuses the previous bitmap, and need not walk that history again
        if (old := bitmap_of(repository)) and has_valid_trailer(old) and has_valid_trailer(repository / INDEX_OVER_PACKS):
            _link(source, linked, named_in_index(repository) - names)
            for file in (*beside_index(source), source / PART_INDEX):
                os.link(file, linked / file.name)
    (scratch.folder / "tips").write_text("".join(f"{oid}\n" for oid in tips))
    largest = max(packs, key=lambda pack: pack.index_size_bytes)
    options = ["--bitmap", "--stdin-packs", "--refs-snapshot=tips", f"--preferred-pack={largest.name}.pack", "--no-progress"]
    scratch.git(["multi-pack-index", "write", *options], (f"{name}.idx" for name in names))
    made = [*beside_index(linked), linked / PART_INDEX]
    if not any(file.suffix == ".bitmap" for file in made):
        raise PackRefused("git multi-pack-index wrote no bitmap")
    for file in made:
        fsync(file)
    return made


def _link(source: Path, linked: Path, packs: Collection[str]) -> None:
    for name, suffix in product(packs, (".pack", ".idx")):
        os.link(source / f"{name}{suffix}", linked / f"{name}{suffix}")
