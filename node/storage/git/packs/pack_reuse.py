"""Decides whether git may send a bitmap's preferred pack without examining each object (K5).
All functions do blocking I/O.

With ``pack.allowPackReuse``, git copies the beginning of the preferred pack, up to the first object
that the client does not get. It assumes that every delta there follows its base. But
``index-pack --fix-thin`` appends bases to the end of a pack, so git would send a delta without a
base that no ref reaches any more (``reuse_partial_packfile_from_bitmap``, up to git 2.56 at least).

So reuse is safe if no delta in the preferred pack precedes its base. That is true of every repacked
or imported pack, and of ordinary packs that were not thin. The verdict is recorded in a file that
is named after the bitmap.
"""

from collections.abc import Sequence
from pathlib import Path

from node.common.lru_cache import LruCache
from node.common.ports.errors import PackRefused
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.model.object_format import ObjectFormat
from node.protocol.repack import is_empty
from node.storage.git.packs.multi_pack_index import bitmap_of
from node.storage.git.packs.pack_files import pack_base
from node.storage.git.packs.packfile import MalformedPack, Pack

ALLOWED = ".reuse"
REFUSED = ".no-reuse"

FAULTY_VERSION = (2, 45)
"""This git reads an uninitialized variable when it looks for a delta's base (fixed by git's commit
ed4a1d6ae1)."""

REMEMBERED_MAX = 4096
_safe = LruCache[Digest, bool](REMEMBERED_MAX)


def may_reuse(repository: Path, git_version: tuple[int, int] | None) -> bool:
    bitmap = bitmap_of(repository)
    if bitmap is None or git_version == FAULTY_VERSION:
        return False
    return bitmap.with_suffix(ALLOWED).exists()


def preferred_pack(repository: Path, packs: Sequence[PackRef]) -> tuple[PackRef, bool]:
    """Returns the largest pack that is safe to reuse, or else the largest, and whether it is safe.

    A repack of a safe pack is safe. So a fetch that was allowed to reuse one bitmap's pack may also
    reuse that of the next bitmap, which git may find when it starts."""
    largest_first = sorted(packs, key=lambda pack: pack.index_size_bytes, reverse=True)
    for pack in largest_first:
        if not is_empty(pack) and _is_safe(repository, pack):
            return pack, True
    return largest_first[0], False


def record_verdict(bitmap: Path, object_format: ObjectFormat, *, safe: bool) -> None:
    """The file holds the checksum of no content, as the scrub expects a trailer in every file
    beside the index."""
    bitmap.with_suffix(ALLOWED if safe else REFUSED).write_bytes(object_format.hasher().digest())


def has_verdict(bitmap: Path) -> bool:
    """Bitmaps that were built by releases up to 0.6.0 have none."""
    return any(bitmap.with_suffix(suffix).exists() for suffix in (ALLOWED, REFUSED))


def _is_safe(repository: Path, pack: PackRef) -> bool:
    safe = _safe.get(pack.sha256)
    if safe is None:
        try:
            with Pack(pack_base(repository, pack), pack.object_format) as opened:
                safe = _safe.put(pack.sha256, not opened.has_delta_before_its_base())
        except MalformedPack as error:
            raise PackRefused(f"cannot read {pack.name}: {error}") from error
    return safe
