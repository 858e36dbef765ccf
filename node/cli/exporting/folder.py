"""The destination of ``repo export --all``. It decides where the mirror of each repository lies.

    .gitquorum-mirror/            marks the folder, is locked by a run, and holds unfinished clones
    OWNER/NAME.git/               a mirror; the file gitquorum-identity says of which repository
    OWNER/NAME.git.former-1/      the mirror of a repository whose name another one has taken

Paths are in lower case, because names ignore case. An owner's name cannot begin with a dot, and no
name contains a slash, so these paths cannot collide.

A fetch deletes the refs that its source lacks. So a mirror is updated only from the repository that
it was cloned from, whatever name that has now. Nothing is deleted here, except an unfinished clone.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.common.platform.locks import holding
from node.protocol.model.names import RepositoryName
from node.storage.files import fsync, remove_tree
from node.storage.gitignore import ignore_folder

MARKER = ".gitquorum-mirror"
IDENTITY = "gitquorum-identity"


class MirrorFolder:
    """Methods raise ``CommandError`` and ``OSError``."""

    def __init__(self, path: Path, reporter: Reporter) -> None:
        self._path = path
        self._reporter = reporter
        self._identities = {
            file.parent: file.read_text(errors="replace").strip()
            for file in sorted(path.glob(f"*/*.git*/{IDENTITY}"))
            if file.parent.parent.name != MARKER
        }
        self._mirrors = {identity: mirror for mirror, identity in self._identities.items()}

    @property
    def mirrors(self) -> list[Path]:
        return sorted(self._identities)

    def path_of(self, repository: RepositoryName) -> Path:
        return self._path / f"{repository.key}.git"

    def place(
        self, repository: RepositoryName, identity: str, clone: Callable[[Path], None]
    ) -> bool:
        """Puts the repository's mirror at ``path_of(repository)``. If the folder has none yet,
        ``clone`` must create one at the given path. Returns whether it was called."""
        target = self.path_of(repository)
        if self._identities.get(target) == identity:
            return False
        if target not in self._identities and not _is_vacant(target):
            raise CommandError(f"{target} exists, and this command did not write it: move it away")
        earlier = self._mirrors.get(identity)
        if earlier:
            self._vacate(target)
            self._move(earlier, target)
            return False

        unfinished = self._path / MARKER / "clone"
        remove_tree(unfinished)
        clone(unfinished)
        (unfinished / IDENTITY).write_text(f"{identity}\n")
        fsync(unfinished / IDENTITY)
        self._vacate(target)
        unfinished.rename(target)
        self._identities[target] = identity
        self._mirrors[identity] = target
        return True

    def _vacate(self, target: Path) -> None:
        target.parent.mkdir(exist_ok=True)
        if target in self._identities:
            names = (target.with_name(f"{target.name}.former-{number}") for number in count(1))
            self._move(target, next(each for each in names if not os.path.lexists(each)))

    def _move(self, old: Path, new: Path) -> None:
        old.rename(new)
        identity = self._identities.pop(old)
        self._identities[new] = identity
        self._mirrors[identity] = new
        self._reporter.progress(f"moved {old} to {new}")


@contextmanager
def opened(path: Path, reporter: Reporter) -> Iterator[MirrorFolder]:
    """Creates and locks the folder. Raises ``CommandError`` and ``OSError``."""
    marker = path / MARKER
    if not marker.is_dir() and not _is_vacant(path):
        raise CommandError(
            f"{path} exists, and repo export --all did not write it: choose a new or empty folder",
            Exit.USAGE,
        )
    # The folder will hold private repositories.
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    marker.mkdir(exist_ok=True)
    ignore_folder(path)
    busy = CommandError(f"another command is writing {path}; wait until it has finished")
    with holding(marker, busy):
        yield MirrorFolder(path, reporter)


def _is_vacant(path: Path) -> bool:
    """Whether the path is absent or an empty folder. A new file system counts as empty."""
    if not os.path.lexists(path):
        return True
    return path.is_dir() and all(each.name == "lost+found" for each in path.iterdir())
