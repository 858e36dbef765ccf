"""The folder for an import's local copy of the source. Rerunning the same command uses the same
folder.

An interrupted import leaves the folder in TMPDIR, so that a rerun does not download the source
again. ``--update`` keeps the folder in the user's cache, so that the next update downloads only
what is new. Deleting the folder is always safe.
"""

import hashlib
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from node.cli.client.errors import CommandError
from node.common.platform.locks import holding
from node.common.platform.users import cache_folder, user_id
from node.storage.files import remove_tree
from node.storage.gitignore import ignore_folder


@dataclass(slots=True)
class Workspace:
    path: Path
    keep: bool
    """Whether the folder outlives the command."""

    @property
    def copy(self) -> Path:
        return self.path / "copy.git"

    @property
    def large_files(self) -> Path:
        return self.path / "lfs"


@contextmanager
def workspace(source: str, name: str, *, lasting: bool) -> Iterator[Workspace]:
    """Locks the folder. Raises ``CommandError`` if another process uses it."""
    key = hashlib.sha256(os.fsencode(f"{source}\n{name}")).hexdigest()[:16]
    path = _parent(lasting=lasting) / f"{name.replace('/', '-')}-{key}"
    path.mkdir(exist_ok=True)
    busy = f"another import of {name} is running on this machine; wait until it has finished"
    with holding(path, CommandError(busy)):
        folder = Workspace(path, keep=lasting)
        try:
            yield folder
        finally:
            if not folder.keep or not any(path.iterdir()):
                remove_tree(path)


def _parent(*, lasting: bool) -> Path:
    if lasting:
        with suppress(OSError):  # a service account may have no home folder
            return _private(cache_folder() / "imports")
    return _private(Path(tempfile.gettempdir()) / f"gitquorum-imports-{user_id() or 0}")


def _private(path: Path) -> Path:
    """Creates a private folder.
    It checks the owner, because another user could have created the folder in TMPDIR first."""
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    found = path.lstat()
    if not stat.S_ISDIR(found.st_mode) or user_id() not in (None, found.st_uid):
        raise CommandError(
            f"{path} is a link or belongs to another user; remove it, "
            "or set TMPDIR and XDG_CACHE_HOME"
        )
    path.chmod(0o700)
    ignore_folder(path)
    return path.absolute()
