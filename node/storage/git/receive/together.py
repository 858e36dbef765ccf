"""Prepares many small packs for one run of ``git index-pack`` (G4). The functions run in threads.

The *combined* pack has the entries of all the others, byte for byte. If git accepts it, every
object is sound, and every link leads to an object of the right type. git cannot tell which pack
that object came from, so a pack takes part only if it has all the objects that it links to.
"""

import zlib
from collections.abc import Iterable
from contextlib import suppress
from io import BytesIO
from itertools import pairwise
from typing import NamedTuple

from dulwich.pack import write_pack_index_v2

from node.common.ports.errors import PackRefused
from node.protocol.messages import INLINE_PACK_BYTES_MAX, InlinePack
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import MalformedPack, describe_small, entry_at, scan
from node.storage.git.receive.index_pack import Indexed
from node.storage.git.receive.small_pack import BEGINNING, SmallPack, links_of


class Combined(NamedTuple):
    pack: bytes
    parts: dict[bytes, Indexed]
    """What git would make of each pack that takes part."""


class _Part(NamedTuple):
    indexed: Indexed
    entries: dict[bytes, bytes]
    """The entries by object name, in their order."""
    has_deltas: bool


def combined(packs: Iterable[bytes], object_format: ObjectFormat, inflated_max: int) -> Combined:
    """Leaves out the packs that need a process of their own."""
    entries: dict[bytes, bytes] = {}
    parts: dict[bytes, Indexed] = {}
    for pack in packs:
        with suppress(MalformedPack, PackRefused, ValueError):
            part = _part(pack, object_format, inflated_max)
            if part and _can_join(part, entries):
                entries |= part.entries
                parts[pack] = part.indexed
    body = b"".join((BEGINNING, len(entries).to_bytes(4), *entries.values()))
    return Combined(body + object_format.hasher(body).digest(), parts)


def _can_join(part: _Part, entries: dict[bytes, bytes]) -> bool:
    """git refuses an object that appears twice. An entry can be left out if git gets the same bytes
    anyway, and no delta counts the distance to its base across it."""
    repeated = part.entries.keys() & entries.keys()
    if repeated and part.has_deltas:
        return False
    return all(part.entries[name] == entries[name] for name in repeated)


def _part(pack: bytes, object_format: ObjectFormat, inflated_max: int) -> _Part | None:
    small = SmallPack(pack, object_format)
    links = (link for each in small.objects.values() for link in links_of(each, object_format))
    parents = scan(pack, object_format, inflated_max)
    if parents is None or not all(link in small.objects for link in links):
        return None

    end = len(pack) - object_format.oid_bytes
    offsets = sorted(small.names)
    entries = {small.names[at]: pack[at:following] for at, following in pairwise([*offsets, end])}
    rows = sorted((name, at, zlib.crc32(entries[name])) for at, name in small.names.items())
    written = BytesIO()
    write_pack_index_v2(written, rows, pack[end:])
    index = written.getvalue()
    if len(pack) + len(index) > INLINE_PACK_BYTES_MAX:
        return None

    ref = describe_small(f"pack-{pack[end:].hex()}", pack, index)
    indexed = Indexed(None, ref, InlinePack(ref.sha256, pack, index), parents)
    has_deltas = any(entry_at(pack, at, object_format).base is not None for at in offsets)
    return _Part(indexed, entries, has_deltas)
