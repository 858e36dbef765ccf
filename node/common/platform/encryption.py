"""Detects whether a folder is encrypted at rest: by LUKS or another dm-crypt device, or by fscrypt.

Self-encrypting drives, encrypted cloud volumes and ZFS encryption cannot be detected.
"""

import fcntl
import os
import struct
from contextlib import suppress
from pathlib import Path

DEVICES = Path("/sys/dev/block")
FS_IOC_GETFLAGS = 0x80086601
FS_ENCRYPT_FL = 0x800


def encrypted(folder: Path, devices: Path = DEVICES) -> bool | None:
    """Returns ``None`` if the folder's device cannot be determined, as for tmpfs, btrfs, or in a
    container."""
    if _by_fscrypt(folder):
        return True
    number = folder.stat().st_dev
    device = devices / f"{os.major(number)}:{os.minor(number)}"
    return _is_crypt(device) if device.exists() else None


def _is_crypt(device: Path) -> bool:
    """Whether the device, or every device beneath it, is encrypted.
    LVM and RAID may be layered above or below dm-crypt."""
    with suppress(FileNotFoundError):
        if (device / "dm" / "uuid").read_text().startswith("CRYPT-"):
            return True
    below = [*(device / "slaves").glob("*")]
    return bool(below) and all(_is_crypt(each) for each in below)


def _by_fscrypt(folder: Path) -> bool:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        (flags,) = struct.unpack(
            "l", fcntl.ioctl(descriptor, FS_IOC_GETFLAGS, bytes(struct.calcsize("l")))
        )
        return bool(flags & FS_ENCRYPT_FL)
    except OSError:  # a file system without such flags
        return False
    finally:
        os.close(descriptor)
