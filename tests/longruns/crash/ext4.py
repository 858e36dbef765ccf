"""A small ext4 file system on a loop device, with simulated power cuts. Requires root.

``cut`` uses the same ioctl as the file system's own test suite (xfstests, ``src/godown.c``):
everything that has not reached stable storage is lost, every later call fails, and the next mount
replays ext4's log. Reference: EXT4_IOC_SHUTDOWN in the kernel's ``fs/ext4/ioctl.c``.
"""

import contextlib
import fcntl
import os
import re
import shutil
import struct
import subprocess
import time
from pathlib import Path
from types import TracebackType

EXT4_IOC_SHUTDOWN = 0x8004587D
GOING_FLAGS_NOLOGFLUSH = 2
SIZE_BYTES = 192 * 1024**2
CLEAN = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C"}
"""The environment for mount and similar tools, which must not inherit this process's preloaded
libraries."""


def why_not() -> str:
    """Returns the reason why this machine cannot run these tests, or an empty string if there is
    none."""
    if os.geteuid() != 0:
        return "a loop device is mounted by root only"
    for program in ("mkfs.ext4", "mount", "umount", "losetup"):
        if shutil.which(program, path=CLEAN["PATH"]) is None:
            return f"{program} is not installed"
    if not Path("/dev/loop-control").exists():
        return "this machine has no loop devices (/dev/loop-control)"
    return ""


class Ext4:
    """A file system in ``folder / "image"``, mounted at ``folder / "disk"``.
    It is removed when the ``with`` block ends."""

    def __init__(self, folder: Path, size_bytes: int = SIZE_BYTES) -> None:
        self.image = folder / "image"
        self.path = folder / "disk"
        self.path.mkdir(parents=True)
        with self.image.open("wb") as file:
            file.truncate(size_bytes)
        _run("mkfs.ext4", "-q", "-F", "-m", "0", self.image)

    def mount(self) -> None:
        _run("mount", "-o", "loop", self.image, self.path)

    def unmount(self) -> None:
        """Unmounts the file system.
        Raises ``CalledProcessError`` if it stays busy for several seconds."""
        for _ in range(100):
            with contextlib.suppress(subprocess.CalledProcessError):
                _run("umount", self.path)
                break
            time.sleep(0.05)
        else:
            _run("umount", self.path)
        # Wait for the loop device to be released. A container that is starting on this host briefly
        # copies all mounts, and so keeps the shut-down file system alive. Mounting the image during
        # that time would return that file system.
        give_up_at = time.monotonic() + 10
        while self._devices() and time.monotonic() < give_up_at:
            time.sleep(0.02)

    def cut(self) -> None:
        """Simulates an immediate power cut."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(descriptor)

    def __enter__(self) -> Ext4:
        try:
            self.mount()
        except BaseException:
            self._release()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._release()

    def _release(self) -> None:
        """Unmounts the image, detaches its loop devices and removes it."""
        while os.path.ismount(self.path):
            try:
                self.unmount()
            except subprocess.CalledProcessError:
                _run("umount", "-l", self.path)
        for device in self._devices():
            _run("losetup", "-d", device)
        self.image.unlink()

    def _devices(self) -> list[str]:
        """Returns the loop devices attached to the image."""
        return _run("losetup", "-n", "-O", "NAME", "-j", self.image).split()


def release_stale(prefix: str) -> None:
    """Removes the mounts left by killed runs.
    A run's folder name starts with ``prefix``, followed by the run's process ID."""
    for line in Path("/proc/self/mounts").read_text().splitlines():
        path = Path(line.split()[1])
        found = re.fullmatch(re.escape(prefix) + r"(\d+)-.*", path.parent.name)
        if found and not Path("/proc", found[1]).exists():
            _run("umount", "-l", path)  # this also releases its loop device
            shutil.rmtree(path.parent)


def _run(*command: str | Path) -> str:
    return subprocess.run(
        list(map(str, command)), check=True, capture_output=True, text=True, env=CLEAN
    ).stdout
