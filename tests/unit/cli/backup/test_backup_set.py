"""Tests the backup folder without a cluster.
Covers invalid folders, cleanup after failures, and forged backups."""

import errno
import os
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.cli.backup.folder.backup_set import (
    Backup,
    BackupSet,
    Damaged,
    Saved,
    backup_file,
    file_of,
)
from node.cli.backup.folder.opening import reading, writing
from node.cli.backup.folder.proof import saved_value
from node.cli.backup.prune.prune import remove_old
from node.cli.backup.prune.retention import Keep
from node.cli.client.errors import CommandError, Exit
from node.protocol.recovery.snapshot import Snapshot
from tests.support.exits import refused
from tests.support.values.backup import NAME, SIGNERS, snapshot


def add(folder: BackupSet, made: Snapshot) -> Saved:
    saved = Saved(
        made.register.position, folder.stored.put([msgspec.json.encode(made.page(0))], "snapshot")
    )
    folder.add(Backup("now", SIGNERS, {NAME: saved}, {}, ()))
    return saved


def test_a_backup_inside_the_data_folder_of_a_node_is_refused(tmp_path: Path) -> None:
    (tmp_path / ".journal").mkdir()
    (tmp_path / ".journal" / "journal.sqlite").touch()
    with pytest.raises(CommandError, match="is a node's data"), writing(tmp_path / "back" / "up"):
        pass
    assert os.listdir(tmp_path) == [".journal"]


def test_a_folder_with_other_files_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "thesis").touch()
    with refused(Exit.USAGE, "not empty"), writing(tmp_path):
        pass
    with refused(Exit.NOT_FOUND), reading(tmp_path):
        pass
    assert os.listdir(tmp_path) == ["thesis"]


def test_a_running_backup_locks_out_every_other_command(tmp_path: Path) -> None:
    with writing(tmp_path) as folder:
        add(folder, snapshot())
        for other in (writing, reading):
            with pytest.raises(CommandError, match="another gitquorum command"), other(tmp_path):
                pass
    with reading(tmp_path), reading(tmp_path):
        pass


def test_a_full_disk_at_any_sync_leaves_only_complete_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    left = [0]

    def fsync(descriptor: int) -> None:
        left[0] -= 1
        if not left[0]:
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fsync)
    visible = []
    for number in range(1, 8):
        left[0] = number
        path = tmp_path / str(number)
        with pytest.raises(CommandError, match="make room"), writing(path) as folder:
            add(folder, snapshot())
        assert all(map(BackupSet(path).stored.check, BackupSet(path).files()))
        assert not os.listdir(path / "partial")
        visible.append(BackupSet(path).numbers())
    assert visible == [[]] * 6 + [[1]]


def test_content_with_an_unexpected_checksum_is_not_stored(tmp_path: Path) -> None:
    with writing(tmp_path) as folder:
        folder.stored.put([b"half a pa"], "pack", "0" * 64)
        assert not list(folder.files())


def test_every_changed_byte_of_a_backup_is_noticed(tmp_path: Path) -> None:
    with writing(tmp_path) as folder:
        add(folder, snapshot())
        file = tmp_path / backup_file(1)
        good = file.read_bytes()
        for at in range(len(good)):
            file.write_bytes(good[:at] + bytes([good[at] ^ 1 << at % 8]) + good[at + 1 :])
            with pytest.raises(Damaged, match=r"backups/000001\.json"):
                folder.backup(1)


def test_a_forged_snapshot_is_refused_despite_correct_checksums(tmp_path: Path) -> None:
    good = snapshot()
    edited = replace(good, register=replace(good.register, name="acme/WEB"))
    with writing(tmp_path) as folder:
        assert saved_value(folder, NAME, add(folder, good), SIGNERS).value == good.register.value
        for forged, words in (
            (edited, "not the value"),
            (snapshot(Ed25519PrivateKey.generate()), "signature of node-1"),
        ):
            with pytest.raises(Damaged, match=words):
                saved_value(folder, NAME, add(folder, forged), SIGNERS)


def test_pruning_removes_nothing_while_a_retained_backup_is_damaged(tmp_path: Path) -> None:
    with writing(tmp_path) as folder:
        _, *kept = (
            file_of(add(folder, snapshot(at_ms=number)).snapshot, "snapshot") for number in range(3)
        )
        (tmp_path / kept[0]).rename(tmp_path / "aside")
        with pytest.raises(CommandError, match="--give-up 2"):
            remove_old(folder, Keep(2))
        assert folder.numbers() == [1, 2, 3]
        (tmp_path / "aside").rename(tmp_path / kept[0])
        assert remove_old(folder, Keep(2)).removed == [1]
        assert set(folder.files()) == set(kept)


def test_symbolic_links_in_the_folder_do_not_damage_other_files(tmp_path: Path) -> None:
    others = [tmp_path / "other" / name for name in ("thesis", f"{'0' * 64}.pack")]
    others[0].parent.mkdir()
    for each in others:
        each.write_text("mine")
    with writing(tmp_path / "backups") as folder:
        (tmp_path / "backups" / "files/00").symlink_to(others[0].parent)
        (tmp_path / "backups" / "partial/file").symlink_to(others[0])
        add(folder, snapshot())
        remove_old(folder, Keep(1))
    assert [each.read_text() for each in others] == ["mine", "mine"]


def test_the_parent_of_the_folder_need_not_be_readable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fsync(path: Path) -> None:
        if path == tmp_path.resolve():
            raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr("node.cli.backup.stores.directory.fsync", fsync)
    with writing(tmp_path / "backups") as folder:
        add(folder, snapshot())
        assert folder.numbers() == [1]


def test_a_backup_in_a_newer_format_is_refused_and_earlier_ones_are_read(tmp_path, monkeypatch):
    backup = Backup("now", SIGNERS, {}, {}, ())
    with writing(tmp_path) as folder:
        for number in (6, 7, 99):
            with monkeypatch.context() as other:
                other.setattr("node.cli.backup.folder.backup_set.FORMAT_MAX", number)
                folder.add(backup)
        assert folder.backup(1) == folder.backup(2) == backup
        with pytest.raises(Damaged, match=r"format 99.*newer"):
            folder.backup(3)
