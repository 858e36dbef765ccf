"""Makes the disks of running nodes slow, with an ``LD_PRELOAD`` library that delays each sync
(``slow_syncs.c``).

The syncs of one node wait side by side, as on a volume with a high latency and a deep queue. The
library can also log every sync, so that syncs can be counted.
"""

import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.cluster.wall_clock import compiler

STALL_S = 3600.0
"""With this delay, no sync ends before the delay is lifted."""


def build(folder: Path) -> Path:
    """Compiles the library into ``folder``, and returns its path."""
    library = folder / "slow_syncs.so"
    source = Path(__file__).with_suffix(".c")
    subprocess.run(
        [compiler() or "cc", "-O2", "-shared", "-fPIC", "-o", library, source],
        check=True,
        capture_output=True,
    )
    return library


class SyncLog:
    """Records the syncs of the processes that are started with ``environment``, and of their
    children."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "syncs.log"
        self._path.touch()
        self.environment = {"LD_PRELOAD": str(build(folder)), "SYNC_LOG": str(self._path)}

    def count(self, folders: Iterable[Path]) -> int:
        """Counts the syncs below these folders so far."""
        prefixes = tuple(f"{folder.resolve()}/" for folder in folders)
        return sum(
            line.startswith(prefixes)
            for line in self._path.read_text(errors="replace").splitlines()
        )


def set_delay(folder: Path, delay_s: float) -> None:
    """Delays the syncs of all files below ``folder``, including the syncs that already wait."""
    new = folder / "sync-delay.new"
    new.write_text(str(round(1000 * delay_s)))
    new.replace(folder / "sync-delay")


@contextmanager
def slowed(folders: Iterable[Path], delay_s: float) -> Iterator[None]:
    folders = list(folders)
    try:
        for folder in folders:
            set_delay(folder, delay_s)
        yield
    finally:
        for folder in folders:
            (folder / "sync-delay").unlink(missing_ok=True)


def delayed(folders: Iterable[Path]) -> int:
    """Counts the syncs below these folders that have been delayed so far."""
    paths = (folder / "sync-count" for folder in folders)
    return sum(path.stat().st_size for path in paths if path.exists())
