"""Ensures that a push does not depend on objects that a garbage collection will remove (K3).

``index-pack`` only checks that the objects referenced by a pack exist in the repository. That is
not enough during a garbage collection, which may remove any unreachable object. So git repacks the
push, and adds the unreachable objects that the push needs.
"""

import os
from collections.abc import Collection
from itertools import chain
from pathlib import Path

from node.common.ports.errors import DiskRefused
from node.protocol.messages import InlinePack
from node.protocol.model.ids import Oid
from node.protocol.model.refs import RefTable
from node.storage.git.packs.packfile import MalformedPack
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.receive.index_pack import Indexed, remove, written


def completed(
    source: InlinePack | Path | None,
    repository: Path,
    tips: Collection[Oid],
    refs: RefTable,
    folder: str,
    scratch: ScratchRepository,
) -> Indexed | None:
    """Repacks the push into a new folder.
    ``source`` is either the pushed pack or its path without a suffix. Blocking."""
    if source is not None:
        scratch.add_pack(source)
    scratch.borrow(repository)
    os.makedirs(f"{folder}/pack")

    excluded = {f"^{ref.oid}" for ref in refs.values()}
    options = ["--revs", "--non-empty", "--delta-base-offset", "--quiet"]
    name = scratch.git(["pack-objects", *options, f"{folder}/pack/pack"], chain(tips, excluded))
    if not name:
        remove(folder)
        return None
    try:
        return written(folder, f"pack-{name}")
    except (ValueError, MalformedPack) as error:
        raise DiskRefused("git's output has disappeared from this node's disk") from error
