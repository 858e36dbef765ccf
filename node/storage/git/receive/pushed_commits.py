"""Asks git about the commit of a push to a proposal. The scratch repository is that of
``pushed_files.py``. Blocking."""

from typing import IO

from node.protocol.model.ids import Oid
from node.storage.git.packs.scratch_repository import ScratchRepository
from node.storage.git.process import READ_BYTES

MESSAGE_BYTES_MAX = 256 * 1024


def fork(old: Oid, new: Oid, scratch: ScratchRepository) -> Oid | None:
    """Implements ``Quarantine.fork``. Unlike merge-base, rev-parse succeeds if there is none."""
    for word in scratch.git(["rev-parse", f"{old}...{new}"]).split():
        if word.startswith("^"):
            return Oid(word.removeprefix("^"))
    return None


def message(commit: Oid, scratch: ScratchRepository) -> str:
    """Implements ``Quarantine.message``."""
    command = ["log", "-n1", "--no-notes", "--encoding=UTF-8", "--format=%B", commit]
    return scratch.read(command, _beginning).decode(errors="replace")


def _beginning(output: IO[bytes]) -> bytes:
    beginning = output.read(MESSAGE_BYTES_MAX)
    while output.read(READ_BYTES):
        pass
    return beginning
