"""Rewrites one repository's objects, refs and HEAD on disk to match the journal (V6). This is used
for replay, after a failed sync, and after a snapshot. It needs no history, because the register
lists the packs (K1).

The store writes new files even if the files already exist, because data that can be read back is
not necessarily durable.
"""

from collections.abc import Sequence

from node.common.ports.journal import Journal
from node.common.ports.objects import ObjectStore
from node.protocol.model.change import PackRef
from node.protocol.model.register import Register


class ObjectsMissing(Exception):
    """Packs of a committed change are nowhere on this disk."""

    def __init__(self, version: int, packs: Sequence[PackRef]) -> None:
        super().__init__(
            f"objects of version {version} are missing: "
            f"{', '.join(pack.name for pack in packs[:5])}"
        )
        self.version = version
        self.packs = tuple(packs)


async def write_register(
    journal: Journal, store: ObjectStore, register: Register, since: int
) -> None:
    """Write the packs that were added after version ``since``, and the refs of ``register``. The
    caller runs ``store.sync``.

    If the repository was deleted after ``since``, the folder may still hold its old packs, so all
    unlisted packs are removed.

    Raises:
        ObjectsMissing: neither packs nor refs were written.
        StorageError: a journal or disk operation has failed.
    """
    if since < register.deleted_at_version:
        await store.clear(register)
    if register.exists:
        needs = register.needs(since)
        small = []
        for pack in needs.packs:
            inline = await journal.inline_pack(pack)
            if inline is not None:
                small.append(inline)
        kept = {inline.sha256 for inline in small}
        absent = [pack for pack in await store.missing(needs) if pack.sha256 not in kept]
        if absent:
            raise ObjectsMissing(register.packs[absent[0].name].version, absent)
        await store.write_objects(register, needs, small)
    await store.write_refs(register)
