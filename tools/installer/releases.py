"""The releases on a machine, and which of them is active.

    /opt/gitquorum/
      bin/gitquorum             a link to the active release's program; replacing it is the switch
      previous                  a link to the release that ``make rollback`` returns to
      unconfirmed               exists from a switch until the node is current
      lock                      excludes a second run
      releases/0.5.0-1a2b3c4d/  a virtual environment, which never changes once it has the file
                                ``complete``
      releases/pip/             stands for a virtual environment that an operator made in
                                /opt/gitquorum itself

A program's first line names the Python of its own release, and not a link. A running node therefore
keeps importing from its release after a switch, and so do the workers that it starts.
"""

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tools.installer.output import UNAVAILABLE, InstallError

BY_PIP = "pip"


@dataclass(frozen=True, slots=True)
class Release:
    folder: Path

    def __str__(self) -> str:
        return "the release that pip installed" if self.folder.name == BY_PIP else self.folder.name

    @property
    def program(self) -> Path:
        return self.folder / "bin/gitquorum"

    @property
    def python(self) -> Path:
        environment = self.folder.parents[1] if self.folder.name == BY_PIP else self.folder
        return environment / "bin/python"

    @property
    def marker(self) -> Path:
        return self.folder / "complete"

    def runs(self, pid: int | str) -> bool:
        """Whether the process was started by this release's Python."""
        try:
            program = Path(f"/proc/{pid}/cmdline").read_bytes().partition(b"\0")[0]
        except OSError:
            return False
        return Path(os.fsdecode(program)).parent == self.python.parent

    def remove(self) -> None:
        self.marker.unlink(missing_ok=True)  # first, so that a partly removed release is never used
        with suppress(FileNotFoundError):
            shutil.rmtree(self.folder)


class Releases:
    def __init__(self, root: Path) -> None:
        self.home = root / "opt/gitquorum"
        self.launcher = self.home / "bin/gitquorum"
        self.command = root / "usr/local/bin/gitquorum"
        self.unconfirmed = self.home / "unconfirmed"
        self._folder = self.home / "releases"
        self._previous = self.home / "previous"

    def named(self, name: str) -> Release:
        return Release(self._folder / name)

    @property
    def active(self) -> Release | None:
        if self.launcher.is_symlink():
            return self.named(self.launcher.readlink().parent.parent.name)
        return self.named(BY_PIP) if self.launcher.exists() else None

    @property
    def previous(self) -> Release | None:
        return self.named(self._previous.readlink().name) if self._previous.is_symlink() else None

    @contextmanager
    def locked(self) -> Iterator[int]:
        """Creates the folders and excludes other runs. Yields the lock's descriptor."""
        for folder in (self.home, self.launcher.parent, self._folder):
            folder.mkdir(parents=True, exist_ok=True)
            found = folder.stat()
            if found.st_uid != os.geteuid() or found.st_mode & 0o022:
                raise InstallError(
                    f"a user other than root can write {folder}, and could become root through it. "
                    "If you trust its content, run: chown -R root: "
                    f"{self.home} && chmod -R go-w {self.home}"
                )
            folder.chmod(0o755)
        descriptor = os.open(self.home / "lock", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise InstallError(
                    "another make install or make rollback is running on this machine", UNAVAILABLE
                ) from None
            yield descriptor
        finally:
            os.close(descriptor)

    def activate(self, release: Release, *, keep_previous: bool) -> None:
        """Switches to the release.
        The active release becomes the previous one, unless ``keep_previous`` is set."""
        active = self.active
        if active != release:
            if active and not self.launcher.is_symlink():
                self._adopt(active)
            if active and not (keep_previous and self.previous):
                _link(self._previous, active.folder)
            self.unconfirmed.touch()
            _link(self.launcher, release.program)
        self.command.parent.mkdir(parents=True, exist_ok=True)
        _link(self.command, self.launcher)

    def _adopt(self, release: Release) -> None:
        """Keeps the program that pip wrote.
        Its environment stays in place, because a node may be running from it."""
        release.program.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(self.launcher, release.program)
        release.marker.touch()
        for path in (release.program, release.program.parent, release.folder, self._folder):
            sync(path)

    def prune(self) -> list[Release]:
        """Removes and returns the releases that are neither active, nor previous, nor used by any
        process."""
        pids = [name for name in os.listdir("/proc") if name.isdecimal()]
        found = [
            Release(folder)
            for folder in sorted(self._folder.iterdir())
            if folder.is_dir() and folder.name != BY_PIP
        ]
        unused = [
            each
            for each in found
            if each not in (self.active, self.previous) and not any(map(each.runs, pids))
        ]
        for release in unused:
            release.remove()
        return unused


def _link(path: Path, target: Path) -> None:
    """Replaces ``path`` with a link, atomically and durably."""
    fresh = path.with_name(f".{path.name}.new")
    fresh.unlink(missing_ok=True)
    fresh.symlink_to(target)
    fresh.replace(path)
    sync(path.parent)


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
