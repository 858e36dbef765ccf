"""Writes, links and reads a pack's two files in a repository.
All functions do blocking I/O; the caller must hold the lock."""

import os
import secrets
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from node.common.ports.errors import DiskRefused
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.storage.files import rewrite_all
from node.storage.git.refs import Touched

HIDDEN = ".replaced"
"""The suffix of an obsolete pack's index.
Without an ``.idx`` file, git does not see the pack (K4)."""


class Sources:
    """Where ``apply`` finds packs.
    Small packs are in memory, and large packs are in the stage folder."""

    def __init__(self, small: Mapping[Digest, InlinePack], stage: Path) -> None:
        self.small = small
        self.stage = stage


def pack_base(repository: Path, pack: PackRef) -> str:
    """The path of a pack's files without their suffix."""
    return f"{repository}/objects/pack/{pack.name}"


def holds(base: str | Path, pack: PackRef) -> bool:
    """Whether the ``.pack`` and ``.idx`` files at ``base`` exist and have their full size."""
    return _size(base, ".pack") == pack.size_bytes and _size(base, ".idx") == pack.index_size_bytes


def read_if_complete(pack: PackRef, base: str) -> InlinePack | None:
    """Reads a pack and its index, even if the pack is hidden.
    Returns ``None`` if a file is missing or has the wrong size."""
    for suffix in (".idx", HIDDEN):
        if _size(base, ".pack") == pack.size_bytes and _size(base, suffix) == pack.index_size_bytes:
            with suppress(FileNotFoundError):
                return read_pack(pack, base, suffix)
    return None


def read_pack(pack: PackRef, base: str, suffix: str = ".idx") -> InlinePack:
    with (
        open(f"{base}.pack", "rb", buffering=0) as content,
        open(base + suffix, "rb", buffering=0) as index,
    ):
        return InlinePack(pack.sha256, content.read(), index.read())


def _size(base: str | Path, suffix: str) -> int:
    """Returns the file's size, or -1 if it is missing or lacks read permission.
    The mode bits are checked even for root."""
    try:
        found = os.lstat(f"{base}{suffix}")
    except FileNotFoundError:
        return -1
    return found.st_size if found.st_mode & stat.S_IRUSR else -1


def add_pack(
    folder: Path, pack: PackRef, sources: Sources, touched: Touched, *, written: bool = False
) -> None:
    """Adds the pack to the repository.
    Set ``written`` if this process has just written the pack's files."""
    base = pack_base(folder, pack)
    small = sources.small.get(pack.sha256)
    here = (written or small is None) and holds(base, pack)
    if not here:
        if small is not None:
            write_small(base, small)
        else:
            link_staged(base, pack, sources.stage)

    for suffix in (".pack", ".idx"):
        touched.file(base + suffix, written=not here)
    if os.access(base + HIDDEN, os.F_OK):  # the pack was obsolete, and has been pushed again (K4)
        touched.written.add(base + HIDDEN)
        os.unlink(base + HIDDEN)


def write_small(base: str, pack: InlinePack) -> None:
    folder = base.rpartition("/")[0]
    for suffix, content in ((".pack", pack.pack), (".idx", pack.index)):
        temporary = f"{folder}/tmp_{os.urandom(8).hex()}"
        rewrite_all(base + suffix, temporary, content, 0o444)


def link_staged(base: str, pack: PackRef, stage: Path) -> None:
    """Hard-links the staged files, which are already synced.
    They stay in the stage, since another change may need them."""
    staged = stage / pack.sha256
    if not holds(staged, pack):
        raise DiskRefused(
            f"objects are missing: {pack.name} is neither staged nor in the repository"
        )
    for suffix in (".pack", ".idx"):
        temporary = Path(base).with_name(f"tmp_{secrets.token_hex(8)}")
        os.link(staged.with_name(staged.name + suffix), temporary)
        try:
            temporary.replace(base + suffix)
        finally:
            # rename(2) silently does nothing if both names are links to the same file.
            temporary.unlink(missing_ok=True)
