"""Tests the detection of disk encryption from Linux's list of block devices."""

import os
from pathlib import Path

import pytest

from node.common.platform.encryption import encrypted

CRYPT = "CRYPT-LUKS2-5b1c-srv"
LVM = "LVM-Gx1-root"


@pytest.fixture
def devices(tmp_path: Path) -> Path:
    return tmp_path / "block"


def device(path: Path, uuid: str = "", *below: Path) -> Path:
    (path / "slaves").mkdir(parents=True)
    if uuid:
        (path / "dm").mkdir()
        (path / "dm" / "uuid").write_text(f"{uuid}\n")
    for each in below:
        (path / "slaves" / each.name).symlink_to(each)
    return path


def own(folder: Path, devices: Path) -> Path:
    number = folder.stat().st_dev
    return devices / f"{os.major(number)}:{os.minor(number)}"


def test_a_luks_volume_counts_as_encrypted_even_under_lvm(tmp_path: Path, devices: Path) -> None:
    plain = device(devices / "sda1")
    first = device(devices / "dm-0", CRYPT)
    device(own(tmp_path, devices), LVM, first)
    assert encrypted(tmp_path, devices) is True
    (own(tmp_path, devices) / "slaves" / "sda1").symlink_to(plain)
    assert encrypted(tmp_path, devices) is False, "half of it is not"


def test_a_plain_disk_is_unencrypted_and_an_unlisted_device_is_unknown(
    tmp_path: Path, devices: Path
) -> None:
    assert encrypted(tmp_path, devices) is None
    device(own(tmp_path, devices))
    assert encrypted(tmp_path, devices) is False


def test_a_missing_folder_raises_an_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        encrypted(tmp_path / "gone")
