"""K3: makes a push independent of the objects that a sweep takes away.

``index-pack`` is content if the repository has what a pack links to. During a sweep that is not enough: only what refs reach is
sure to stay. So git packs the push again, as a client would that knows nothing but these refs.
"""

import os
from collections.abc import Collection
from itertools import chain
from pathlib import Path

from node.ports.errors import DiskRefused
from node.protocol.ids import Oid
from node.protocol.messages import InlinePack
from node.protocol.refs import RefTable
from node.storage.git.index_pack import Indexed, remove, written
from node.storage.git.packfile import MalformedPack
from node.storage.git.scratch_repository import ScratchRepository


def completed(
    source: InlinePack | Path | None,
    repository: Path,
    tips: Collection[Oid],
    refs: RefTable,
    folder: str,
    scratch: ScratchRepository,
) -> Indexed | None:
    """Blocking. ``source`` is the pack of the push, or its path without a suffix. The result is in the new ``folder``."""
    if source is not None:
        scratch.take(source)
    scratch.borrow(repository)
    os.makedirs(f"{folder}/pack")
    lines = chain(tips, {f"^{ref.oid}" for ref in refs.values()})
    name = scratch.git(
        ["pack-objects", "--revs", "--non-empty", "--delta-base-offset", "--quiet", f"{folder}/pack/pack"], lines
    )
    if not name:
        remove(folder)
        return None
    try:
        return written(folder, f"pack-{name}")
    except (ValueError, MalformedPack) as error:
        raise DiskRefused("what git wrote is not on this node's disk any more") from error
