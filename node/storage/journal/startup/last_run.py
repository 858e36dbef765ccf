"""Tells a process that was killed from a machine that has crashed.

While the journal is open, a file beside it names the kernel's boot and the database's inode. If
both are still the same at the next start, the kernel has kept every write of the last process. The
file is not synced, because a missing or torn one only leads to a longer check (``scope.py``).
"""

from contextlib import suppress
from pathlib import Path

FILE_NAME = "running"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def note_opened(database: Path) -> None:
    """Call it once the journal has passed the checks of its start."""
    with suppress(OSError):
        database.with_name(FILE_NAME).write_bytes(_identity(database))


def note_closed(database: Path) -> None:
    with suppress(OSError):
        database.with_name(FILE_NAME).unlink()


def was_only_killed(database: Path) -> bool:
    """Whether the last process ended without closing this very file, and the machine ran on."""
    try:
        return database.with_name(FILE_NAME).read_bytes() == _identity(database)
    except OSError:
        return False


def _identity(database: Path) -> bytes:
    found = database.stat()
    return b"%d %d %b" % (found.st_dev, found.st_ino, BOOT_ID.read_bytes())
